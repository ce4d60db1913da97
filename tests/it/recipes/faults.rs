//! Locks and elections while members shut down, reject watches, or answer late.

use std::time::Duration;

use futures::{FutureExt, StreamExt};
use quorate::Store;
use quorate_client::recipes::{KeptLease, election, lock};
use quorate_types::{CallOptions, Error, Held, LockMode, LockProgress};
use tokio::task::JoinHandle;

use super::{
    faulty::{Faulty, RETRY_AFTER},
    fixture::{LONG, Nodes, acquire_of},
};
use crate::support::{SOON, eventually};

const MOMENT: Duration = Duration::from_millis(50);

/// Long enough for a waiter to distrust its watch, and too short for its regular poll.
const FREEZE: Duration = Duration::from_millis(1200);

/// Requests a lock through a faulty store while another client holds it. Returns a task that waits for the
/// grant.
async fn wait_in_queue(nodes: &Nodes, store: &Faulty, name: &str) -> JoinHandle<Result<Held, Error>> {
    let session = nodes.lease(LONG).await;
    let request = acquire_of(name, session, LockMode::Exclusive);
    let mut waiter =
        lock::acquire(store, request, CallOptions::default()).await.expect("a place in the queue");
    let first = waiter.next().await.expect("a first progress report");
    assert!(matches!(first, LockProgress::Queued { .. }), "{first:?}");
    tokio::spawn(async move {
        loop {
            if let LockProgress::Granted(held) = waiter.next().await? {
                return Ok(held);
            }
        }
    })
}

async fn granted(waiter: JoinHandle<Result<Held, Error>>) -> Held {
    let granted = tokio::time::timeout(SOON, waiter).await.expect("no timeout").expect("no panic");
    granted.expect("a grant")
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_survives_members_that_are_shutting_down() {
    let nodes = Nodes::three().await;
    let holder = nodes.contend(0, "ends", LockMode::Exclusive).await.held();
    // Only a waiter that is not next in line has to read the queue again.
    let next = nodes.contend(2, "ends", LockMode::Exclusive).await;
    let store = Faulty::new(nodes.node(1));
    let waiter = wait_in_queue(&nodes, &store, "ends").await;
    store.set_shutting_down(true);
    nodes.release(&holder).await.expect("the lock is held");
    eventually("the waiter has hit the fault", SOON, async || match store.refused() {
        0 | 1 => Err("not yet".to_owned()),
        _ => Ok(()),
    })
    .await;
    store.set_shutting_down(false);
    nodes.release(&next.granted().await).await.expect("the lock is held");
    granted(waiter).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_next_waiter_gets_the_lock_without_a_read() {
    let nodes = Nodes::on_idle_time().await;
    let holder = nodes.contend(0, "next", LockMode::Exclusive).await.held();
    let store = Faulty::new(nodes.node(1));
    let waiter = wait_in_queue(&nodes, &store, "next").await;
    store.set_shutting_down(true);
    // A long wait is not a freeze.
    tokio::time::sleep(FREEZE).await;
    nodes.release(&holder).await.expect("the lock is held");
    granted(waiter).await;
}

/// A waiter does not run for `freeze`. Meanwhile its turn comes, and its lease is revoked. Its watch delivers this
/// many `revisions`.
async fn assert_revoked_waiter_is_refused(freeze: Duration, revisions: usize) {
    let nodes = Nodes::on_idle_time().await;
    let holder = nodes.contend(0, "frozen", LockMode::Exclusive).await.held();
    let store = Faulty::new(nodes.node(1));
    store.stall_watches_after(revisions);

    let mut locking = store.lock("frozen").ttl(LONG).into_future().boxed();
    while !store.take_calls().contains(&"watch") {
        tokio::time::timeout(MOMENT, &mut locking).await.expect_err("the lock is held");
    }

    nodes.release(&holder).await.expect("the lock is held");
    let lease = nodes.pairs("frozen").await[0].lease;
    nodes.revoke(lease).await;
    tokio::time::sleep(freeze).await;

    assert_eq!(locking.await.err(), Some(Error::LeaseNotFound(lease)));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_takes_no_grant_whose_revocation_has_arrived_too() {
    assert_revoked_waiter_is_refused(MOMENT, 2).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_frozen_waiter_takes_no_grant_whose_revocation_is_still_on_its_way() {
    assert_revoked_waiter_is_refused(FREEZE, 1).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_mirror_that_is_ahead_of_a_late_answer_does_not_reload() -> Result<(), Error> {
    let nodes = Nodes::on_idle_time().await;
    nodes.node(0).put("flags/a", "").await?;
    let store = Faulty::new(nodes.node(1));
    let mirror = store.mirror("flags/").await?;
    store.delay_reads(MOMENT * 5);

    let overtake = async {
        tokio::time::sleep(MOMENT).await;
        nodes.node(0).put("flags/b", "").await
    };
    tokio::try_join!(mirror.sync(), overtake)?;

    assert_eq!(mirror.sync().await?.len(), 2);
    assert_eq!(store.keys_read(), 1);
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_with_too_many_watches_is_retried_only_after_its_retry_delay() {
    let nodes = Nodes::on_idle_time().await;
    let holder = nodes.contend(0, "full", LockMode::Exclusive).await.held();
    let (waiter_store, observer_store) = (Faulty::new(nodes.node(1)), Faulty::new(nodes.node(2)));
    [&waiter_store, &observer_store].iter().for_each(|store| store.set_watches_full(true));
    let waiter = wait_in_queue(&nodes, &waiter_store, "full").await;
    let mut leaders = election::observe(&observer_store, &"full".into(), 0, CallOptions::default())
        .await
        .expect("observed");
    let first = leaders.next().await.expect("a change").expect("no error").leader.expect("a leader");
    assert_eq!(first.create_revision, holder.fencing_token);
    let observer = tokio::spawn(async move { leaders.next().await });

    let retries = 4;
    tokio::time::sleep(RETRY_AFTER * retries).await;
    let (waiter_attempts, observer_attempts) = (waiter_store.refused(), observer_store.refused());
    // A waiter opens two watches, so it may make twice as many attempts as the observer.
    assert!(waiter_attempts <= 2 * (retries as usize + 1), "{waiter_attempts} attempts");
    assert!((1..=retries as usize + 1).contains(&observer_attempts), "{observer_attempts} attempts");

    [&waiter_store, &observer_store].iter().for_each(|store| store.set_watches_full(false));
    nodes.release(&holder).await.expect("the lock is held");
    let held = granted(waiter).await;
    let change = tokio::time::timeout(SOON, observer).await.expect("no timeout").expect("no panic");
    let leader = change.expect("a change").expect("no error").leader.expect("a leader");
    assert_eq!(leader.create_revision, held.fencing_token);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_lease_is_renewed_in_time_despite_a_late_grant_response() {
    let nodes = Nodes::on_idle_time().await;
    let (store, ttl) = (Faulty::new(nodes.node(1)), Duration::from_secs(4));
    store.delay_grants(ttl * 3 / 4);
    let lease = KeptLease::grant(&store, ttl, CallOptions::default()).await.expect("a lease");
    lease.hold().await.expect("the lease is alive");
    tokio::time::sleep(ttl / 2).await;
    assert!(lease.is_held(), "the first renewal came after the lease had expired");
}

/// Whichever of the two calls is given up, and whenever, the other one's grant stays.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_late_clean_up_spares_the_grant_of_a_retry() {
    let nodes = Nodes::three().await;
    for (name, retry_is_granted) in [("retry", true), ("first", false)] {
        let holder = nodes.contend(0, name, LockMode::Exclusive).await.held();
        let first = nodes.contend(1, name, LockMode::Exclusive).await;
        let request = acquire_of(name, first.session, LockMode::Exclusive);
        let retry = nodes.contend_as(2, first.session, request).await.expect("the same entry");
        nodes.release(&holder).await.expect("the lock is held");
        let (granted, abandoned) = if retry_is_granted { (retry, first) } else { (first, retry) };
        let held = granted.granted().await;
        abandoned.acquiring.give_up().await;
        nodes.release(&held).await.expect("the grant is still there");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_retry_that_fails_too_leaves_the_queue() {
    let nodes = Nodes::three().await;
    nodes.contend(0, "both", LockMode::Exclusive).await.held();
    let first = nodes.contend(1, "both", LockMode::Exclusive).await;
    let request = acquire_of("both", first.session, LockMode::Exclusive);
    let retry = lock::acquire(nodes.node(2), request, CallOptions::default()).await.expect("the same entry");
    first.acquiring.give_up().await;
    assert_eq!(nodes.pairs("both/").await.len(), 2, "the retry keeps its place");
    retry.give_up().await;
    assert_eq!(nodes.pairs("both/").await.len(), 1);
}
