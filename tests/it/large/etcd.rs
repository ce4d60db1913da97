//! The etcd API and its gateway.

use futures::{StreamExt, future::try_join_all, stream};
use prost::Message;
use quorate::testing::Cluster;
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, request_op::Request, response_op::Response},
    mvccpb,
};
use tonic::{Code, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::*;
use crate::support::{SOON, embedded, eventually, http};

#[derive(Clone)]
struct Etcd(Channel);

impl Etcd {
    async fn of(cluster: &Cluster, id: u64) -> Etcd {
        let address = format!("http://{}", cluster.endpoints()[id as usize - 1]);
        Etcd(Channel::from_shared(address).unwrap().connect().await.unwrap())
    }

    async fn grpc(&self) -> Grpc<Channel> {
        let mut grpc = Grpc::new(self.0.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        grpc
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        let path = format!("/etcdserverpb.KV/{method}").parse().unwrap();
        let answer =
            self.grpc().await.unary(tonic::Request::new(request), path, ProstCodec::default()).await?;
        Ok(answer.into_inner())
    }

    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        self.call("Range", request).await
    }

    async fn txn(&self, success: Vec<Request>) -> Result<Vec<Response>, Status> {
        let answer: pb::TxnResponse = self.call("Txn", txn(success)).await?;
        Ok(answer.responses.into_iter().filter_map(|op| op.response).collect())
    }
}

fn txn(success: Vec<Request>) -> pb::TxnRequest {
    let success = success.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { key: "d/".into(), range_end: "d0".into(), ..Default::default() }
}

fn put(key: impl Into<Bytes>) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() })
}

fn pair(kv: &mvccpb::KeyValue) -> (&Bytes, &Bytes) {
    (&kv.key, &kv.value)
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn lists_of_any_size_are_served_together_in_any_order_and_form() {
    let cluster = filled(1).await;
    let etcd = Etcd::of(&cluster, 1).await;
    for listed in try_join_all((0..5).map(|_| etcd.range(list()))).await.unwrap() {
        assert_eq!((listed.count, listed.more), (KEYS as i64, false));
        assert_is_directory(listed.kvs.iter().map(pair));
    }
    let descending = etcd.range(pb::RangeRequest { sort_order: 2, ..list() }).await.unwrap();
    assert_is_directory(descending.kvs.iter().rev().map(pair));
    let page = etcd.range(pb::RangeRequest { limit: 1399, ..list() }).await.unwrap();
    assert_eq!((page.kvs.len(), page.count, page.more), (1399, 1400, true));

    let keys = r#"{"key":"ZC8=","range_end":"ZDA=","keys_only":true}"#;
    let (_, text) = http::gateway(&cluster.endpoints()[0], "kv/range", keys).await.unwrap();
    // The text has no line breaks, so every other line is the size of a chunk.
    let json: serde_json::Value =
        serde_json::from_str(&text.lines().skip(1).step_by(2).collect::<String>()).unwrap();
    assert_eq!((json["kvs"].as_array().unwrap().len(), &json["count"]), (KEYS, &"1400".into()));
    assert_eq!(json["kvs"][1399]["mod_revision"], "71");

    let refused = etcd.txn(vec![Request::RequestRange(list()); 128]).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("the limit on an answer is"), "{refused}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_reads_and_deletes_a_large_directory_and_a_watch_gets_every_event() {
    let cluster = filled(3).await;
    let etcd = Etcd::of(&cluster, follower(&cluster).await.id()).await;
    let create = pb::WatchCreateRequest {
        key: "d/".into(),
        range_end: "d0".into(),
        prev_kv: true,
        start_revision: 72,
        ..Default::default()
    };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let requests = tonic::Request::new(stream::iter([create]).chain(stream::pending()));
    let (path, codec) =
        ("/etcdserverpb.Watch/Watch".parse().unwrap(), ProstCodec::<_, pb::WatchResponse>::default());
    let mut watch = etcd.grpc().await.streaming(requests, path, codec).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);

    let delete = pb::DeleteRangeRequest { key: "d/".into(), range_end: "d0".into(), prev_kv: true };
    let nested = Request::RequestTxn(txn(vec![Request::RequestDeleteRange(delete)]));
    let ops = vec![put("a"), Request::RequestRange(list()), nested, Request::RequestRange(list())];
    let results = etcd.txn(ops).await.unwrap();
    let [_, Response::ResponseRange(before), Response::ResponseTxn(nested), Response::ResponseRange(after)] =
        &results[..]
    else {
        panic!("other results")
    };
    let Some(Response::ResponseDeleteRange(deleted)) = &nested.responses[0].response else {
        panic!("no delete")
    };
    assert_is_directory(before.kvs.iter().map(pair));
    assert_is_directory(deleted.prev_kvs.iter().map(pair));
    assert_eq!((deleted.deleted, after.count, after.kvs.len()), (KEYS as i64, 0, 0));

    let mut events = Vec::new();
    while events.len() < KEYS {
        let response = watch.message().await.unwrap().unwrap();
        events.extend(response.events);
        assert_eq!((response.canceled, response.fragment), (false, events.len() < KEYS));
    }
    assert!(events.iter().all(|event| event.kv.as_ref().unwrap().mod_revision == 72));
    assert_is_directory(events.iter().map(|event| pair(event.prev_kv.as_ref().unwrap())));
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn long_keys_and_nested_transactions_are_taken_as_by_etcd() {
    let cluster = embedded::start(1).await.unwrap();
    let (etcd, long) = (Etcd::of(&cluster, 1).await, Bytes::from(vec![b'k'; 1_500_000]));
    etcd.txn(vec![put(long.clone())]).await.unwrap();
    let found =
        etcd.range(pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }).await;
    assert!(found.unwrap().kvs[0].key == long);
    let delete = pb::DeleteRangeRequest { key: long, range_end: Bytes::new(), prev_kv: true };
    assert_eq!(etcd.call::<pb::DeleteRangeResponse>("DeleteRange", delete).await.unwrap().prev_kvs.len(), 1);

    let wide = (0..30).map(|outer| {
        Request::RequestTxn(txn((0..90).map(|inner| put(format!("{outer}/{inner}"))).collect()))
    });
    etcd.txn(wide.collect()).await.unwrap();
    let deep = (1..32).fold(put("deep"), |inner, _| Request::RequestTxn(txn(vec![inner])));
    etcd.txn(vec![deep]).await.unwrap();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_serializable_transaction_is_read_without_a_quorum() {
    let cluster =
        Cluster::start_with(3, |config| config.default_timeout = Duration::from_secs(2)).await.unwrap();
    cluster.client().put_with(quorate::Put { key: key(0), ..Default::default() }, patiently()).await.unwrap();
    let etcd = Etcd::of(&cluster, 1).await;
    eventually("member 1 has the key", SOON, async || {
        etcd.range(list()).await.map_err(|error| error.to_string())
    })
    .await;
    cluster.isolate(1);
    let read =
        |serializable| etcd.txn(vec![Request::RequestRange(pb::RangeRequest { serializable, ..list() })]);
    assert!(matches!(&read(true).await.unwrap()[..], [Response::ResponseRange(range)] if range.count == 1));
    assert_eq!(read(false).await.unwrap_err().code(), Code::Unavailable);
}
