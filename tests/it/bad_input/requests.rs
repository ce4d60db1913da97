//! Invalid requests in well-formed gRPC messages.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::pb::v1::{self, compare, keys, op, range_query, route};
use quorate_types::{Error, Level, MESSAGE_PARTS_MAX};
use tonic::{Request, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use super::{assert_serving, one_member};
use crate::support::node::NodeClient;

fn key(name: &'static str) -> Option<v1::Keys> {
    Some(v1::Keys { of: Some(keys::Of::Key(name.into())) })
}

fn interval(start: &'static str, end: &'static str) -> Option<v1::Keys> {
    let interval = keys::Interval { start: start.into(), end: Some(end.into()) };
    Some(v1::Keys { of: Some(keys::Of::Interval(interval)) })
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::PutRequest {
    v1::PutRequest { key: key.into(), value: value.into(), ..v1::PutRequest::default() }
}

fn put_op(key: impl Into<Bytes>) -> v1::Op {
    v1::Op { op: Some(op::Op::Put(put(key, "v"))) }
}

fn then(ops: Vec<v1::Op>) -> v1::Txn {
    v1::Txn { then_ops: ops, ..v1::Txn::default() }
}

fn read(query: v1::RangeQuery, consistency: v1::Consistency) -> v1::RangeRequest {
    v1::RangeRequest { query: Some(query), consistency: Some(consistency) }
}

fn read_keys(keys: Option<v1::Keys>) -> v1::RangeRequest {
    read(v1::RangeQuery { keys, ..v1::RangeQuery::default() }, v1::Consistency::default())
}

/// Checks an error's reason and part of its message.
fn check(name: &str, error: &Error, reason: &str, words: &str) {
    assert_eq!(error.reason(), reason, "{name}: {error:?}");
    assert!(error.to_string().contains(words), "{name}: {words:?} is not in the message: {error}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn invalid_writes_are_refused_with_a_detailed_error() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    let cases = [
        ("an empty key", put("", "v"), ("invalid", "key is empty")),
        (
            "a long key",
            put(vec![b'k'; 1572865], "v"),
            ("too_large", "is 1572865 bytes; limits.key_bytes_max is 1572864"),
        ),
        ("a big value", put("k", vec![0; (1536 << 10) + 1]), ("too_large", "is 1572865 bytes; limits.")),
        ("an unknown lease", v1::PutRequest { lease: 77, ..put("k", "v") }, ("lease_not_found", "77")),
    ];
    for (name, request, (reason, words)) in cases {
        check(name, &node.refusal(node.kv().put(request)).await, reason, words);
    }
    let empty = v1::DeleteRequest { keys: interval("b", "a"), prev_kv: false, ..Default::default() };
    check("an inverted range", &node.refusal(node.kv().delete(empty)).await, "invalid", "");
    let none = v1::DeleteRequest { keys: None, prev_kv: false, ..Default::default() };
    check("no keys", &node.refusal(node.kv().delete(none)).await, "invalid", "keys");
    let huge = node.refusal(node.kv().put(put("k", vec![0; 8 << 20]))).await;
    assert!(!matches!(huge, Error::Connection { .. }), "a request over the message limit: {huge:?}");
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_largest_allowed_key_and_value_are_accepted() {
    let cluster = one_member().await;
    let largest = put(vec![b'k'; 8192], vec![0; 1536 << 10]);
    cluster.node(1).kv().put(largest).await.expect("a write exactly at the limits");
    cluster.node(1).kv().put(put("empty", "")).await.expect("an empty value");
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn invalid_transactions_are_refused_as_a_whole() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    let many = |count: usize| (0..count).map(|n| put_op(format!("k{n}"))).collect();
    let nested = |inner: v1::Txn| v1::Op { op: Some(op::Op::Txn(inner)) };
    let deep = (0..40).fold(then(vec![put_op("k")]), |inner, _| then(vec![nested(inner)]));
    let old = v1::RangeQuery { keys: key("k"), revision: 1, ..v1::RangeQuery::default() };
    let old = v1::Op { op: Some(op::Op::Range(old)) };
    let delete = v1::DeleteRequest { keys: interval("a", "z"), prev_kv: false, ..Default::default() };
    let delete = v1::Op { op: Some(op::Op::Delete(delete)) };
    let unset = v1::Compare { keys: key("k"), operator: compare::Operator::Equal as i32, target: None };
    let without_target = v1::Txn { compares: vec![unset], ..v1::Txn::default() };
    let cases = [
        ("129 operations", then(many(129)), ("too_large", "has 129 operations; limits.")),
        (
            "129 operations, two of them nested",
            then([many(127), vec![nested(then(many(2)))]].concat()),
            ("too_large", ""),
        ),
        ("a key put twice", then(vec![put_op("same"), put_op("same")]), ("invalid", "same")),
        ("a put in a deleted range", then(vec![put_op("k"), delete]), ("invalid", "k")),
        ("40 levels of nesting", deep, ("too_large", "")),
        ("a past revision", then(vec![old]), ("invalid", "revision")),
        ("an empty operation", then(vec![v1::Op { op: None }]), ("invalid", "")),
        ("a comparison without a target", without_target, ("invalid", "target")),
    ];
    for (name, txn, (reason, words)) in cases {
        let request = v1::TxnRequest { txn: Some(txn), ..Default::default() };
        check(name, &node.refusal(node.kv().txn(request)).await, reason, words);
    }
    node.txn(then(many(128))).await.expect("128 operations are allowed");
    assert_serving(&cluster).await;
}

/// Regression: a member decoded all operations before it refused them, which delayed other clients. An error
/// that names `MESSAGE_PARTS_MAX` proves that the request was refused before decoding.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn too_many_empty_operations_are_refused_before_they_are_decoded() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    let txn = then(vec![v1::Op { op: None }; MESSAGE_PARTS_MAX + 1]);
    let request = v1::TxnRequest { txn: Some(txn), ..Default::default() };
    let error = node.refusal(node.kv().txn(request)).await;
    check("empty operations", &error, "too_large", MESSAGE_PARTS_MAX.to_string().as_str());
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn invalid_reads_are_refused_with_a_reason() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    for value in ["1", "2", "3"] {
        node.put("k", value).await.expect("a write");
    }
    node.kv().compact(v1::CompactRequest { revision: 3, ..Default::default() }).await.expect("a compaction");
    let at = |revision| v1::RangeQuery { keys: key("k"), revision, ..v1::RangeQuery::default() };
    let any = v1::Consistency::default;
    let unknown_member = v1::Route { to: Some(route::To::MemberId(99)) };
    let no_level = v1::Consistency { level: 99, ..any() };
    let unrouted = v1::Consistency { route: Some(unknown_member), ..any() };
    let unsorted = v1::RangeQuery { sort_by: 99, ..at(0) };
    let cases = [
        ("no keys", read_keys(None), ("invalid", "keys")),
        ("an inverted range", read_keys(interval("b", "a")), ("invalid", "")),
        ("a future revision", read(at(1000), any()), ("future_revision", "1000")),
        ("a compacted revision", read(at(2), any()), ("compacted", "2")),
        ("an unknown level", read(at(0), no_level), ("invalid", "level")),
        ("an unknown member", read(at(0), unrouted), ("wrong_route", "99")),
        ("an unknown sort order", read(unsorted, any()), ("invalid", "sort_by")),
    ];
    for (name, request, (reason, words)) in cases {
        check(name, &node.refusal(node.kv().range(request)).await, reason, words);
    }
    let future = v1::CompactRequest { revision: 1000, ..Default::default() };
    check("a future compaction", &node.refusal(node.kv().compact(future)).await, "future_revision", "1000");
    let impatient = node.within(Duration::from_millis(300));
    let error = impatient
        .get("k", Level::Session { min_revision: 1000 })
        .await
        .expect_err("a session ahead of the store");
    assert!(matches!(error.reason(), "wait_timeout" | "deadline"), "{error:?}");
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn invalid_metadata_is_refused() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    let long = "x".repeat(65);
    let cases = [("grpc-timeout", "banana", "invalid"), ("x-request-id", long.as_str(), "too_large")];
    for (name, value, reason) in cases {
        let mut request = Request::new(read_keys(key("k")));
        request.metadata_mut().insert(name, value.parse().expect("printable"));
        check(name, &node.refusal(node.kv().range(request)).await, reason, name);
    }
    assert_serving(&cluster).await;
}

/// A put request as a later version of the protocol might define it.
#[derive(Clone, PartialEq, prost::Message)]
struct FuturePut {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
    #[prost(string, tag = "999")]
    added_field: String,
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_are_ignored() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    let message = FuturePut { key: "novel".into(), value: "v".into(), added_field: "from the future".into() };
    call::<_, v1::PutResponse>(&node, "/quorate.v1.Kv/Put", message)
        .await
        .expect("a put with an unknown field");
    let answer = node.get("novel", Level::Linearizable).await.expect("a read");
    assert_eq!(&*answer.result.kvs[0].value, b"v");

    let unknown = call::<_, v1::PutResponse>(&node, "/quorate.v1.Kv/Teleport", FuturePut::default()).await;
    assert_eq!(unknown.expect_err("an unknown method").code(), tonic::Code::Unimplemented);
    let garbled = call::<_, v1::PutResponse>(&node, "/quorate.v1.Kv/Range", FuturePut::default()).await;
    garbled.expect_err("a message of another type");
    assert_serving(&cluster).await;
}

/// Calls a method by its path, with any message.
async fn call<M, R>(node: &NodeClient, path: &'static str, message: M) -> Result<R, tonic::Status>
where
    M: prost::Message + 'static,
    R: prost::Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(node.channel());
    grpc.ready().await.expect("a connection");
    let codec = ProstCodec::<M, R>::default();
    let answer = grpc.unary(Request::new(message), PathAndQuery::from_static(path), codec).await?;
    Ok(answer.into_inner())
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_range_can_be_sorted_and_limited() {
    let cluster = one_member().await;
    let node = cluster.node(1);
    for key in ["a", "b", "c"] {
        node.put(key, key).await.expect("a write");
    }
    let query = v1::RangeQuery {
        keys: interval("a", "z"),
        limit: 2,
        sort_by: range_query::SortBy::ModRevision as i32,
        descending: true,
        ..v1::RangeQuery::default()
    };
    let answer = node.kv().range(read(query, v1::Consistency::default())).await.expect("a read").into_inner();
    let keys: Vec<_> = answer.kvs.iter().map(|kv| &*kv.key).collect();
    assert_eq!((keys, answer.count, answer.more), (vec![&b"c"[..], b"b"], 3, true));
}
