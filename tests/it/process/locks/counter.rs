//! Clients increment a counter under a lock: read, add one, write back. Meanwhile, leaders are killed, and
//! lock holders are occasionally suspended until their lease has expired. With guarded writes the counter
//! stays exact. Without guards, increments are lost, because a suspended holder does not know that it has
//! lost the lock.
//!
//! For a long run, set `QUORATE_COUNTER_CLIENTS=16 QUORATE_COUNTER_INCREMENTS=2000`.

use std::time::{Duration, Instant};

use quorate_client::{
    Client, ClientBuilder,
    recipes::{LockGuard, LockOptions, Recipes},
};
use quorate_types::Error;
use tokio::task::JoinSet;

use crate::support::{SOON, cluster::Cluster, setting, stalled_leases::StalledLeases};

const TTL: Duration = Duration::from_secs(2);

/// Time between leader kills. The first kill comes after half this interval, before the leases of all
/// suspended holders have expired.
const KILL_EVERY: Duration = Duration::from_secs(8);

/// Statistics for one run.
struct Outcome {
    acknowledged: u64,
    counted: u64,
    refused: u64,
    suspended: u64,
    kills: u64,
    took: Duration,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_counter_is_exact_and_an_unguarded_one_loses_increments() {
    let mut cluster = Cluster::three().await;
    let guarded = run(&mut cluster, "guarded", true).await;
    println!(
        "with guards:    {} increments acknowledged, {} counted, {} refused as LOCK_LOST and retried \
         ({} holders suspended, {} leaders killed, {:.0?})",
        guarded.acknowledged,
        guarded.counted,
        guarded.refused,
        guarded.suspended,
        guarded.kills,
        guarded.took
    );
    let bare = run(&mut cluster, "bare", false).await;
    println!(
        "without guards: {} increments acknowledged, {} counted: {} lost \
         ({} holders suspended, {} leaders killed, {:.0?})",
        bare.acknowledged,
        bare.counted,
        bare.acknowledged - bare.counted,
        bare.suspended,
        bare.kills,
        bare.took
    );
    assert_eq!(guarded.counted, guarded.acknowledged);
    assert!(guarded.kills > 0 && bare.kills > 0, "a run ended before a leader was killed");
    assert!(guarded.refused > 0, "no holder wrote after losing its lock, so the test proves nothing");
    assert!(
        bare.counted < bare.acknowledged,
        "no increment was lost without guards, so the test proves nothing"
    );
}

/// Runs all clients until each has incremented `key` the configured number of times.
async fn run(cluster: &mut Cluster, key: &'static str, with_guard: bool) -> Outcome {
    let (clients, increments) =
        (setting("QUORATE_COUNTER_CLIENTS", 4), setting("QUORATE_COUNTER_INCREMENTS", 15));
    let began = Instant::now();
    let mut counting = JoinSet::new();
    for number in 0..clients {
        let endpoints = ClientBuilder::new(cluster.endpoints()).timeout(Duration::from_secs(30));
        let client = endpoints.build().expect("a client");
        let counter = Counter { store: StalledLeases::new(&client), client, key, with_guard };
        counting.spawn(counter.count(number, increments));
    }
    let (mut acknowledged, mut refused, mut suspended, mut kills) = (0, 0, 0, 0);
    let mut next_kill = tokio::time::Instant::now() + KILL_EVERY / 2;
    loop {
        tokio::select! {
            counted = counting.join_next() => match counted {
                Some(counted) => {
                    let counted = counted.expect("no panic");
                    acknowledged += counted.acknowledged;
                    refused += counted.refused;
                    suspended += counted.suspended;
                }
                None => break,
            },
            () = tokio::time::sleep_until(next_kill) => {
                let leader = cluster.leader().await;
                cluster.kill(leader);
                kills += 1;
                cluster.launch(leader, &[]);
                cluster.wait_ready(leader).await;
                next_kill = tokio::time::Instant::now() + KILL_EVERY;
            }
        }
    }
    let client = Client::connect(cluster.endpoints()).expect("a client");
    let counted = read(&client, key).await;
    Outcome { acknowledged, counted, refused, suspended, kills, took: began.elapsed() }
}

async fn read(client: &Client, key: &'static str) -> u64 {
    let answer = client.get(key).timeout(Duration::from_secs(30)).await.expect("a read");
    answer.value().map_or(0, |value| String::from_utf8_lossy(value).parse().expect("a number"))
}

/// Statistics for one client.
#[derive(Default)]
struct Counted {
    acknowledged: u64,
    refused: u64,
    suspended: u64,
}

struct Counter {
    client: Client,
    /// A wrapper around `client` whose keep-alives can be stalled.
    store: StalledLeases<Client>,
    key: &'static str,
    with_guard: bool,
}

impl Counter {
    async fn count(self, number: u64, increments: u64) -> Counted {
        let mut counted = Counted::default();
        // Each client is suspended once, at a different increment. In a long run, this repeats
        // every 500 increments.
        let suspends_at = |turn: u64| turn % 500 == (3 + number) % increments.clamp(1, 500);
        let mut suspended_at = None;
        while counted.acknowledged < increments {
            let turn = counted.acknowledged;
            let suspends = suspends_at(turn) && suspended_at != Some(turn);
            if suspends {
                suspended_at = Some(turn);
                counted.suspended += 1;
            }
            match self.increment(suspends).await {
                Ok(()) => counted.acknowledged += 1,
                Err(Error::LockLost { .. }) => counted.refused += 1,
                // The lock was not acquired, or its lease expired during an election. Nothing was
                // written.
                Err(error) => assert!(!error.maybe_committed(), "the outcome must be known: {error}"),
            }
        }
        counted
    }

    async fn increment(&self, suspends: bool) -> Result<(), Error> {
        let options = LockOptions { ttl: TTL, ..LockOptions::new(format!("lock-{}", self.key)) };
        let guard = self.store.lock_with(options).await?;
        let written = self.add_one(&guard, suspends).await;
        let _ = guard.release().await;
        written
    }

    /// Reads the counter and writes it back incremented. With `suspends`, simulates a process that is
    /// suspended between the two steps. Checking the lock before the write would not help, because the
    /// process could be suspended right after the check.
    async fn add_one(&self, guard: &LockGuard<StalledLeases<Client>>, suspends: bool) -> Result<(), Error> {
        let value = read(&self.client, self.key).await + 1;
        if suspends {
            self.store.set_stalled(true);
            self.wait_until_overtaken(guard, value - 1).await;
            self.store.set_stalled(false);
        }
        let put = self.client.put(self.key, value.to_string());
        let put = if self.with_guard { put.guarded(guard) } else { put };
        put.await.map(drop)
    }

    /// Waits until the lock has expired, and another client has changed the counter from `old` or none wants to.
    async fn wait_until_overtaken(&self, guard: &LockGuard<StalledLeases<Client>>, old: u64) {
        let began = Instant::now();
        loop {
            let queue = self.client.range(quorate::KeyRange::prefix(format!("lock-{}/", self.key))).await;
            let queue = queue.expect("a read").result.kvs;
            let has_expired = queue.iter().all(|entry| entry.key != guard.owner_key());
            if has_expired && (queue.is_empty() || read(&self.client, self.key).await != old) {
                return;
            }
            assert!(has_expired || began.elapsed() < SOON, "the lock does not expire");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
