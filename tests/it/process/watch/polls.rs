//! Long polls over HTTP, while their member is out of touch.

use std::time::Duration;

use quorate_types::NodeId;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    http,
    load::connect,
};

/// A pause after which a member is out of touch, and a poll's next progress report is due.
const STALL: Duration = Duration::from_millis(2500);

/// The time for a running member to act on a request or an overdue timer.
const MOMENT: Duration = Duration::from_millis(300);

/// Starts a poll of the key `k` that only a change or an error can end.
fn poll(cluster: &Cluster, id: NodeId) -> JoinHandle<(u16, String)> {
    let address = cluster.client_addr(id).to_owned();
    let path = "/v1/watch/k?after_revision=0&wait_ms=600000";
    tokio::spawn(async move { http::request(&address, "GET", path).await.unwrap() })
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_stall_of_the_machine_does_not_fail_a_poll() {
    let cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let waiting = poll(&cluster, follower);
    sleep(MOMENT).await;

    for id in cluster.ids() {
        cluster.pause(id);
    }
    sleep(STALL).await;

    // The follower runs first, so it notices that it is out of touch before a quorum can confirm its state.
    cluster.resume(follower);
    sleep(MOMENT).await;
    for id in cluster.ids().into_iter().filter(|id| *id != follower) {
        cluster.resume(id);
    }

    connect(&cluster).put("k", "v").timeout(SOON).await.unwrap();
    let (status, text) = timeout(SOON, waiting).await.unwrap().unwrap();
    assert!(status == 200 && text.contains(r#""key":"k""#), "{status}: {text}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lasting_partition_fails_a_poll() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let follower = cluster.leader().await % 3 + 1;
    let waiting = poll(&cluster, follower);

    cluster.network().isolate(follower);
    let (status, text) = timeout(SOON, waiting).await.unwrap().unwrap();
    assert!(status == 503 && text.contains("no_leader"), "{status}: {text}");
}
