//! A holder learns that its key is gone, and is told of no loss that did not happen.

use std::time::Duration;

use quorate::{CallOptions, Error, KeyRange, KvApi, LeaseApi, LockGuard, LockMode, Loss};
use quorate_client::{
    api::Api,
    recipes::{LockOptions, Recipes},
};
use tokio::time::{sleep, timeout};

use super::{
    faulty::Faulty,
    fixture::{LONG, Nodes},
};
use crate::support::locks::WithOptions;
use crate::support::{NEVER, SOON, embedded, eventually};

/// Every holder watches its key after this time.
const WATCHING: Duration = Duration::from_secs(3);

fn lasting(name: &str, mode: LockMode) -> LockOptions {
    LockOptions { ttl: NEVER, mode, ..LockOptions::new(name.to_owned()) }
}

async fn loss_of<A: Api>(guard: &LockGuard<A>) -> Option<Loss> {
    timeout(SOON, guard.lost().cancelled()).await.expect("the holder is notified");
    assert!(!guard.is_held());
    guard.loss()
}

/// Takes every kind of lock, and deletes all their keys after `pause`.
async fn every_holder_notices_a_deletion<A: Api>(store: &A, pause: Duration) -> Result<(), Error> {
    let locks = [
        store.lock_with(lasting("jobs/exclusive", LockMode::Exclusive)).await?,
        store.lock_with(lasting("jobs/shared", LockMode::Shared)).await?,
        store.lock_with(lasting("jobs/semaphore", LockMode::Permits(2))).await?,
        store.try_lock(lasting("jobs/tried", LockMode::Exclusive)).await?.expect("a free lock"),
    ];
    let leadership = store.campaign(lasting("jobs/election", LockMode::Exclusive)).await?;
    sleep(pause).await;
    let delete = quorate::Delete { keys: KeyRange::prefix("jobs/"), prev_kv: false };
    assert_eq!(store.delete_with(delete, CallOptions::default()).await?.result.deleted, 5);
    for guard in locks.iter().chain([&*leadership]) {
        assert_eq!(loss_of(guard).await, Some(Loss::KeyDeleted), "{guard:?}");
    }
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn no_guard_of_a_node_outlives_its_key() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    every_holder_notices_a_deletion(nodes.node(1), Duration::ZERO).await?;
    every_holder_notices_a_deletion(nodes.node(1), WATCHING).await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn no_guard_of_a_client_outlives_its_key() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    every_holder_notices_a_deletion(&embedded::client(&cluster), Duration::ZERO).await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_key_that_is_put_back_is_not_the_holders_key() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);
    let guard = node.lock("job").ttl(NEVER).await?;
    node.delete(guard.owner_key().clone()).await?;
    node.put(guard.owner_key().clone(), "").lease(guard.lease()).await?;
    assert_eq!(loss_of(&guard).await, Some(Loss::KeyDeleted));
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_key_that_moves_to_another_lease_loses_the_lock() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);
    let leadership = node.elect("job").ttl(NEVER).await?;
    sleep(WATCHING).await;
    leadership.proclaim("a new value").await?;
    node.put(leadership.owner_key().clone(), "without a lease").await?;
    sleep(WATCHING).await;
    assert!(node.try_lock(LockOptions::new("job")).await?.is_none() && leadership.is_held());

    node.put(leadership.owner_key().clone(), "").lease(nodes.lease(LONG).await).await?;
    assert_eq!(loss_of(&leadership).await, Some(Loss::KeyDeleted));
    assert!(node.try_lock(LockOptions::new("job")).await?.is_none(), "the leader's guard still passes");
    assert!(matches!(leadership.resign().await, Err(Error::LockLost { .. })));
    assert!(node.try_lock(LockOptions::new("job")).await?.is_some());
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_key_that_goes_with_its_lease_names_the_lease_as_the_cause() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let guard = nodes.node(0).lock("job").ttl(NEVER).await?;
    sleep(WATCHING).await;
    nodes.node(1).revoke(guard.lease(), CallOptions::default()).await?;
    assert_eq!(loss_of(&guard).await, Some(Loss::LeaseEnded));
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_short_lock_neither_reads_nor_watches_its_key() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let store = Faulty::new(nodes.node(0));
    let guard = store.lock_with(LockOptions::new("short")).await?;
    let acquisition = store.take_calls();
    guard.lost().run_until_cancelled(sleep(Duration::from_millis(1500))).await.expect("no loss");
    guard.release().await?;
    sleep(LockOptions::new("").ttl).await;
    // `Faulty` cannot grant and enqueue in one write, so the acquisition takes separate steps.
    assert_eq!(acquisition, ["grant", "revoke", "range", "txn", "range"]);
    assert_eq!(store.take_calls(), ["revoke"]);
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_member_that_lags_refuses_or_compacts_causes_no_loss() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let store = Faulty::new(nodes.node(1));
    let faults =
        [Faulty::set_lagging, Faulty::set_compacting, Faulty::set_shutting_down, Faulty::set_watches_full];

    // A holder reads its key only when it starts a watch, so each fault gets a new holder.
    for (number, set) in faults.into_iter().enumerate() {
        let guard = store.lock_with(LockOptions::new(format!("job-{number}"))).await?;
        set(&store, true);
        store.take_calls();
        sleep(2 * WATCHING).await;
        assert!(store.take_calls().contains(&"range"), "fault {number} met no read");
        assert_eq!(guard.loss(), None, "fault {number}");
        set(&store, false);
    }

    let guard = store.lock_with(LockOptions::new("job")).await?;
    store.set_watches_full(true);
    sleep(WATCHING).await;
    nodes.node(0).delete(guard.owner_key().clone()).await?;
    assert_eq!(loss_of(&guard).await, Some(Loss::KeyDeleted), "a read finds what no watch reports");
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_holder_reads_its_key_only_while_its_watch_is_not_live() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let store = Faulty::new(nodes.node(1));
    store.stall_watches_after(0);
    let ttl = Duration::from_secs(2);
    let guard = store.lock_with(LockOptions { ttl, ..LockOptions::new("job") }).await?;
    sleep(WATCHING).await;

    store.take_calls();
    nodes.node(0).delete(guard.owner_key().clone()).await?;
    sleep(2 * ttl).await;
    assert!(!store.take_calls().contains(&"range"), "the watch claims to be live");

    store.set_watches_deaf(true);
    let loss = timeout(ttl + Duration::from_secs(1), loss_of(&guard)).await;
    assert_eq!(loss, Ok(Some(Loss::KeyDeleted)));
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_holder_follows_its_key_through_a_failover() -> Result<(), Error> {
    let mut cluster = embedded::start(3).await?;
    let client = embedded::client(&cluster);
    let guard = client.lock("job").ttl(NEVER).await?;
    sleep(WATCHING).await;
    let leader = cluster.leader().await?.id();
    cluster.stop(leader).await?;
    let revision = client.put("data", "mine").guarded(&guard).await?.header.revision;
    client.compact(revision, CallOptions::default()).await?;
    sleep(WATCHING).await;
    assert_eq!(guard.loss(), None);
    client.delete(guard.owner_key().clone()).await?;
    assert_eq!(loss_of(&guard).await, Some(Loss::KeyDeleted));
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_registration_notices_that_its_key_is_overwritten() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    let node = nodes.node(0);
    let registration = node.register("web", "first").await?;
    let is_registered = async |expected| {
        let is_so = async || (registration.is_registered() == expected).then_some(()).ok_or(String::new());
        eventually("the registration follows its key", SOON, is_so).await;
    };
    for lease in [0, nodes.lease(LONG).await] {
        node.put("web", "second").lease(lease).await?;
        is_registered(false).await;
        sleep(WATCHING).await;
        assert_eq!(node.delete("web").prev_kv().await?.result.prev_kvs[0].value, "second");
        is_registered(true).await;
        assert_eq!(node.get("web").await?.text()?, Some("first"));
    }
    Ok(())
}
