//! Many clients watch a prefix that is deleted. A small member gives every event to each of them, on its first stream.

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use prost::Message;
use quorate::Watch;
use quorate_client::pb::v1;
use quorate_etcd_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tonic::{Streaming, client::Grpc};
use tonic_prost::ProstCodec;

use super::{small::Small, *};
use crate::support::{cluster::Cluster, load::connect, node::NodeClient};

#[derive(Clone, Copy, Debug)]
pub enum Api {
    Native,
    Etcd,
    EtcdWithPreviousValues,
}

/// A response of either API. Its events are not decoded, which would take most of the test's time.
#[derive(Message)]
struct Response {
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(bytes = "bytes", repeated, tag = "9")]
    native_events: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    etcd_events: Vec<Bytes>,
}

/// Sends one request on a new connection, and waits until its watch is created.
async fn open<M: Message + 'static>(cluster: &Cluster, path: &str, request: M) -> Streaming<Response> {
    let mut grpc =
        Grpc::new(NodeClient::new(cluster.client_addr(1)).channel()).max_decoding_message_size(1 << 30);
    grpc.ready().await.unwrap();

    let requests = tonic::Request::new(stream::iter([request]).chain(stream::pending()));
    let responses = grpc.streaming(requests, path.parse().unwrap(), ProstCodec::<M, Response>::default());
    let mut responses = responses.await.unwrap().into_inner();
    assert!(!responses.message().await.unwrap().unwrap().canceled);
    responses
}

async fn watch(cluster: &Cluster, api: Api) -> Streaming<Response> {
    let keys = KeyRange::prefix(PREFIX);
    if let Api::Native = api {
        let create = v1::WatchCreate { fragment: true, ..Watch::new(keys).into() };
        let request = v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) };
        return open(cluster, "/quorate.v1.Watch/Watch", request).await;
    }

    let prev_kv = matches!(api, Api::EtcdWithPreviousValues);
    let create = pb::WatchCreateRequest {
        key: keys.start,
        range_end: keys.end.unwrap(),
        prev_kv,
        ..Default::default()
    };
    let request =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    open(cluster, "/etcdserverpb.Watch/Watch", request).await
}

/// Deletes all keys below [`PREFIX`], while `watchers` read their events and as many others do not read.
pub async fn expect_all_events(cluster: &Cluster, api: Api, watchers: usize) {
    let mut streams = join_all((0..2 * watchers).map(|_| watch(cluster, api))).await;
    let _unread = streams.split_off(watchers);

    let deleted = connect(cluster).delete(KeyRange::prefix(PREFIX)).timeout(SOON).await.unwrap();
    let deleted = deleted.result.deleted as usize;

    let readers = streams.into_iter().map(|responses| expect_events(responses, deleted));
    JoinSet::from_iter(readers).join_all().await;
}

async fn expect_events(mut responses: Streaming<Response>, count: usize) {
    let mut events = 0;
    while events < count {
        let response = responses.message().await.unwrap().unwrap();
        assert!(!response.canceled);
        events += response.native_events.len() + response.etcd_events.len();
    }
    assert_eq!(events, count);
}

/// The keys must take more than 4 MiB, so that their deletion is sent in parts. A copy of it for each watcher, including those
/// that do not read, must be far more than the member's memory.
async fn survives(api: Api, watchers: usize, keys: usize, key_bytes: usize) {
    let Some(mut small) = Small::start(256).await else { return };
    load(&connect(&small.cluster), keys, key_bytes, 0).await;

    expect_all_events(&small.cluster, api, watchers).await;
    small.restart().await;
    assert_eq!(count(&connect(&small.cluster)).await, 0);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn thirty_watchers_of_long_keys() {
    survives(Api::Etcd, 30, 6000, 2000).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_watchers_of_the_native_api() {
    survives(Api::Native, 100, 4500, 1200).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_watchers_of_many_short_keys() {
    survives(Api::Etcd, 100, 40_000, 100).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_watchers_of_previous_values() {
    survives(Api::EtcdWithPreviousValues, 100, 4500, 1200).await;
}
