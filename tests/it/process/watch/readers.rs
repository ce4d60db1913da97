//! The readers and writers of the watch tests, and the comparison of received events with the
//! history.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures::StreamExt;
use quorate_client::{
    Client,
    api::{KvApi, WatchApi, WatchStream},
};
use quorate_types::{CallOptions, Error, KeyRange, NodeId, Op, Put, Revision, Txn, Watch, WatchUpdate};
use tokio::task::JoinSet;

use crate::support::{SOON, cluster::Cluster, load::connect, setting};

/// Number of concurrent writers.
const WRITERS: u64 = 64;

/// Every tenth write by each writer is a multi-key transaction.
const TXN_EVERY: u64 = 10;

/// The suffix of the sentinel key that tells a reader to stop. One is written under each reader's prefix, and
/// one under the common prefix.
const END: &str = "~end";

/// Size of a run. `puts` is the number of writes per second, and `kill_every` is in seconds.
#[derive(Clone, Copy)]
pub struct Scale {
    pub readers: usize,
    pub puts: u64,
    pub seconds: u64,
    pub kill_every: u64,
}

/// Each revision with the keys that it changed, in order.
type Events = Vec<(Revision, Vec<String>)>;

/// Microseconds from sending a write to receiving its response or event.
type Latencies = Vec<u64>;

/// The results of the writers.
#[derive(Default)]
pub struct Written {
    /// Acknowledged keys, with their revisions.
    keys: BTreeMap<String, Revision>,
    latencies: Latencies,
    failed: u64,
    took: Duration,
}

/// Running readers, and one stream that is not read until the end of the run.
pub struct Readers {
    scale: Scale,
    tasks: JoinSet<(usize, Events, Latencies)>,
    idle: WatchStream,
    /// The member that sent the last event.
    member: Arc<AtomicU64>,
}

impl Scale {
    pub fn from_environment() -> Scale {
        Scale {
            readers: setting("QUORATE_WATCH_READERS", 100),
            puts: setting("QUORATE_WATCH_PUTS", 300),
            seconds: setting("QUORATE_WATCH_SECONDS", 8),
            kill_every: setting("QUORATE_WATCH_KILL_EVERY", 3),
        }
    }

    /// Starts the readers, each on its own prefix, and one idle watch on all keys. Returns once all
    /// watches are created.
    pub async fn start(self, cluster: &Cluster) -> Readers {
        let client = connect(cluster);
        let member = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for reader in 0..self.readers {
            let mut stream = open_watch(&client, &prefix(reader), 0).await;
            let member = member.clone();
            tasks.spawn(async move {
                let (events, latencies) =
                    receive_until(&mut stream, &format!("{}{END}", prefix(reader)), &member).await;
                (reader, events, latencies)
            });
        }
        let idle = open_watch(&client, "w/", 0).await;
        Readers { scale: self, tasks, idle, member }
    }

    /// Writes at the configured rate for the given duration.
    pub async fn load(self, client: Client, time: Duration) -> Written {
        let written = Arc::new(Mutex::new(Written::default()));
        let mut writers = JoinSet::new();
        let began = Instant::now();
        for writer in 0..WRITERS {
            writers.spawn(self.write(client.clone(), writer, began + time, written.clone()));
        }
        while let Some(ended) = writers.join_next().await {
            ended.expect("a writer does not panic");
        }
        let took = began.elapsed();
        let written = std::mem::take(&mut *written.lock().expect("no panic"));
        Written { took, ..written }
    }

    async fn write(self, client: Client, writer: u64, until: Instant, written: Arc<Mutex<Written>>) {
        let period = Duration::from_secs_f64(WRITERS as f64 / self.puts as f64);
        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        for number in 0u64.. {
            ticks.tick().await;
            if Instant::now() >= until {
                return;
            }
            let reader = (number * WRITERS + writer) as usize * 7919 % self.readers;
            let count = if number % TXN_EVERY == 0 { 3 } else { 1 };
            let key = |n| format!("{}{writer}-{number}-{n}", prefix(reader));
            let keys: Vec<_> = (0..count).map(key).collect();
            let sent = Instant::now();
            let answer = put_all(&client, &keys).await;
            let mut written = written.lock().expect("no panic");
            match answer {
                Ok(revision) => {
                    written.latencies.push(sent.elapsed().as_micros() as u64);
                    written.keys.extend(keys.into_iter().map(|key| (key, revision)));
                }
                Err(_) => written.failed += 1,
            }
        }
    }
}

/// Puts one key, or several in a transaction. Each value is the send timestamp.
async fn put_all(client: &Client, keys: &[String]) -> Result<Revision, Error> {
    let value = now().to_string();
    let put = |key: &String| Put { key: key.clone().into(), value: value.clone().into(), ..Put::default() };
    let options = CallOptions { timeout: Some(Duration::from_secs(10)), ..CallOptions::default() };
    if let [key] = keys {
        return client.put_with(put(key), options).await.map(|answer| answer.header.revision);
    }
    let then_ops = keys.iter().map(|key| Op::Put(put(key))).collect();
    let txn = Txn { then_ops, ..Txn::default() };
    client.txn_with(txn, options).await.map(|answer| answer.header.revision)
}

fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.expect("a time").as_micros() as u64
}

fn prefix(reader: usize) -> String {
    format!("w/{reader:05}/")
}

/// Opens a watch, and waits until it is created.
async fn open_watch(client: &Client, prefix: &str, start_revision: Revision) -> WatchStream {
    let watch = Watch { start_revision, ..Watch::new(KeyRange::prefix(prefix.to_owned())) };
    let mut stream = client.watch_with(watch).await.expect("a stream");
    let first = tokio::time::timeout(SOON, stream.next()).await.expect("no timeout").expect("an update");
    assert!(matches!(first, Ok(WatchUpdate::Created(_))), "{first:?}");
    stream
}

/// Receives events until the key `end` appears. Checks that revisions increase.
async fn receive_until(stream: &mut WatchStream, end: &str, member: &AtomicU64) -> (Events, Latencies) {
    let (mut received, mut latencies) = (Events::new(), Latencies::new());
    while let Some(update) = stream.next().await {
        let WatchUpdate::Events { header, events } = update.expect("the watch continues") else { continue };
        member.store(header.member_id, Ordering::Relaxed);
        let last = received.last().map_or(0, |(revision, _)| *revision);
        assert!(header.revision > last, "{} after {last}", header.revision);
        let now = now();
        let sent = |value: &[u8]| std::str::from_utf8(value).ok()?.parse::<u64>().ok();
        latencies.extend(events.iter().filter_map(|event| Some(now.saturating_sub(sent(&event.kv.value)?))));
        assert!(
            events.iter().all(|event| event.kv.mod_revision == header.revision),
            "events of different revisions in one message"
        );
        let keys = events.iter().map(|event| String::from_utf8_lossy(&event.kv.key).into_owned());
        let keys: Vec<_> = keys.collect();
        let ends = keys.iter().any(|key| key == end);
        received.push((header.revision, keys));
        if ends {
            return (received, latencies);
        }
    }
    panic!("a watch ended before {end}");
}

/// All events under a prefix, read by a watch that starts in the past.
pub struct History(Events);

impl History {
    /// Reads the events for the keys with this prefix, from the first revision until the key `end` appears.
    async fn read(cluster: &Cluster, prefix: &str, end: &str) -> History {
        let mut stream = open_watch(&connect(cluster), prefix, 1).await;
        let unused = AtomicU64::new(0);
        let receiving = receive_until(&mut stream, end, &unused);
        let events = tokio::time::timeout(Duration::from_secs(300), receiving).await.expect("the history");
        History(events.0)
    }

    /// The events under one reader's prefix.
    fn with_prefix(&self, prefix: &str) -> Events {
        let of_prefix = |(revision, keys): &(Revision, Vec<String>)| {
            let keys: Vec<_> = keys.iter().filter(|key| key.starts_with(prefix)).cloned().collect();
            (!keys.is_empty()).then_some((*revision, keys))
        };
        self.0.iter().filter_map(of_prefix).collect()
    }
}

impl Readers {
    /// The member that sent the latest event, or member 1 if there has been none.
    pub fn connected_to(&self) -> NodeId {
        match self.member.load(Ordering::Relaxed) {
            0 => 1,
            id => id,
        }
    }

    /// Stops all readers, drains the idle watch, and compares what each received with the history.
    pub async fn finish(mut self, cluster: &Cluster, written: Written) {
        let client = connect(cluster);
        let last = format!("w/{END}");
        for reader in 0..self.scale.readers {
            put_all(&client, &[format!("{}{END}", prefix(reader))]).await.expect("a put");
        }
        put_all(&client, std::slice::from_ref(&last)).await.expect("a put");
        let history = History::read(cluster, "w/", &last).await;
        let stored: BTreeMap<&String, Revision> =
            history.0.iter().flat_map(|(revision, keys)| keys.iter().map(|key| (key, *revision))).collect();
        for (key, revision) in &written.keys {
            assert_eq!(stored.get(key), Some(revision), "{key} is missing at its acknowledged revision");
        }
        let mut latencies = Latencies::new();
        let mut events = 0;
        while let Some(ended) = self.tasks.join_next().await {
            let (reader, received, mut its) = ended.expect("a reader does not panic");
            assert!(
                received == history.with_prefix(&prefix(reader)),
                "reader {reader} received events that differ from the history"
            );
            events += its.len();
            latencies.append(&mut its);
        }
        let receiving = receive_until(&mut self.idle, &last, &self.member);
        let (received, _) = tokio::time::timeout(Duration::from_secs(300), receiving)
            .await
            .expect("the idle watch catches up");
        assert!(received == history.0, "the idle watch received events that differ from the history");
        let Written { keys, latencies: mut puts, failed, took } = written;
        let rate = puts.len() as f64 / took.as_secs_f64();
        println!(
            "{} readers, {} writes ({rate:.0}/s) of {} keys, {failed} failed",
            self.scale.readers,
            puts.len(),
            keys.len()
        );
        println!(
            "{events} events received, each once and in order; the history has {} revisions",
            history.0.len()
        );
        println!("write p50 {} µs, p99 {} µs", percentile(&mut puts, 50), percentile(&mut puts, 99));
        println!(
            "event p50 {} µs, p99 {} µs",
            percentile(&mut latencies, 50),
            percentile(&mut latencies, 99)
        );
        for id in cluster.ids() {
            println!("member {id}: {} MiB peak resident memory", cluster.peak_mib(id));
        }
    }
}

fn percentile(times: &mut [u64], percent: usize) -> u64 {
    times.sort_unstable();
    times.get((times.len() * percent / 100).min(times.len().saturating_sub(1))).copied().unwrap_or(0)
}
