//! Many clients get a large response at once. The member builds them off the thread that serves small calls and sends
//! heartbeats. The tests compare CPU times, so a busy machine does not matter.

use futures::{StreamExt, future::join_all, stream};
use quorate::{KeyRange, Op, Txn, Watch};
use quorate_client::{
    api::KvApi,
    pb::v1::{self, watch_client::WatchClient},
};
use quorate_etcd_proto::etcdserverpb as pb;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::patiently;
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    http,
    load::connect,
    node::NodeClient,
};

const KEYS: usize = 3000;
const CLIENTS: usize = 20;

/// Starts a member with one thread for its runtime, and with [`KEYS`] keys below `d/`. Returns its revision too.
async fn filled() -> (Cluster, u64) {
    let flags = ["--threads", "1", "--default-timeout", "60s"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let client = connect(&cluster);

    let mut revision = 0;
    for first in (0..KEYS).step_by(100) {
        let then_ops = (first..first + 100).map(|number| Op::put(format!("d/{number:09}"), "v")).collect();
        let answer = client.txn_with(Txn { then_ops, ..Txn::default() }, patiently()).await.unwrap();
        revision = answer.header.revision;
    }
    (cluster, revision)
}

/// Returns the clock ticks that a process or a thread has run for.
fn ticks(path: &str) -> u64 {
    let stat = std::fs::read_to_string(format!("{path}/stat")).unwrap();
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// Fails if the runtime's thread has more than `percent_max` of the CPU time that the member uses during `calls`.
async fn expect_share<T>(cluster: &Cluster, percent_max: u64, calls: impl Future<Output = T>) -> T {
    let pid = cluster.pid(1);
    let read = || (ticks(&format!("/proc/{pid}/task/{pid}")), ticks(&format!("/proc/{pid}")));

    let before = read();
    let result = calls.await;
    let after = read();

    let (runtime, all) = (after.0 - before.0, after.1 - before.1);
    println!("the runtime's thread ran for {runtime} of {all} ticks");
    // Each of the two counters of a thread is rounded down.
    assert!(runtime <= all * percent_max / 100 + 2, "{runtime} of {all} ticks");
    result
}

/// Gets `path` with every client, and expects all keys in each response.
async fn get_all_keys(cluster: &Cluster, path: &str) {
    let get = async |_| {
        let (status, text) = http::request(cluster.client_addr(1), "GET", path).await.unwrap();
        assert_eq!((status, text.matches(r#""key":"d/"#).count()), (200, KEYS));
    };
    join_all((0..CLIENTS).map(get)).await;
}

async fn delete_all_keys(cluster: &Cluster) {
    connect(cluster).delete(KeyRange::prefix("d/")).timeout(SOON).await.unwrap();
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn http_lists_and_polls_do_not_stall_the_runtime() {
    let (cluster, revision) = filled().await;
    expect_share(&cluster, 50, get_all_keys(&cluster, "/v1/list/d/?limit=10000")).await;

    let poll = format!("/v1/watch/d/?prefix=true&after_revision={revision}");
    let waiting = async { tokio::join!(get_all_keys(&cluster, &poll), delete_all_keys(&cluster)) };
    expect_share(&cluster, 50, waiting).await;

    // These polls arrive after the revision, and catch up.
    expect_share(&cluster, 50, get_all_keys(&cluster, &poll)).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn grpc_watches_do_not_stall_the_runtime() {
    let (cluster, _) = filled().await;
    let keys = KeyRange::prefix("d/");
    let channel = || NodeClient::new(cluster.client_addr(1)).channel();

    let native = async |_| {
        let create = v1::watch_request::Request::Create(Watch::new(keys.clone()).into());
        let requests = stream::iter([v1::WatchRequest { request: Some(create) }]).chain(stream::pending());
        let mut responses = WatchClient::new(channel()).watch(requests).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().created);
        responses.map(|response| response.unwrap().events.len()).boxed()
    };
    let etcd = async |_| {
        let create =
            pb::WatchCreateRequest { key: "d/".into(), range_end: "d0".into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let requests = stream::iter([pb::WatchRequest { request_union }]).chain(stream::pending());

        let mut grpc = Grpc::new(channel());
        grpc.ready().await.unwrap();
        let path = "/etcdserverpb.Watch/Watch".parse().unwrap();
        let codec = ProstCodec::<pb::WatchRequest, pb::WatchResponse>::default();
        let mut responses =
            grpc.streaming(tonic::Request::new(requests), path, codec).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().created);
        responses.map(|response| response.unwrap().events.len()).boxed()
    };

    let mut watches = join_all((0..2 * CLIENTS).map(native)).await;
    watches.extend(join_all((0..2 * CLIENTS).map(etcd)).await);

    let events = async {
        delete_all_keys(&cluster).await;
        join_all(watches.iter_mut().map(|watch| watch.next())).await
    };
    let events = expect_share(&cluster, 80, events).await;
    assert_eq!(events, [Some(KEYS); 4 * CLIENTS]);
}
