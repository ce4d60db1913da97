//! `testing::Cluster`.

use std::{
    io::ErrorKind,
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use quorate::{ClientBuilder, Error, Level, testing::Cluster};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::start;
use crate::{
    node_and_client::member::{assert_refused, error, pairs, soon},
    support::{SOON, with_quorum},
};

#[tokio::test]
async fn members_restart_with_their_data_and_addresses_although_old_handles_exist() -> Result<(), Error> {
    let mut cluster = start(3).await?;
    let (client, endpoints, old) = (cluster.client(), cluster.endpoints(), cluster.nodes());
    client.put("a", "1").timeout(SOON).await?;
    for id in [1, 2, 3, 3] {
        cluster.stop(id).await?;
    }
    assert!(cluster.nodes().is_empty());
    assert_eq!(error(cluster.node(1).get("a").await), Error::ShuttingDown);
    assert_eq!(TcpStream::connect(&endpoints[0]).expect_err("stopped").kind(), ErrorKind::ConnectionRefused);

    let alone = cluster.restart(1).await?;
    assert_refused(alone.ready().timeout(Duration::from_millis(300)).await, "deadline", "to be ready");
    let (waited, restarted) = tokio::join!(soon(alone.ready()), cluster.restart(2));
    waited.and(restarted)?;
    assert!(*alone.readiness().borrow());
    soon(client.ready()).await?;
    let read = with_quorum(async || cluster.leader().await?.get("a").await).await?;
    assert_eq!(pairs(&read.kv), "a=1");
    assert_eq!(cluster.endpoints(), endpoints);
    assert_eq!(error(old[0].get("a").await), Error::ShuttingDown);
    Ok(())
}

#[tokio::test]
async fn an_isolated_leader_is_replaced_and_catches_up_once_healed() -> Result<(), Error> {
    let mut cluster = start(3).await?;
    let former = cluster.leader().await?.id();
    cluster.isolate(former);
    assert_ne!(cluster.leader().await?.id(), former);
    cluster.client().put("a", "1").timeout(SOON).await?;
    assert_eq!(cluster.node(former).get("a").at(Level::Eventual).await?.kv, None);

    let node = cluster.restart(former).await?;
    assert_refused(node.ready().timeout(Duration::from_secs(1)).await, "deadline", "to be ready");
    cluster.heal(former);
    soon(node.ready()).await?;
    assert_eq!(pairs(&node.get("a").at(Level::Eventual).await?.kv), "a=1");
    Ok(())
}

#[tokio::test]
async fn a_leader_and_a_follower_that_are_isolated_together_lose_to_the_other_three() -> Result<(), Error> {
    let cluster = start(5).await?;
    let former = cluster.leader().await?.id();
    let minority = [former, former % 5 + 1];
    cluster.isolate_together(&minority);
    assert!(!minority.contains(&cluster.leader().await?.id()));
    cluster.client().put("a", "1").timeout(SOON).await?;
    for id in minority {
        assert_eq!(cluster.node(id).get("a").at(Level::Eventual).await?.kv, None);
    }

    // A third member leaves the majority for the isolated two, which shows that a group's own links work.
    let majority = [minority[0], minority[1], minority[1] % 5 + 1];
    cluster.isolate_together(&majority);
    assert!(majority.contains(&cluster.leader().await?.id()));
    with_quorum(async || cluster.leader().await?.put("b", "2").await).await?;

    for id in majority {
        cluster.heal(id);
    }
    for node in cluster.nodes() {
        assert_eq!(pairs(&with_quorum(async || node.get("b").await).await?.kv), "b=2");
    }
    Ok(())
}

/// Confines this thread to one core, which it shares with busy loops until the result is dropped.
fn crowd_this_thread() -> DropGuard {
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    sched_setaffinity(None, &core).expect("the thread may use its own core");

    let over = CancellationToken::new();
    for _ in 0..16 {
        let over = over.child_token();
        thread::spawn(move || while !over.is_cancelled() {});
    }
    over.drop_guard()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn on_a_busy_machine_a_leader_outlasts_a_stall_of_a_second() -> Result<(), Error> {
    let mut crowd = Some(crowd_this_thread());
    let cluster = Cluster::start_with(3, |_| drop(crowd.take())).await?;

    // A quorum hears from the leader after this moment, so a slow machine can only lengthen the measured time.
    let began = Instant::now();
    let read = cluster.node(1).get("a").at(Level::Log).timeout(SOON).await?;
    let stalled = read.evidence.leader_id.expect("a leader");
    cluster.isolate(stalled);

    assert_ne!(cluster.leader().await?.id(), stalled);
    assert!(began.elapsed() >= Duration::from_secs(1), "replaced after {:?}", began.elapsed());
    Ok(())
}

#[tokio::test]
async fn waiting_until_ready_does_not_use_up_the_retries_of_a_client() -> Result<(), Error> {
    let mut cluster = start(1).await?;
    let client = ClientBuilder::new(cluster.endpoints()).retry_budget(2).timeout(SOON).build()?;
    cluster.stop(1).await?;
    assert_refused(client.get("a").await, "connection", "");
    let (ready, restarted) = tokio::join!(soon(client.ready()), cluster.restart(1));
    ready.and(restarted)?;

    // Two retries pause for at least 10 and 20 ms.
    cluster.stop(1).await?;
    let began = Instant::now();
    assert_refused(client.get("a").await, "connection", "");
    assert!(began.elapsed() >= Duration::from_millis(30), "no retries in {:?}", began.elapsed());
    Ok(())
}

#[tokio::test]
async fn a_dropped_cluster_leaves_no_files_and_its_nodes_fail() -> Result<(), Error> {
    let cluster = start(3).await?;
    let node = cluster.node(1);
    let dir = node.config().data_dir.ancestors().nth(2).expect("the cluster's directory").to_owned();
    assert!(dir.join("member-3").exists());
    drop(cluster);
    assert_eq!(error(node.put("a", "1").await), Error::ShuttingDown);
    assert_eq!(error(node.get("a").at(Level::Eventual).await), Error::ShuttingDown);
    assert_eq!(soon(node.elect("a").run(async |_| Ok(()))).await, Err(Error::ShuttingDown));
    drop(node);
    assert!(!dir.exists());
    Ok(())
}

#[tokio::test]
async fn bad_sizes_and_settings_are_refused() {
    assert_refused(Cluster::start(0).await, "invalid", "1 to 15 members, not 0");
    assert_refused(Cluster::start_with(1, |config| config.id = 7).await, "invalid", "leave them unchanged");
    let hasty = Cluster::start_with(3, |config| config.heartbeat = Duration::ZERO).await;
    assert_refused(hasty, "invalid", "heartbeat");
}

#[tokio::test(start_paused = true)]
async fn a_paused_clock_is_named() {
    let error = quorate::testing::Cluster::start(1).await.unwrap_err().to_string();
    assert!(error.contains("clock is paused"), "{error}");
}
