//! Writes unique keys, and checks afterwards that every member still holds all acknowledged ones.
//!
//! No key is written twice. If a write's outcome is unknown, its key may or may not exist, so the check
//! ignores that key.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use quorate_client::Client;
use quorate_types::{Error, LeaseId, Level, Op, Put};
use tokio::{
    task::JoinSet,
    time::{Instant, interval_at},
};
use tokio_util::sync::CancellationToken;

use super::{SOON, cluster::Cluster, eventually};

/// Timeout for one put.
const PUT_TIMEOUT: Duration = Duration::from_secs(2);

/// The acknowledged keys. Several loads can share one set.
#[derive(Clone, Default)]
pub struct Acknowledged(Arc<Mutex<BTreeSet<String>>>);

impl Acknowledged {
    /// The number of acknowledged keys.
    pub fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Adds an acknowledged key.
    pub fn add(&self, key: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(key);
    }

    /// Waits until the number of acknowledged keys has grown by `more`.
    pub async fn grows_by(&self, more: usize, limit: Duration) {
        let before = self.count();
        eventually("writes are acknowledged", limit, async || {
            let now = self.count();
            if now >= before + more { Ok(()) } else { Err(format!("{now} acknowledged, {before} before")) }
        })
        .await;
    }

    /// Checks that every member's local state holds all acknowledged keys that begin with `prefix`,
    /// and that all members have the same state hash. All members must be running.
    pub async fn verify(&self, cluster: &Cluster, prefix: &str) {
        let keys = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let keys: BTreeSet<_> = keys.into_iter().filter(|key| key.starts_with(prefix)).collect();
        let revision = settled_revision(cluster).await;
        let mut hashes = BTreeSet::new();
        for id in cluster.ids() {
            let node = cluster.node(id).within(SOON);
            let found = node.keys(prefix).await.expect("an eventual read");
            let missing: Vec<_> = keys.difference(&found).take(5).collect();
            let lost = keys.difference(&found).count();
            assert_eq!(lost, 0, "member {id} lost {lost} of {} writes: {missing:?} …", keys.len());
            hashes.insert(node.hash(revision).await.expect("the hash of a member's state"));
        }
        assert_eq!(hashes.len(), 1, "the members differ at revision {revision}: {hashes:?}");
    }
}

/// Waits until every member has applied the newest revision, and returns that revision.
async fn settled_revision(cluster: &Cluster) -> u64 {
    let first = cluster.node(*cluster.ids().first().expect("a member"));
    let answer = eventually("a linearizable read", SOON, async || {
        first.get("ready-probe", Level::Linearizable).await.map_err(|error| error.to_string())
    })
    .await;
    let revision = answer.header.revision;
    for id in cluster.ids() {
        let node = cluster.node(id);
        eventually(&format!("member {id} has caught up"), SOON, async || {
            let session = Level::Session { min_revision: revision };
            node.get("ready-probe", session).await.map_err(|error| error.to_string())
        })
        .await;
    }
    revision
}

/// A set of writers that run in the background until [`Load::finish`] is called.
pub struct Load {
    stop: CancellationToken,
    writers: JoinSet<()>,
}

/// What a [`Load`] writes.
#[derive(Clone)]
pub struct Workload {
    /// Prefix of every key.
    pub prefix: String,
    /// Number of concurrent writers.
    pub writers: usize,
    /// Bytes per value.
    pub value_bytes: usize,
}

impl Workload {
    /// Eight writers of small values.
    pub fn small(prefix: &str) -> Workload {
        Workload { prefix: prefix.to_owned(), writers: 8, value_bytes: 64 }
    }
}

impl Load {
    /// Starts the writers.
    pub fn start(cluster: &Cluster, workload: Workload, acknowledged: Acknowledged) -> Load {
        let client = connect(cluster);
        let stop = CancellationToken::new();
        let mut writers = JoinSet::new();
        for writer in 0..workload.writers {
            let (client, workload) = (client.clone(), workload.clone());
            let (acknowledged, stop) = (acknowledged.clone(), stop.clone());
            writers.spawn(async move {
                let work = write(client, workload, writer, acknowledged);
                stop.run_until_cancelled(work).await;
            });
        }
        Load { stop, writers }
    }

    /// Stops the writers. Writes in flight are not counted as acknowledged.
    pub async fn finish(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.writers.join_next().await {
            ended.expect("a writer does not panic");
        }
    }
}

/// A client that uses the default settings and writes at a fixed rate, `QUORATE_WRITES_PER_SECOND`. All of
/// its writes must succeed.
pub struct SteadyLoad {
    acknowledged: Acknowledged,
    rate: u32,
    began: Instant,
    stop: CancellationToken,
    /// Each writer returns its errors.
    writers: JoinSet<Vec<Error>>,
}

impl SteadyLoad {
    pub fn start(cluster: &Cluster) -> SteadyLoad {
        let rate = super::setting("QUORATE_WRITES_PER_SECOND", 100) as u32;
        let (client, acknowledged) = (connect(cluster), Acknowledged::default());
        let (began, stop, mut writers) = (Instant::now(), CancellationToken::new(), JoinSet::new());
        let (count, gap) = (rate.div_ceil(30), Duration::from_secs(1) / rate);
        for writer in 0..count {
            let (client, acknowledged, stop) = (client.clone(), acknowledged.clone(), stop.clone());
            writers.spawn(async move {
                let (mut due, mut errors) = (interval_at(began + gap * writer, gap * count), Vec::new());
                for number in (0u64..).take_while(|_| !stop.is_cancelled()) {
                    due.tick().await;
                    let key = format!("steady/{writer}/{number}");
                    match client.put(key.clone(), "v").await {
                        Ok(_) => acknowledged.add(key),
                        Err(error) => errors.push(error),
                    }
                }
                errors
            });
        }
        SteadyLoad { acknowledged, rate, began, stop, writers }
    }

    /// Waits until another two seconds' worth of writes has been acknowledged.
    pub async fn wait_for_progress(&self) {
        self.acknowledged.grows_by(2 * self.rate as usize, SOON).await;
    }

    /// Stops writing. Checks that no write has failed, and that every member holds every written key.
    pub async fn verify(self, cluster: &Cluster) {
        self.stop.cancel();
        let errors = self.writers.join_all().await.concat();
        println!(
            "{} writes in {:.1?}, {} failed",
            self.acknowledged.count(),
            self.began.elapsed(),
            errors.len()
        );
        assert_eq!(errors.first(), None);
        self.acknowledged.verify(cluster, "steady/").await;
    }
}

/// Writes one key after another, until it is cancelled.
async fn write(client: Client, workload: Workload, writer: usize, acknowledged: Acknowledged) {
    let value = bytes::Bytes::from(vec![b'v'; workload.value_bytes]);
    for number in 0..=u64::MAX {
        let key = format!("{}{writer}/{number:08}", workload.prefix);
        match client.put(key.clone(), value.clone()).timeout(PUT_TIMEOUT).await {
            Ok(_) => acknowledged.add(key),
            // The write was refused, or its outcome is unknown. The key is never written again, and
            // the delay avoids a retry storm.
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Puts `count` keys with empty values below `prefix`, attached to `lease` unless that is 0.
pub async fn put_many(client: &Client, prefix: &str, count: usize, lease: LeaseId) {
    let put = |number| Op::Put(Put { key: format!("{prefix}{number}").into(), lease, ..Put::default() });
    for first in (0..count).step_by(128) {
        let numbers = first..count.min(first + 128);
        numbers.fold(client.txn(), |txn, number| txn.then(put(number))).await.expect("a transaction");
    }
}

/// Connects the client library to all members.
pub fn connect(cluster: &Cluster) -> Client {
    Client::connect(cluster.endpoints()).expect("well-formed endpoints")
}
