//! A member without a leader says so everywhere.

use futures::{StreamExt, stream};
use quorate_client::pb::v1::{self, watch_client::WatchClient, watch_request};
use quorate_types::{KeyRange, Watch};
use tokio::time::timeout;
use tonic::Streaming;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

async fn plain_watch(cluster: &Cluster, id: u64) -> Streaming<v1::WatchResponse> {
    let create = watch_request::Request::Create(Watch::new(KeyRange::key("k")).into());
    let requests = stream::iter([v1::WatchRequest { request: Some(create) }]).chain(stream::pending());
    WatchClient::new(cluster.node(id).channel()).watch(requests).await.unwrap().into_inner()
}

async fn await_report(watch: &mut Streaming<v1::WatchResponse>, out_of_touch: bool) {
    let is_it = |response: v1::WatchResponse| response.progress && response.out_of_touch == out_of_touch;
    let arrival = async { while !is_it(watch.message().await.unwrap().unwrap()) {} };
    timeout(SOON, arrival).await.unwrap_or_else(|_| panic!("no report had out_of_touch = {out_of_touch}"));
}

async fn assert_reports_no_leader(cluster: &Cluster, id: u64) {
    eventually("the status names no leader", SOON, async || match cluster.node(id).status().await {
        Ok(status) if status.leader_id == 0 => Ok(()),
        other => Err(format!("{:?}", other.map(|status| status.leader_id))),
    })
    .await;

    let address = cluster.client_addr(id);
    let (_, metrics) = http::request(address, "GET", "/metrics").await.unwrap();
    for name in ["quorate_has_leader", "quorate_is_leader", "etcd_server_has_leader", "etcd_server_is_leader"]
    {
        assert!(metrics.contains(&format!("\n{name} 0")), "{name} of member {id}");
    }

    let (_, status) = http::gateway(address, "maintenance/status", "{}").await.unwrap();
    assert!(status.contains("etcdserver: no leader"), "{status}");

    let shown = cluster.cli_at(id, &["status"]).stdout;
    assert!(shown.contains(&format!("member {id} has no leader")), "{shown}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_old_leader_and_its_followers_report_a_lost_quorum_even_after_a_restart() {
    let mut cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;

    cluster.network().isolate(follower);
    cluster.network().isolate(leader);
    for id in cluster.ids() {
        assert_reports_no_leader(&cluster, id).await;
    }

    cluster.kill(follower);
    cluster.launch(follower, &[]);
    assert_reports_no_leader(&cluster, follower).await;

    cluster.network().heal();
    cluster.leader().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watches_without_progress_reports_learn_that_their_member_is_cut_off_and_back() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let follower = cluster.leader().await % 3 + 1;
    let mut early = plain_watch(&cluster, follower).await;

    cluster.network().isolate(follower);
    await_report(&mut early, true).await;
    let mut late = plain_watch(&cluster, follower).await;
    await_report(&mut late, true).await;

    cluster.network().heal();
    await_report(&mut early, false).await;
    await_report(&mut late, false).await;
}
