//! Reads from a member's own lease, on real threads and sockets. The simulator has the hazards.

use std::time::Duration;

use quorate::{Error, GetAnswer, Level, Node, testing::Cluster};
use tokio::time::{sleep, timeout};

use crate::support::{SOON, embedded, eventually};

/// Starts three members. Those with one of these ids read locally, with leases that outlast the stalls of a busy machine.
async fn start(local: &[u64]) -> Result<Cluster, Error> {
    embedded::start_with(3, |config| config.local_reads = local.contains(&config.id)).await
}

/// Returns the value of the first read that the member answers from its own lease.
async fn read_locally(node: &Node) -> Option<bytes::Bytes> {
    let reading = async {
        loop {
            match node.get("k").at(Level::LeaseOrIndex).await {
                Ok(answer) if answer.evidence.is_from_own_lease() => return answer.value().cloned(),
                _ => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(SOON, reading).await.expect("a local read")
}

/// Repeats a read until it is answered. On a loaded machine, the leader can lose its quorum for a while.
async fn read(node: &Node, level: Level) -> GetAnswer {
    eventually("a read", SOON, async || node.get("k").at(level).await.map_err(|error| error.to_string()))
        .await
}

fn metric(node: &Node, name: &str) -> f64 {
    let page = node.metrics().to_string();
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect("the metric")
}

#[tokio::test]
async fn every_member_that_opts_in_reads_each_acknowledged_write_from_its_own_lease() -> Result<(), Error> {
    let cluster = start(&[1, 2, 3]).await?;
    let client = embedded::client(&cluster);
    for value in ["1", "2", "3"] {
        client.put("k", value).await?;
        for node in cluster.nodes() {
            assert_eq!(read_locally(&node).await, Some(value.into()), "at member {}", node.id());
            assert!(
                !read(&node, Level::Linearizable).await.evidence.is_from_own_lease(),
                "`linearizable` trusts no clock"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn without_opting_in_only_the_leader_reads_from_its_own_lease() -> Result<(), Error> {
    let cluster = start(&[]).await?;
    read_locally(&cluster.leader().await?).await;
    for node in cluster.nodes() {
        let term = node.header("").term;
        let answer = read(&node, Level::LeaseOrIndex).await;
        // A loaded machine may elect another leader at any time.
        let has_followed = answer.evidence.leader_id != Some(node.id()) && answer.header.term == term;
        assert!(!(has_followed && answer.evidence.is_from_own_lease()), "{:?}", answer.evidence);
    }
    Ok(())
}

#[tokio::test]
async fn a_write_outwaits_the_lease_of_a_member_that_is_cut_off() -> Result<(), Error> {
    let cluster = start(&[3]).await?;
    let reader = cluster.node(3);
    read_locally(&reader).await;
    cluster.isolate(3);
    let others = quorate::Client::connect(cluster.endpoints().into_iter().take(2))?;
    others.put("k", "new").timeout(SOON).await?;
    let late = reader.get("k").at(Level::Lease).timeout(Duration::from_millis(100)).await;
    assert!(late.is_err(), "the member cannot have the write: {late:?}");
    assert_eq!(metric(&reader, "quorate_read_lease_held"), 0.0);
    cluster.heal(3);
    assert_eq!(read_locally(&reader).await, Some("new".into()));
    Ok(())
}

#[tokio::test]
async fn the_leader_counts_its_borrowers_and_the_stalls_that_they_cause() -> Result<(), Error> {
    let cluster = start(&[1, 2, 3]).await?;
    // On a loaded machine, a grant may end or the leader may change before the write.
    eventually("a write outwaits a grant", SOON, async || {
        let leader = cluster.leader().await.map_err(|error| error.to_string())?;
        if metric(&leader, "quorate_read_lease_borrowers") < 2.0 {
            return Err("a member has no grant".to_owned());
        }
        let (silent, before) = (leader.id() % 3 + 1, metric(&leader, "quorate_read_lease_stalls_total"));
        cluster.isolate(silent);
        let _ = leader.put("k", "v").await;
        cluster.heal(silent);
        let stalls = metric(&leader, "quorate_read_lease_stalls_total") - before;
        if stalls > 0.0 { Ok(()) } else { Err("no stall".to_owned()) }
    })
    .await;
    Ok(())
}
