//! Clients pass a lock around while members are killed. For a long run, set `QUORATE_HANDOVERS=1000`.
//!
//! The clients of `quorate torture` ask again after a short wait, so they would not notice a missed wake-up. These wait.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_client::{
    Client,
    recipes::{LockGuard, LockOptions},
};
use quorate_types::{Error, Revision};
use rand::{RngExt, seq::IndexedRandom};
use tokio::task::JoinSet;

use crate::support::locks::WithOptions;
use crate::support::{SOON, cluster::Cluster, load::connect, random, setting};

const CLIENTS: usize = 6;
const TTL: Duration = Duration::from_secs(3);

/// The longest that a client may wait for the lock. This allows for a few elections, a few expired leases,
/// and a turn for every other client in the queue. A longer wait means that the waiter missed its wake-up.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Observations collected from all clients.
#[derive(Default)]
struct Seen {
    /// The revision and fencing token of each guarded write.
    grants: Mutex<Vec<(Revision, Revision)>>,
    lost: AtomicUsize,
    longest: Mutex<Duration>,
    /// The guards of the clients that are taking a turn. Some of these clients may have lost the lock.
    inside: Mutex<Vec<Arc<LockGuard<Client>>>>,
    done: AtomicBool,
}

impl Seen {
    fn waited(&self, time: Duration) {
        let mut longest = self.longest.lock().expect("no panic");
        *longest = time.max(*longest);
    }

    /// Records the start of a turn. Returns whether another client still holds the lock.
    fn enter(&self, guard: Arc<LockGuard<Client>>) -> bool {
        let mut inside = self.inside.lock().expect("no panic");
        let overlaps = inside.iter().any(|other| other.is_held());
        inside.push(guard);
        overlaps
    }

    fn leave(&self, guard: Arc<LockGuard<Client>>) -> LockGuard<Client> {
        self.inside.lock().expect("no panic").retain(|other| !Arc::ptr_eq(other, &guard));
        Arc::into_inner(guard).expect("the last reference")
    }

    fn count(&self) -> usize {
        self.grants.lock().expect("no panic").len()
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_waiter_gets_the_lock_and_tokens_grow_while_members_are_killed() {
    let wanted = setting("QUORATE_HANDOVERS", 30);
    let mut random = random();
    let mut cluster = Cluster::three().await;
    let seen = Arc::new(Seen::default());
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn(take_turns(connect(&cluster), seen.clone(), wanted));
    }
    let (began, mut kills) = (Instant::now(), 0);
    while !seen.done.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(random.random_range(500..2500))).await;
        let victim = *cluster.ids().choose(&mut random).expect("members");
        cluster.kill(victim);
        kills += 1;
        tokio::time::sleep(Duration::from_millis(random.random_range(0..1000))).await;
        cluster.launch(victim, &[]);
        cluster.wait_ready(victim).await;
        assert!(*seen.longest.lock().expect("no panic") < WAIT_MAX, "a client waited too long");
    }
    while let Some(client) = clients.join_next().await {
        client.expect("no panic");
    }
    let mut grants = seen.grants.lock().expect("no panic").clone();
    grants.sort_unstable();
    assert!(
        grants.windows(2).all(|pair| pair[0].1 < pair[1].1),
        "tokens do not increase in write order: {grants:?}"
    );
    println!(
        "{} hand-overs and {kills} kills in {:.1?}; longest wait {:.2?}; {} locks lost to elections",
        grants.len(),
        began.elapsed(),
        *seen.longest.lock().expect("no panic"),
        seen.lost.load(Ordering::Relaxed),
    );
}

async fn take_turns(client: Client, seen: Arc<Seen>, wanted: usize) {
    while !seen.done.load(Ordering::Relaxed) {
        let began = Instant::now();
        let options = LockOptions { ttl: TTL, wait: Some(WAIT_MAX), ..LockOptions::new("baton") };
        let guard = match client.lock_with(options).await {
            Ok(guard) => guard,
            // The session could not be opened, or it expired during an outage. Try again.
            Err(error) if !is_forgotten(&error) => continue,
            Err(error) => panic!("the lock was not granted within {WAIT_MAX:?}: {error}"),
        };
        seen.waited(began.elapsed());
        turn(&client, guard, &seen).await;
        if seen.count() >= wanted {
            seen.done.store(true, Ordering::Relaxed);
        }
    }
}

fn is_forgotten(error: &Error) -> bool {
    matches!(error, Error::Deadline { waiting_for, .. } if waiting_for == quorate_types::phrases::THE_LOCK)
}

/// Takes one turn with the lock: writes under its guard, and checks that no other client holds the
/// lock at the same time.
async fn turn(client: &Client, guard: LockGuard<Client>, seen: &Seen) {
    let token = guard.token();
    let guard = Arc::new(guard);
    let overlaps = seen.enter(guard.clone());
    let held = guard.is_held();
    let work = Duration::from_millis(rand::random_range(0..150));
    tokio::time::sleep(work).await;
    match client.put("turn", token.to_string()).timeout(SOON).guarded(Arc::as_ref(&guard)).await {
        Ok(answer) => {
            assert!(!overlaps || !held || !guard.is_held(), "two clients hold the lock");
            seen.grants.lock().expect("no panic").push((answer.header.revision, token));
        }
        Err(_) => drop(seen.lost.fetch_add(1, Ordering::Relaxed)),
    }
    let guard = seen.leave(guard);
    // A failed release is harmless: either the lock is already lost, or its lease will expire and free it.
    let _ = guard.release().await;
}
