//! Tests a lock holder's deadline, loss notification and guard.

use std::time::Duration;

use quorate_client::api::{KvApi, LeaseApi};
use quorate_client::recipes::{LockOptions, Recipes};
use quorate_types::{CallOptions, Error, Grant, LockMode, LockProgress, Put};

use super::{faulty::Faulty, fixture::Nodes};
use crate::support::locks::WithOptions;
use crate::support::{NEVER, SOON, eventually};
use quorate_client::recipes::acquire::{Policy, acquire};

fn options(name: &str, ttl_ms: u64) -> LockOptions {
    LockOptions { ttl: Duration::from_millis(ttl_ms), ..LockOptions::new(name.to_owned()) }
}

fn lasting(name: &str) -> LockOptions {
    LockOptions { ttl: NEVER, ..LockOptions::new(name.to_owned()) }
}

async fn wait_for_empty_queue(nodes: &Nodes, prefix: &str) {
    eventually("the queue is empty", SOON, async || match nodes.pairs(prefix).await.len() {
        0 => Ok(()),
        entries => Err(format!("{entries} entries")),
    })
    .await;
}

#[tokio::test]
async fn a_lock_is_held_until_its_guard_is_released_or_dropped() {
    let nodes = Nodes::on_idle_time().await;
    let guard = nodes.node(0).lock_with(options("kept", 2000)).await.expect("the lock");
    tokio::time::sleep(Duration::from_millis(5000)).await;
    assert!(guard.is_held() && !guard.lost().is_cancelled());
    nodes.node(1).put("data", "mine").guarded(&guard).await.expect("the lock is held");
    assert!(nodes.node(2).try_lock(options("kept", 2000)).await.expect("an answer").is_none());
    let lost = guard.lost();
    guard.release().await.expect("the lock is held");
    assert!(lost.is_cancelled());
    wait_for_empty_queue(&nodes, "kept/").await;

    drop(nodes.node(2).lock_with(lasting("kept")).await.expect("the lock"));
    wait_for_empty_queue(&nodes, "kept/").await;
    let leases = nodes.node(0).leases(0, 0, CallOptions::default()).await.expect("a list").leases;
    assert!(leases.iter().all(|lease| lease.session), "{leases:?}");
}

#[tokio::test]
async fn a_holder_without_keep_alives_reports_the_loss_before_its_lease_expires() {
    let nodes = Nodes::on_idle_time().await;
    let store = Faulty::new(nodes.node(0));
    // The holder is notified when 5% of the TTL remains, which leaves 200 ms for the checks below.
    let guard = store.lock_with(options("stalled", 4000)).await.expect("the lock");
    store.set_leases_stalled(true);
    let began = tokio::time::Instant::now();
    tokio::time::timeout(SOON, guard.lost().cancelled()).await.expect("the holder is notified");
    assert!(!guard.is_held() && guard.remaining().is_zero());
    assert!(began.elapsed() < Duration::from_secs(4), "notified after {:?}", began.elapsed());
    assert_eq!(nodes.pairs("stalled/").await.len(), 1, "the lock must still be reserved");

    // Once the lease expires, another client gets the lock, and the former holder's guarded write is refused.
    let next = nodes.node(1).lock_with(lasting("stalled")).await.expect("the lock");
    let token = guard.token();
    let refused = nodes.node(2).put("data", "late").guarded(&guard).await;
    let owner_key = guard.owner_key().clone();
    assert_eq!(refused.map(drop), Err(Error::LockLost { owner_key, token, current_token: next.token() }));
    assert!(next.token() > token);
    store.set_leases_stalled(false);
    assert!(!guard.is_held(), "a lock that was reported lost must stay lost");
    let released = guard.release().await;
    assert!(matches!(released, Err(Error::LockLost { .. })), "{released:?}");
    assert!(next.is_held());
}

#[tokio::test]
async fn a_holder_is_notified_when_its_lease_is_revoked() {
    let nodes = Nodes::on_idle_time().await;
    let guard = nodes.node(0).lock_with(options("ended", 1500)).await.expect("the lock");
    nodes.revoke(guard.lease()).await;
    tokio::time::timeout(Duration::from_secs(1), guard.lost().cancelled()).await.expect("no timeout");
    assert!(!guard.is_held());
}

#[tokio::test]
async fn a_lock_request_that_times_out_leaves_the_queue() {
    let nodes = Nodes::on_idle_time().await;
    let held = nodes.node(0).lock_with(lasting("wait")).await.expect("the lock");
    let short = LockOptions { wait: Some(Duration::from_millis(300)), ..lasting("wait") };
    let refused = nodes.node(1).lock_with(short).await.expect_err("too late");
    assert!(matches!(refused, Error::Deadline { maybe_committed: false, .. }), "{refused:?}");
    assert_eq!(nodes.pairs("wait/").await.len(), 1);
    assert!(held.is_held());
}

#[tokio::test]
async fn a_waiter_reports_the_position_and_the_grant() {
    let nodes = Nodes::three().await;
    let first = nodes.node(0).lock_with(lasting("way")).await.expect("the lock");
    let (sender, mut progress) = tokio::sync::mpsc::channel(8);
    let node = nodes.node(1).clone();
    let waiting = tokio::spawn(async move {
        let report = |progress: Result<&LockProgress, &quorate::Error>| {
            let _ = progress.map(|progress| sender.try_send(progress.clone()));
        };
        acquire(&node, lasting("way"), Policy::default(), std::future::pending(), report).await
    });
    assert!(matches!(progress.recv().await, Some(LockProgress::Queued { position: 1, .. })));
    first.release().await.expect("the lock is held");
    let second = waiting.await.expect("no panic").expect("the lock");
    assert!(matches!(progress.recv().await, Some(LockProgress::Granted(held)) if held == *second.held()));
    let shared = LockOptions { mode: LockMode::Shared, ..lasting("way") };
    assert!(nodes.node(2).try_lock(shared).await.expect("an answer").is_none());
}

#[tokio::test]
async fn every_kind_of_write_is_guarded() {
    let nodes = Nodes::three().await;
    let guard = nodes.node(0).lock_with(lasting("all")).await.expect("the lock");
    let node = nodes.node(0);
    let guarded = || CallOptions { guards: vec![guard.guard()], ..CallOptions::default() };
    let other = nodes.lease(NEVER).await;
    nodes.revoke(guard.lease()).await;
    let delete = quorate_types::Delete { keys: quorate_types::KeyRange::all(), prev_kv: false };
    let grant = Grant { id: 0, ttl: Duration::from_secs(1), session: false };
    let txn = quorate_types::Txn::default();
    for (what, result) in [
        ("put", node.put_with(Put { key: "data".into(), ..Put::default() }, guarded()).await.map(drop)),
        ("delete", node.delete_with(delete, guarded()).await.map(drop)),
        ("txn", node.txn_with(txn, guarded()).await.map(drop)),
        ("compact", node.compact(1, guarded()).await.map(drop)),
        ("grant", node.grant(grant, guarded()).await.map(drop)),
        ("revoke", node.revoke(other, guarded()).await.map(drop)),
    ] {
        assert!(matches!(result, Err(Error::LockLost { current_token: 0, .. })), "{what}: {result:?}");
    }
}
