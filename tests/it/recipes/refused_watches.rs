//! Waiters and observers on a member that has no room for their watches.

use std::time::Duration;

use futures::StreamExt;
use quorate_client::recipes::{
    election,
    lock::{self, Waiter},
};
use quorate_types::{CallOptions, Error, Held, LockMode, LockProgress};
use tokio::time::timeout;

use super::{
    faulty::Faulty,
    fixture::{LONG, Nodes, acquire_of},
};

/// Long enough for one poll of a waiter without watches.
const ONE_POLL: Duration = Duration::from_millis(1300);

/// Less than the time until a waiter with an entry ahead reads the queue again of its own accord.
const BEFORE_A_READ: Duration = Duration::from_secs(8);

fn without_watches(nodes: &Nodes) -> Faulty {
    let store = Faulty::new(nodes.node(1));
    store.set_watches_full(true);
    store
}

/// Joins the queue, and returns the waiter with its lease.
async fn join(nodes: &Nodes, store: &Faulty, mode: LockMode) -> (Waiter<Faulty>, u64) {
    let session = nodes.lease(LONG).await;
    let request = acquire_of("full", session, mode);
    let mut waiter = lock::acquire(store, request, CallOptions::default()).await.expect("an entry");
    assert!(matches!(waiter.next().await, Ok(LockProgress::Queued { .. })));
    (waiter, session)
}

async fn outcome(waiter: &mut Waiter<Faulty>) -> Result<Held, Error> {
    loop {
        let progress = timeout(BEFORE_A_READ, waiter.next()).await.expect("a poll wakes the waiter")?;
        if let LockProgress::Granted(held) = progress {
            return Ok(held);
        }
    }
}

async fn assert_waiter_polls_for_its_turn(mode: LockMode, holders: usize) {
    let nodes = Nodes::on_idle_time().await;
    let mut held = Vec::new();
    for _ in 0..holders {
        held.push(nodes.contend(0, "full", mode).await.held());
    }
    let store = without_watches(&nodes);
    let (mut waiter, _) = join(&nodes, &store, mode).await;
    let mut later = nodes.contend(2, "full", mode).await;

    // A poll downloads no keys, and starts no watch.
    let keys_read = store.keys_read();
    timeout(ONE_POLL, waiter.next()).await.expect_err("the lock is held");
    assert_eq!((store.keys_read(), store.refused()), (keys_read, 1));

    nodes.release(&held[0]).await.expect("the lock is held");
    outcome(&mut waiter).await.expect("a grant");
    assert!(later.is_still_waiting().await);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_exclusive_waiter_polls_and_keeps_its_place() {
    assert_waiter_polls_for_its_turn(LockMode::Exclusive, 1).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_for_a_permit_polls_and_keeps_its_place() {
    assert_waiter_polls_for_its_turn(LockMode::Permits(2), 2).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_that_polls_notices_the_loss_of_its_entry() {
    let nodes = Nodes::on_idle_time().await;
    nodes.contend(0, "full", LockMode::Exclusive).await.held();
    let store = without_watches(&nodes);
    let (mut waiter, session) = join(&nodes, &store, LockMode::Exclusive).await;

    nodes.revoke(session).await;
    assert_eq!(outcome(&mut waiter).await.err(), Some(Error::LeaseNotFound(session)));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_observes_for_a_client_reports_the_refusal() {
    let nodes = Nodes::three().await;
    let store = without_watches(&nodes);
    let seen = nodes.node(1).put("other", "").await.expect("written").header.revision;

    let name = "full".into();
    let observed = election::observe_for_client(&store, &name, seen, CallOptions::default()).await;
    let next = timeout(BEFORE_A_READ, observed.expect("observed").next()).await.expect("in time");
    assert!(matches!(next, Some(Err(Error::Overloaded { .. }))), "{next:?}");
}
