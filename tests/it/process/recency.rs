//! No read returns older data than its level allows, while leaders are killed, paused and isolated.
//!
//! One writer puts the same key repeatedly, and records the time and revision of each
//! acknowledgement. Readers use `levels()` at every member. The key's `mod_revision` only grows,
//! even if the outcome of a write is unknown. An answer is therefore too old if and only if its
//! `mod_revision` is lower than that of a write that the level must include.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_types::{Level, NodeId};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
    node::NodeClient,
    setting,
};

const KEY: &str = "register";
/// The staleness that bounded reads accept. It is large enough for these reads to succeed while the leader is
/// healthy.
const MAX_AGE: Duration = Duration::from_millis(400);
/// Duration of each fault: long enough for several elections.
const FAULT: Duration = Duration::from_secs(3);

/// Time and revision of each acknowledged write. Both increase monotonically.
#[derive(Default)]
struct History(Mutex<Vec<(Instant, u64)>>);

impl History {
    fn add(&self, revision: u64) {
        self.0.lock().expect("no panic").push((Instant::now(), revision));
    }

    /// The highest revision acknowledged before `moment`.
    fn before(&self, moment: Instant) -> u64 {
        let history = self.0.lock().expect("no panic");
        let older = history.partition_point(|(at, _)| *at < moment);
        older.checked_sub(1).map_or(0, |last| history[last].1)
    }
}

/// Counts of the readers' answers, by level and member.
#[derive(Default)]
struct Seen {
    answered: Mutex<BTreeMap<(&'static str, NodeId), u64>>,
    stale_eventual: AtomicU64,
}

impl Seen {
    fn answered(&self, level: &'static str) -> u64 {
        let answered = self.answered.lock().expect("no panic");
        answered.iter().filter(|((name, _), _)| *name == level).map(|(_, count)| count).sum()
    }
}

async fn write(cluster_client: quorate_client::Client, history: Arc<History>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let put = cluster_client.put(KEY, "x").timeout(Duration::from_secs(2));
        match put.await {
            Ok(answer) => history.add(answer.header.revision),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Reads from one member.
struct Reader {
    id: NodeId,
    node: NodeClient,
    history: Arc<History>,
    seen: Arc<Seen>,
}

impl Reader {
    /// Reads at each of `levels()` in turn, until it is stopped.
    async fn read(self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            for level in levels(self.history.before(Instant::now())) {
                let began = Instant::now();
                let Ok(answer) = self.node.get(KEY, level).await else { continue };
                let found = answer.result.kvs.first().map_or(0, |kv| kv.mod_revision);
                self.judge(level, began, found);
            }
        }
    }

    /// Checks that an answer includes every write that its level guarantees, as of the start of the read.
    fn judge(&self, level: Level, began: Instant, found: u64) {
        let acknowledged = self.history.before(began);
        let promised = match level {
            Level::Bounded { max_age } => self.history.before(began - max_age),
            Level::Session { min_revision } => min_revision,
            Level::Eventual | Level::LeaderLocal => 0,
            Level::Linearizable | Level::Lease | Level::LeaseOrIndex | Level::Log => acknowledged,
        };
        let id = self.id;
        assert!(
            found >= promised,
            "{level} from member {id} saw revision {found}, but its level requires {promised}"
        );
        if level == Level::Eventual && found < acknowledged {
            self.seen.stale_eventual.fetch_add(1, Ordering::Relaxed);
        }
        *self.seen.answered.lock().expect("no panic").entry((level.name(), id)).or_default() += 1;
    }
}

fn levels(acknowledged: u64) -> [Level; 7] {
    [
        Level::Linearizable,
        Level::Lease,
        Level::LeaseOrIndex,
        Level::Log,
        Level::Bounded { max_age: MAX_AGE },
        Level::Session { min_revision: acknowledged },
        Level::Eventual,
    ]
}

/// What the test does to the leader.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
    Isolate,
}

/// Injects a fault into the leader, and repairs it after a while.
async fn inject(cluster: &mut Cluster, fault: Fault) {
    let leader = cluster.leader().await;
    match fault {
        Fault::Kill => cluster.kill(leader),
        Fault::Pause => cluster.pause(leader),
        Fault::Isolate => {
            cluster.network().isolate(leader);
        }
    }
    tokio::time::sleep(FAULT).await;
    match fault {
        Fault::Kill => cluster.launch(leader, &[]),
        Fault::Pause => cluster.resume(leader),
        Fault::Isolate => cluster.network().heal(),
    }
    cluster.wait_all_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_read_is_older_than_its_level_promises_while_leaders_fail() {
    let mut cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let (history, seen, stop) = (Arc::<History>::default(), Arc::<Seen>::default(), CancellationToken::new());
    let mut tasks = JoinSet::new();
    tasks.spawn(write(connect(&cluster), history.clone(), stop.clone()));
    for id in cluster.ids() {
        for _ in 0..2 {
            let node = cluster.node(id).within(Duration::from_secs(1));
            let reader = Reader { id, node, history: history.clone(), seen: seen.clone() };
            tasks.spawn(reader.read(stop.clone()));
        }
    }
    for _ in 0..setting("QUORATE_RECENCY_ROUNDS", 1) {
        for fault in [Fault::Pause, Fault::Isolate, Fault::Kill] {
            inject(&mut cluster, fault).await;
            let before = history.before(Instant::now());
            println!("{fault:?}: revision {before}");
        }
    }
    eventually("every level has answered enough reads", SOON, async || {
        match levels(0).into_iter().find(|level| seen.answered(level.name()) <= 100) {
            Some(level) => Err(format!("too few reads at level {level}")),
            None => Ok(()),
        }
    })
    .await;
    stop.cancel();
    while let Some(ended) = tasks.join_next().await {
        ended.expect("no read was older than promised");
    }
    println!(
        "{} stale reads at level eventual, which allows them",
        seen.stale_eventual.load(Ordering::Relaxed)
    );
    for level in levels(0) {
        let answered = seen.answered(level.name());
        println!("{level}: {answered} reads");
    }
}
