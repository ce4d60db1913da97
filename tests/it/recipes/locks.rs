//! Tests the lock queue: holders, waiters and ordering.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use quorate_client::api::LeaseApi;
use quorate_client::recipes::lock;
use quorate_types::{CallOptions, Error, LockKey, LockMode, LockProgress};

use super::{
    faulty::Faulty,
    fixture::{LONG, Nodes, acquire_of},
};
use crate::support::{SOON, eventually};

/// Number of clients in the queue ordering tests.
const WAITERS: usize = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_lock_is_granted_in_order_of_arrival_with_increasing_tokens() {
    let nodes = Arc::new(Nodes::three().await);
    let (inside, order) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
    let mut tasks = tokio::task::JoinSet::new();
    let first = nodes.contend(0, "fifo", LockMode::Exclusive).await;
    for rank in 1..WAITERS {
        let contender = nodes.contend(rank, "fifo", LockMode::Exclusive).await;
        assert_eq!(contender.position(), rank as u64);
        let (nodes, inside, order) = (nodes.clone(), inside.clone(), order.clone());
        tasks.spawn(async move {
            let held = contender.granted().await;
            assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two clients hold the lock");
            order.lock().expect("no panic").push((rank, held.fencing_token));
            tokio::task::yield_now().await;
            inside.fetch_sub(1, Ordering::SeqCst);
            nodes.release(&held).await.expect("the lock is held");
        });
    }
    let state = lock::inspect(nodes.node(0), &"fifo".into(), CallOptions::default()).await.expect("a state");
    assert_eq!(state.entries.len(), WAITERS);
    assert_eq!(state.entries.iter().filter(|entry| entry.holds).count(), 1);
    assert_eq!(state.entries[0].kv.create_revision, first.held().fencing_token);

    nodes.release(&first.held()).await.expect("the lock is held");
    while let Some(done) = tasks.join_next().await {
        done.expect("no panic");
    }
    let order = order.lock().expect("no panic").clone();
    assert_eq!(order.iter().map(|(rank, _)| *rank).collect::<Vec<_>>(), (1..WAITERS).collect::<Vec<_>>());
    assert!(order.windows(2).all(|pair| pair[0].1 < pair[1].1), "{order:?}");
    assert!(order[0].1 > first.held().fencing_token);
}

#[tokio::test]
async fn shared_holders_coexist_but_do_not_overtake_an_exclusive_waiter() {
    let nodes = Nodes::three().await;
    let first = nodes.contend(0, "rw", LockMode::Shared).await;
    let second = nodes.contend(1, "rw", LockMode::Shared).await;
    let (one, two) = (first.held(), second.held());
    let mut writer = nodes.contend(2, "rw", LockMode::Exclusive).await;
    assert_eq!(writer.position(), 2);
    let mut late = nodes.contend(0, "rw", LockMode::Shared).await;
    assert_eq!(late.position(), 3);

    nodes.release(&two).await.expect("the lock is held");
    assert!(writer.is_still_waiting().await && late.is_still_waiting().await);
    nodes.release(&one).await.expect("the lock is held");
    let writing = writer.granted().await;
    assert!(late.is_still_waiting().await);
    nodes.release(&writing).await.expect("the lock is held");
    late.granted().await;
}

#[tokio::test]
async fn a_semaphore_grants_its_permits_in_order() {
    let nodes = Nodes::three().await;
    let mode = LockMode::Permits(2);
    let (first, second) = (nodes.contend(0, "p", mode).await, nodes.contend(1, "p", mode).await);
    let (one, two) = (first.held(), second.held());
    let (third, mut fourth) = (nodes.contend(2, "p", mode).await, nodes.contend(0, "p", mode).await);
    let mut exclusive = nodes.contend(1, "p", LockMode::Exclusive).await;
    assert_eq!((third.position(), fourth.position(), exclusive.position()), (2, 3, 4));

    nodes.release(&two).await.expect("the lock is held");
    let three = third.granted().await;
    assert!(fourth.is_still_waiting().await);
    nodes.release(&one).await.expect("the lock is held");
    let four = fourth.granted().await;
    assert!(exclusive.is_still_waiting().await);
    nodes.release(&three).await.expect("the lock is held");
    nodes.release(&four).await.expect("the lock is held");
    exclusive.granted().await;
}

#[tokio::test]
async fn changes_behind_a_waiter_do_not_affect_its_turn() {
    let nodes = Nodes::three().await;
    let mode = LockMode::Permits(2);
    let (one, two) = (nodes.contend(0, "n", mode).await.held(), nodes.contend(1, "n", mode).await.held());
    let (mut third, mut fourth) = (nodes.contend(2, "n", mode).await, nodes.contend(0, "n", mode).await);
    let (fifth, other_key) = (nodes.contend(1, "n", mode).await, "n/0data");
    nodes.node(0).put(other_key, "").await.expect("a write");
    fifth.acquiring.give_up().await;
    nodes.node(0).delete(other_key).await.expect("a write");
    assert!(third.is_still_waiting().await && fourth.is_still_waiting().await);

    nodes.release(&two).await.expect("the lock is held");
    let three = third.granted().await;
    assert!(fourth.is_still_waiting().await);
    nodes.release(&three).await.expect("the lock is held");
    fourth.granted().await;
    nodes.release(&one).await.expect("the lock is held");
}

#[tokio::test]
async fn a_waiter_is_refused_as_soon_as_its_session_ends() {
    let nodes = Nodes::on_idle_time().await;
    let holder = nodes.contend(0, "ended", LockMode::Exclusive).await;
    let waiter = nodes.contend(1, "ended", LockMode::Exclusive).await;
    let next = nodes.contend(2, "ended", LockMode::Exclusive).await;
    let (session, began) = (waiter.session, tokio::time::Instant::now());
    let refused = tokio::spawn(waiter.refused());
    nodes.revoke(session).await;
    assert_eq!(refused.await.expect("no panic"), Error::LeaseNotFound(session));
    assert!(began.elapsed().as_secs() < 3, "refused after {:?}", began.elapsed());

    // The next waiter does not wait for the revoked session.
    nodes.release(&holder.held()).await.expect("the lock is held");
    next.granted().await;
}

#[tokio::test]
async fn a_lock_is_handed_over_when_the_holders_session_ends_and_a_late_release_is_refused() {
    let nodes = Nodes::three().await;
    let holder = nodes.contend(0, "late", LockMode::Exclusive).await;
    let next = nodes.contend(1, "late", LockMode::Exclusive).await;
    nodes.revoke(holder.session).await;
    let held = next.granted().await;
    let late = nodes.release(&holder.held()).await.expect_err("the lock is lost");
    let (owner_key, token) = (holder.held().owner_key, holder.held().fencing_token);
    assert_eq!(late, Error::LockLost { owner_key, token, current_token: held.fencing_token });
    nodes.release(&held).await.expect("the lock is still held");
}

#[tokio::test]
async fn a_session_that_is_not_kept_alive_loses_the_lock() {
    let nodes = Nodes::on_idle_time().await;
    let session = nodes.lease(std::time::Duration::from_secs(1)).await;
    let request = acquire_of("short", session, LockMode::Exclusive);
    nodes.contend_as(0, session, request).await.expect("a place in the queue").held();
    nodes.contend(1, "short", LockMode::Exclusive).await.granted().await;
}

#[tokio::test]
async fn a_dropped_waiter_leaves_the_queue() {
    let nodes = Nodes::three().await;
    let holder = nodes.contend(0, "drop", LockMode::Exclusive).await;
    let waiter = nodes.contend(1, "drop", LockMode::Exclusive).await;
    let next = nodes.contend(2, "drop", LockMode::Exclusive).await;
    drop(waiter.acquiring);
    eventually("the waiter has left the queue", SOON, async || match nodes.pairs("drop/").await.len() {
        2 => Ok(()),
        entries => Err(format!("{entries} entries")),
    })
    .await;
    nodes.release(&holder.held()).await.expect("the lock is held");
    let held = next.granted().await;

    // `granted` has dropped the waiter. Dropping it after the grant must not release the lock.
    assert_eq!(nodes.pairs("drop/").await.len(), 1);
    nodes.release(&held).await.expect("the lock is held");
}

#[tokio::test]
async fn a_session_that_repeats_its_request_keeps_its_queue_position() {
    let nodes = Nodes::three().await;
    let session = nodes.lease(LONG).await;
    let request = acquire_of("again", session, LockMode::Exclusive);
    let first = nodes.contend_as(0, session, request.clone()).await.expect("a place in the queue").held();
    let waiter = nodes.contend(1, "again", LockMode::Exclusive).await;
    let again = quorate_types::Acquire { value: "new".into(), ..request };
    let again = nodes.contend_as(1, session, again).await.expect("the same place").held();
    assert_eq!((&again.owner_key, again.fencing_token), (&first.owner_key, first.fencing_token));
    assert_eq!(nodes.pairs("again/").await.len(), 2);
    let own = nodes.pairs("again/").await.into_iter().find(|kv| kv.key == first.owner_key).expect("a key");
    assert_eq!((&own.value[..], own.lease), (&b"new"[..], session));

    // A waiting session repeats its request on another member, and keeps its position.
    let waiting = acquire_of("again", waiter.session, LockMode::Exclusive);
    let other = nodes.contend_as(2, waiter.session, waiting).await.expect("the same place");
    assert_eq!(other.position(), 1);
    nodes.release(&first).await.expect("the lock is held");
    assert_eq!(other.granted().await.fencing_token, waiter.granted().await.fencing_token);
}

#[tokio::test]
async fn try_acquire_takes_a_free_lock_and_never_queues() {
    let nodes = Nodes::three().await;
    let options = CallOptions::default;
    let sessions = (nodes.lease(LONG).await, nodes.lease(LONG).await);
    let request = |session| acquire_of("try", session, LockMode::Exclusive);
    let (_, held) =
        lock::try_acquire(nodes.node(0), request(sessions.0), options()).await.expect("an answer");
    let held = held.expect("the lock is free");
    let (header, none) =
        lock::try_acquire(nodes.node(1), request(sessions.1), options()).await.expect("an answer");
    assert_eq!((none, nodes.pairs("try/").await.len()), (None, 1));
    assert!(header.revision >= held.fencing_token);
    let (_, again) =
        lock::try_acquire(nodes.node(1), request(sessions.0), options()).await.expect("an answer");
    assert_eq!(again.expect("the session holds the lock").fencing_token, held.fencing_token);
}

#[tokio::test]
async fn exactly_one_of_several_concurrent_try_acquire_calls_gets_the_lock() {
    let nodes = Nodes::three().await;
    for round in 0..10 {
        let name = format!("race-{round}");
        let sessions = futures::future::join_all((0..4).map(|_| nodes.lease(LONG))).await;
        let tries = sessions.iter().enumerate().map(|(at, session)| {
            let request = acquire_of(&name, *session, LockMode::Exclusive);
            lock::try_acquire(nodes.node(at), request, CallOptions::default())
        });
        let answers = futures::future::try_join_all(tries).await.expect("answers");
        assert_eq!(answers.iter().filter(|(_, held)| held.is_some()).count(), 1);
        assert_eq!(nodes.pairs(&format!("{name}/")).await.len(), 1);
    }
}

#[tokio::test]
async fn unrelated_keys_under_the_lock_prefix_are_ignored() {
    let nodes = Nodes::three().await;
    for key in
        ["near/0", "near/0000000000000001", "near/0000000000000002x/0000000000000001x", "near/fz", "near"]
    {
        nodes.node(0).put(key, "v").await.expect("written");
    }
    let holder = nodes.contend(0, "near", LockMode::Exclusive).await;
    let waiter = nodes.contend(1, "near", LockMode::Exclusive).await;
    assert_eq!(waiter.position(), 1);
    let state = lock::inspect(nodes.node(2), &"near".into(), CallOptions::default()).await.expect("a state");
    assert_eq!(state.entries.len(), 2);
    nodes.release(&holder.held()).await.expect("the lock is held");
    waiter.granted().await;
}

#[tokio::test]
async fn a_lock_name_may_contain_any_bytes() {
    let nodes = Nodes::three().await;
    for name in [&b"\x00"[..], b"/", b"\xff\xff", b"a/b/", "schloß".as_bytes()] {
        let session = nodes.lease(LONG).await;
        let mut request = acquire_of("", session, LockMode::Exclusive);
        request.name = bytes::Bytes::copy_from_slice(name);
        let contender = nodes.contend_as(0, session, request).await.expect("a place in the queue");
        nodes.release(&contender.held()).await.expect("the lock is held");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_queue_that_spans_several_pages_is_read_completely() {
    let nodes = Nodes::three().await;
    let session = nodes.lease(LONG).await;
    // Unrelated keys with large values fill the first page, so reading the queue requires more than one page.
    for at in 0..5_u8 {
        let value = vec![at; 1 << 20];
        nodes.node(0).put(format!("long/{at}"), value).await.expect("written");
    }
    let request = acquire_of("long", session, LockMode::Exclusive);
    let holder = nodes.contend_as(0, session, request).await.expect("a place in the queue").held();
    let state = lock::inspect(nodes.node(1), &"long".into(), CallOptions::default()).await.expect("a state");
    let tokens: Vec<_> = state.entries.iter().map(|entry| entry.kv.create_revision).collect();
    assert_eq!(tokens, [holder.fencing_token]);
}

/// The cost of a hand-over must not depend on the queue length.
#[tokio::test]
async fn a_waiter_in_a_long_queue_reads_only_the_end_of_it() {
    const QUEUE: u64 = 300;
    let nodes = Nodes::three().await;
    let store = Faulty::new(nodes.node(0));
    for mode in [LockMode::Exclusive, LockMode::Shared, LockMode::Permits(2)] {
        let name = format!("long {mode}");
        let ahead = if mode == LockMode::Shared { LockMode::Exclusive } else { mode };
        // The sessions need not exist: only the keys make up the queue.
        let key = |session| LockKey { name: name.clone().into(), session, mode: ahead }.encode();
        let puts = (1..=QUEUE).map(|session| nodes.node(0).put(key(session), "").into_future());
        futures::future::try_join_all(puts).await.expect("written");
        let session = nodes.lease(LONG).await;
        let before = store.keys_read();
        let request = acquire_of(&name, session, mode);
        let mut waiter = lock::acquire(&store, request, CallOptions::default()).await.expect("a waiter");
        let progress = waiter.next().await.expect("a position");
        assert!(matches!(progress, LockProgress::Queued { position: QUEUE, .. }), "{progress:?}");
        let read = store.keys_read() - before;
        assert!(read < 100, "{mode}: the waiter read {read} keys");
    }
}

#[tokio::test]
async fn waiters_get_an_error_when_their_member_stops() {
    let nodes = Nodes::three().await;
    let _holder = nodes.contend(0, "stop", LockMode::Exclusive).await;
    let waiter = nodes.contend(1, "stop", LockMode::Exclusive).await;
    let refused = tokio::spawn(waiter.refused());
    nodes.node(1).shutdown().await.expect("a shutdown");
    let error = refused.await.expect("no panic");
    assert!(matches!(error, Error::ShuttingDown | Error::Stopped(_)), "{error:?}");
}

#[tokio::test]
async fn a_waiter_whose_queue_entry_was_deleted_gets_an_error() {
    let nodes = Nodes::three().await;
    let _holder = nodes.contend(0, "hand", LockMode::Exclusive).await;
    let waiter = nodes.contend(1, "hand", LockMode::Exclusive).await;
    let LockProgress::Queued { owner_key, .. } = waiter.first.clone() else {
        panic!("expected to be queued")
    };
    nodes.node(0).delete(owner_key).await.expect("deleted");
    assert!(matches!(waiter.refused().await, Error::LockLost { .. }));
}

#[tokio::test]
async fn revoking_a_lease_releases_all_its_locks() {
    let nodes = Nodes::three().await;
    let session = nodes.lease(LONG).await;
    for name in ["m1", "m2", "m3"] {
        nodes
            .contend_as(0, session, acquire_of(name, session, LockMode::Exclusive))
            .await
            .expect("the lock is free")
            .held();
    }
    let waiters =
        futures::future::join_all(["m1", "m2", "m3"].map(|name| nodes.contend(1, name, LockMode::Exclusive)));
    let waiters = waiters.await;
    let ended = nodes.node(2).revoke(session, CallOptions::default()).await.expect("the lease exists");
    assert_eq!(ended.result.deleted, 3);
    for waiter in waiters {
        waiter.granted().await;
    }
}
