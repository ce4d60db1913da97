//! A local copy of a prefix.

use std::time::Duration;

use quorate::{CallOptions, Error, KvApi, Level, LogStoreKind, Mirror, Node, Op, Store};
use tokio::time::timeout;

use super::start;
use crate::support::{SOON, embedded, eventually, members::Members, with_quorum};

fn keys(mirror: &Mirror) -> Vec<String> {
    mirror.snapshot().iter().map(|pair| pair.key_text().unwrap().to_owned()).collect()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, SOON, async || holds().then_some(()).ok_or(String::new())).await
}

async fn copies_a_large_prefix_and_whole_transactions(store: impl Store) -> Result<(), Error> {
    let mut mirror = store.mirror("flags/").await?;
    assert_eq!(keys(&mirror), ["flags/0", "flags/1", "flags/2", "flags/3", "flags/4"]);
    let before = mirror.snapshot();
    store.put("flags", "outside").await?;
    let moved = store.txn().then(Op::delete("flags/0")).then(Op::put("flags/new", "on")).await?;
    let after = mirror.changed().await?;
    assert_eq!((after.revision(), after.len(), after.get("flags/0")), (moved.header.revision, 5, None));
    assert!(
        after.value("flags/new").is_some() && before.value("flags/new").is_none() && mirror.is_in_contact()
    );
    store.txn().then(Op::delete("flags/new")).then(Op::put("flags/0", "")).await.map(drop)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_mirror_is_the_whole_prefix_at_one_revision() -> Result<(), Error> {
    let cluster = start(1).await?;
    for index in 0..5 {
        cluster.node(1).put(format!("flags/{index}"), vec![0; 1 << 20]).await?;
    }
    copies_a_large_prefix_and_whole_transactions(cluster.node(1)).await?;
    copies_a_large_prefix_and_whole_transactions(embedded::client(&cluster)).await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_mirror_ends_at_its_memory_limit_and_keeps_the_last_whole_copy() -> Result<(), Error> {
    let cluster = start(1).await?;
    let node = cluster.node(1);
    node.put("a", "small").await?;
    let mut mirror = node.mirror("").bytes_max(1000).await?;
    node.put("b", vec![0; 1000]).await?;
    assert!(matches!(mirror.changed().await, Err(Error::TooLarge { limit: 1000, .. })));
    assert!(keys(&mirror) == ["a"] && !mirror.is_in_contact());
    assert!(matches!(node.mirror("").bytes_max(1000).await, Err(Error::TooLarge { .. })));
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_mirror_says_that_it_is_cut_off_and_outlasts_a_compaction() -> Result<(), Error> {
    let cluster = start(3).await?;
    cluster.node(1).put("flags/old", "").await?;
    let mirror = with_quorum(async || cluster.node(1).mirror("flags/").await).await?;
    cluster.isolate(1);
    let leader = cluster.leader().await?;
    leader.delete("flags/old").await?;
    leader.put("flags/new", "").await?;
    let last = leader.put("other", "").await?.header.revision;
    leader.compact(last, CallOptions::default()).await?;
    until("the mirror is out of contact", || !mirror.is_in_contact()).await;
    assert_eq!(keys(&mirror), ["flags/old"]);
    cluster.heal(1);
    until("the mirror is in contact", || mirror.is_in_contact()).await;
    assert_eq!(keys(&mirror), ["flags/new"]);
    Ok(())
}

async fn syncs_with_every_write(store: impl Store, other: &Node) -> Result<(), Error> {
    let mirror = store.mirror("flags/").await?;
    for round in 0..30 {
        other.put("flags/dark", round.to_string()).await?;
        assert_eq!(mirror.sync().await?.value("flags/dark"), Some(&round.to_string().into()));
        // No event tells the mirror of this write. Each wait for a regular progress report would take a second.
        let revision = store.put("outside", "").await?.header.revision;
        assert!(mirror.sync().await?.revision() >= revision && mirror.snapshot().revision() >= revision);
    }
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn sync_returns_every_acknowledged_write_without_waiting_for_a_regular_report() -> Result<(), Error> {
    let members = Members::on_idle_time(|config| {
        config.log_store = LogStoreKind::Memory;
        embedded::no_elections(config);
    })
    .await;
    let rounds = syncs_with_every_write(members.node(2).clone(), members.node(1));
    timeout(Duration::from_secs(12), rounds).await.expect("far less than a second for each round")
}

/// `tests/sim/round_trips.rs` bounds the time of a client's sync.
#[test_tag::tag(slow)]
#[tokio::test]
async fn sync_returns_every_acknowledged_write_to_a_client() -> Result<(), Error> {
    let cluster = embedded::start(3).await?;
    syncs_with_every_write(embedded::client(&cluster), &cluster.leader().await?).await
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_opens_although_the_log_ends_with_a_write_that_no_quorum_has() -> Result<(), Error> {
    let mut cluster = start(3).await?;
    let id = cluster.leader().await?.id();
    cluster.node(id).put("flags/old", "").await?;
    cluster.isolate(id);
    cluster.node(id).put("flags/lost", "").timeout(Duration::from_millis(200)).await.expect_err("no quorum");
    cluster.stop(id).await?;
    cluster.leader().await?.put("flags/new", "").await?;
    cluster.restart(id).await?;

    let mirror = cluster.node(id).mirror("flags/").at(Level::Eventual).await?;
    assert_eq!(keys(&mirror), ["flags/old"]);
    cluster.heal(id);
    until("the mirror catches up", || keys(&mirror) == ["flags/new", "flags/old"]).await;
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_opens_from_the_disk_without_a_quorum_and_catches_up_later() -> Result<(), Error> {
    let mut cluster = start(3).await?;
    cluster.node(1).put("flags/old", "").await?;
    cluster.node(1).ready().await?;
    cluster.isolate(1);
    cluster.stop(1).await?;
    cluster.leader().await?.put("flags/new", "").await?;
    cluster.restart(1).await?;
    let mirror = cluster.node(1).mirror("flags/").at(Level::Eventual).await?;
    assert_eq!(
        (keys(&mirror), mirror.is_in_contact(), mirror.age()),
        (vec!["flags/old".into()], false, Duration::MAX)
    );
    cluster.heal(1);
    cluster.node(1).ready().await?;
    assert!(with_quorum(async || mirror.sync().await).await?.len() == 2 && mirror.is_in_contact());
    cluster.stop(1).await?;
    assert_eq!(mirror.sync().await.err(), Some(Error::ShuttingDown));
    Ok(())
}
