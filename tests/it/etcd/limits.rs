//! Tests that what works on a default etcd does not run into Quorate's limits.

use futures::future::try_join_all;
use quorate_client::pb::v1::{self, keys::Of};
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, request_op},
    v3lockpb::LockRequest,
};
use quorate_lab::torture::hostile::RawClient;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::Code;

use super::wire::{Caller, PUT, RANGE, assert_error, put};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    http,
};

const LOCK: &str = "/v3lockpb.Lock/Lock";

/// Starts a member with these flags, and connects to it.
async fn member(flags: &str) -> (Cluster, Caller) {
    let flags = flags.split(' ').map(str::to_owned).collect();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let caller = Caller::connect(cluster.client_addr(1)).await;
    (cluster, caller.with("grpc-timeout", b"60S"))
}

fn get() -> pb::RangeRequest {
    pb::RangeRequest { key: "a".into(), ..Default::default() }
}

/// The writes of followers must also pass the leader's limit.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn bursts_beyond_the_concurrency_limits_wait_on_every_member() {
    let flags = ["--inflight-writes-max", "2", "--inflight-reads-max", "2", "--election-timeout-max", "3s"];
    let flags = flags.map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { flags, ..Spec::default() }).await;
    let burst = async |id| {
        let caller = Caller::connect(cluster.client_addr(id)).await.with("grpc-timeout", b"60S");
        try_join_all((0..30).map(|_| caller.call(PUT, put(1)))).await?;
        try_join_all((0..30).map(|_| caller.call(RANGE, get()))).await
    };
    try_join_all([1, 2, 3].map(burst)).await.expect("no call is refused");

    let read = quorate::Client::connect([cluster.client_addr(1)]).expect("a client").get("a").await;
    assert_eq!(read.expect("a read").kv.expect("the key").version, 90, "each put is applied once");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_native_calls_on_one_connection_waits_too() {
    let (_cluster, caller) = member("--inflight-writes-max 1100").await;
    let put = v1::PutRequest { key: "a".into(), ..Default::default() };
    let puts = (0..2500).map(|_| caller.call("/quorate.v1.Kv/Put", put.clone()));
    try_join_all(puts).await.expect("no call is refused");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn new_calls_are_accepted_while_answers_wait_for_memory() {
    let (cluster, caller) = member("--client-bytes-max 16MiB --default-timeout 60s").await;
    let value = vec![0; 100_000].into();
    caller.call(PUT, pb::PutRequest { key: "a".into(), value, ..Default::default() }).await.expect("a put");

    // The client reads no answer before it has sent all of its calls.
    let client = RawClient::connect(cluster.client_addr(1), 65_535).await.expect("a connection");
    let query =
        v1::RangeQuery { keys: Some(v1::Keys { of: Some(Of::Prefix("a".into())) }), ..Default::default() };
    let range = v1::RangeRequest { query: Some(query), consistency: None };
    let mut answers = Vec::new();
    for _ in 0..150 {
        answers.push(client.ask("Kv/Range", &range).await.expect("sent"));
        // A round trip on another connection gives the member time to build the answer.
        caller.call(RANGE, pb::RangeRequest { key: "none".into(), ..get() }).await.expect("a get");
    }

    let read = async |answer: h2::client::ResponseFuture| {
        let (head, mut body) = answer.await?.into_parts();
        assert_eq!(head.headers.get("grpc-message"), None);
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        Ok::<_, h2::Error>(())
    };
    try_join_all(answers.into_iter().map(read)).await.expect("no call is reset");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_large_json_requests_waits_for_memory() {
    let (cluster, _) = member("--client-bytes-max 16MiB --default-timeout 60s").await;
    let value = "YWFh".repeat(75_000);
    let gateway = ("POST /v3/kv/put", format!(r#"{{"key":"YQ==","value":"{value}"}}"#));
    let native = ("PUT /v1/kv/a", format!(r#"{{"value":"{value}"}}"#));

    for (route, body) in [gateway, native] {
        let length = body.len();
        let request =
            format!("{route} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n{body}");
        let send = async || {
            let mut socket = TcpStream::connect(cluster.client_addr(1)).await?;
            socket.write_all(request.as_bytes()).await?;
            let mut status = [0; 12];
            socket.read_exact(&mut status).await?;
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200", "{route}");
            Ok::<_, std::io::Error>(())
        };
        try_join_all((0..60).map(|_| send())).await.expect(route);
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_gets_no_memory_is_refused_in_etcds_words() {
    let (_cluster, caller) = member("--client-bytes-max 16MiB").await;
    caller.call(LOCK, LockRequest { name: "job".into(), lease: 0 }).await.expect("a free lock");

    // Each of these would keep its request until the lock is free.
    let padded = || PaddedLock { name: "job".into(), padding: vec![0; 1 << 20] };
    let waiters = (0..9).map(|_| caller.call(LOCK, padded()));
    let refused = try_join_all(waiters).await.expect_err("a connection gets half of the budget");
    assert_error(refused, Code::ResourceExhausted, "etcdserver: too many requests");
}

/// A `LockRequest` with a field that the member ignores.
#[derive(Clone, PartialEq, prost::Message)]
struct PaddedLock {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "15")]
    padding: Vec<u8>,
}

/// Regression: jetcd opens a stream for each watch, and all its calls hung after 1,024 of them.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn watch_streams_end_in_an_error_and_leave_room_for_other_calls() {
    let (_cluster, caller) = member("--client-bytes-max 36MiB").await;
    let watches = try_join_all((0..1152).map(|_| caller.watch(&["quiet"])));
    let _watches = timeout(SOON, watches).await.expect("no watch hangs").expect("no watch is refused");

    let refused = caller.watch(&["quiet"]).await.expect_err("the limit is reached");
    assert_error(refused, Code::Unavailable, "etcdserver: too many requests");
    caller.call(PUT, put(1 << 20)).await.expect("a put");
    caller.call(RANGE, get()).await.expect("a get");
    caller.call("/v3lockpb.Lock/Lock", LockRequest { name: "job".into(), lease: 0 }).await.expect("a lock");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_size_settings_apply_to_grpc_and_the_gateway() {
    let (cluster, caller) = member("--request-bytes-max 4MiB --value-bytes-max 3MiB").await;
    caller.call(PUT, put(3 << 20)).await.expect("the largest value");
    let refused = caller.call(PUT, put((3 << 20) + 1)).await.expect_err("one byte more");
    assert_error(refused, Code::InvalidArgument, "etcdserver: request is too large");

    let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "YWFh".repeat(1 << 20));
    let (status, text) = http::gateway(cluster.client_addr(1), "kv/put", &body).await.expect("an answer");
    assert_eq!(status, 200, "{text}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_cannot_be_replicated_stays_out_of_the_log() {
    let mut spec = Spec { members: 2, ..Spec::stable_leader() };
    spec.flags.extend(["--request-bytes-max", "100MiB", "--value-bytes-max", "99MiB"].map(str::to_owned));
    let cluster = Cluster::start(spec).await;
    let caller =
        Caller::connect(cluster.client_addr(cluster.leader().await)).await.with("grpc-timeout", b"30S");

    let huge = v1::PutRequest { key: "a".into(), value: vec![0; 33 << 20].into(), ..Default::default() };
    let refused = caller.call("/quorate.v1.Kv/Put", huge).await.expect_err("too large");
    assert!(refused.message().contains("request_bytes_max"), "{refused}");
    caller.call(PUT, put(1)).await.expect("the next write");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_can_fill_all_three_lists_at_the_limit_that_lnd_needs() {
    let (_cluster, caller) = member("--txn-ops-max 16384").await;
    let keys = || (0..16_384).map(|n| bytes::Bytes::from(n.to_string()));
    let compare = keys().map(|key| pb::Compare { key, ..Default::default() }).collect();
    let puts = keys().map(|key| request_op::Request::RequestPut(pb::PutRequest { key, ..put(1) }));
    let puts: Vec<_> = puts.map(|put| pb::RequestOp { request: Some(put) }).collect();

    let txn = pb::TxnRequest { compare, success: puts.clone(), failure: puts };
    caller.call("/etcdserverpb.KV/Txn", txn).await.expect("a transaction");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_client_does_not_delay_a_shutdown() {
    let (mut cluster, _) = member("--shutdown-timeout 10s").await;
    let mut paused = TcpStream::connect(cluster.client_addr(1)).await.expect("a connection");
    paused.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("a preface");
    paused.read_u8().await.expect("the member's settings");

    assert_eq!(cluster.stop(1), Some(0));
    let log = cluster.log(1);
    assert!(log.contains("member has stopped") && !log.contains("shutdown timed out"), "{log}");
}
