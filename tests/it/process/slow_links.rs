//! Clusters whose members are connected by slow links.
//!
//! The heartbeat has its default interval. The election timeouts are longer, so that a loaded machine causes no
//! election. The simulator runs slow links with the default ones.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::pb::v1;
use quorate_lab::torture::cluster::proxy::LinkFault;
use quorate_types::{Level, Limits, NodeId};
use tonic::Request;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

/// The bandwidth between two members, in each direction.
const BYTES_PER_SECOND: u64 = 1_000_000;

/// Three members, of which member 1 leads.
struct SlowCluster {
    cluster: Cluster,
    term: u64,
}

impl SlowCluster {
    async fn start(flags: &[&str]) -> SlowCluster {
        let mut spec = Spec { proxied: true, ..Spec::stable_leader() };
        spec.flags.extend(flags.iter().map(ToString::to_string));
        let mut slow = SlowCluster { cluster: Cluster::start(spec).await, term: 0 };
        let network = slow.cluster.network();
        network.inject(network.between_members(), LinkFault::Throttle(BYTES_PER_SECOND));
        slow.cluster.cli(&["transfer-leader", "1"]).expect(0);
        slow.cluster.wait_all_ready().await;
        slow.term = slow.term().await;
        slow
    }

    /// The bytes that a member has sent to the others.
    async fn sent_by(&self, id: NodeId) -> f64 {
        let (_, page) =
            http::request(self.cluster.client_addr(id), "GET", "/metrics").await.expect("the metrics");
        let counters = page.lines().filter(|line| line.starts_with("etcd_network_peer_sent_bytes_total"));
        counters.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    async fn term(&self) -> u64 {
        self.cluster.node(1).status().await.expect("a status").header.expect("a header").term
    }

    /// Writes `count` values of `bytes` each through the member `via`, all at once.
    async fn fill(&self, via: NodeId, count: usize, bytes: usize) {
        let (node, value) = (&self.cluster.node(via).within(SOON), &"v".repeat(bytes));
        let puts = (0..count).map(|key| async move { node.put(&format!("fill/{key}"), value).await });
        for put in join_all(puts).await {
            put.expect("a write");
        }
    }

    async fn assert_leader_stayed(&self) {
        assert_eq!(self.term().await, self.term, "there was an election");
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_largest_value_is_forwarded_stored_and_returned_while_reads_go_on() {
    let slow = SlowCluster::start(&[]).await;
    let (follower, bytes) = (slow.cluster.node(2), Limits::default().value_bytes_max);
    let writing = async {
        slow.fill(2, 1, bytes).await;
        let replace = v1::PutRequest { key: "fill/0".into(), prev_kv: true, ..v1::PutRequest::default() };
        let mut replace = Request::new(replace);
        replace.set_timeout(SOON);
        follower.kv().put(replace).await.expect("a write").into_inner().prev_kv.expect("the old pair")
    };
    // A linearizable read at the leader needs an answer to a heartbeat.
    let (reader, mut answered) = (slow.cluster.node(1).within(Duration::from_millis(500)), Vec::new());
    let reading = async {
        loop {
            answered.push(reader.get("other", Level::Linearizable).await.is_ok());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        old = writing => assert_eq!(old.value.len(), bytes),
        () = reading => {}
    }
    let failed = answered.iter().filter(|is_answered| !**is_answered).count();
    assert!(failed * 5 < answered.len(), "{failed} of {} reads failed", answered.len());
    slow.assert_leader_stayed().await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn many_forwarded_writes_do_not_delay_heartbeats() {
    let slow = SlowCluster::start(&[]).await;
    slow.fill(2, 16, 100_000).await;
    slow.assert_leader_stayed().await;
}

/// Lets member 3 miss 2 MB and catch up. `is_purged` says whether the leader must have purged those entries.
async fn catch_up(flags: &[&str], is_purged: bool) {
    let mut slow = SlowCluster::start(flags).await;
    let missed = slow.cluster.node(3).status().await.expect("a status").last_log_index + 2;
    slow.cluster.kill(3);
    slow.fill(1, 20, 100_000).await;
    eventually("the leader's log is as expected", SOON, async || {
        let first = slow.cluster.node(1).status().await.expect("a status").first_log_index;
        if (first > missed) == is_purged { Ok(()) } else { Err(format!("it begins at {first}")) }
    })
    .await;
    slow.cluster.launch(3, &[]);
    slow.cluster.wait_ready(3).await;
    assert_eq!(slow.cluster.node(3).keys("fill/").await.expect("keys").len(), 20);
    slow.assert_leader_stayed().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_from_the_log() {
    catch_up(&[], false).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_from_a_snapshot() {
    catch_up(&["--snapshot-log-bytes", "1500000", "--log-entries-kept", "1"], true).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_resend_what_its_followers_have() {
    let slow = SlowCluster::start(&[]).await;
    slow.fill(1, 30, 100_000).await;
    slow.cluster.wait_all_ready().await;
    assert!(slow.sent_by(1).await > 3e6, "control: the counters include entries");
    slow.cluster.cli(&["transfer-leader", "2"]).expect(0);
    slow.cluster.node(2).within(SOON).put("small", "v").await.expect("a write");
    slow.cluster.wait_all_ready().await;
    let sent = slow.sent_by(2).await;
    assert!(sent < 1e6, "{sent} bytes were sent for a small write");
}
