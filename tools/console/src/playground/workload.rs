//! The steady load: one client counts, and one reader per level and member reads the counter.
//!
//! The readers start just after each write is answered. In a healthy cluster they therefore all show the same
//! value, and any difference in the grid means something.

use std::time::Duration;

use futures::future::join_all;
use quorate_check::history::Text;
use quorate_types::{Consistency, Level, NodeId, Route};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    cluster::{Cluster, Role},
    journal::{Actor, SharedJournal},
};

/// The key that the workload writes.
pub const COUNTER: &str = "playground/counter";

/// The levels, each with how often it is read: 1 is after every write. The frequent ones come first.
pub const LEVELS: [(Level, u64); 8] = [
    (Level::Linearizable, 1),
    (Level::Lease, 1),
    (Level::Eventual, 1),
    (Level::LeaderLocal, 1),
    (Level::Bounded { max_age: Duration::from_millis(500) }, 4),
    (Level::Session { min_revision: 0 }, 4),
    (Level::LeaseOrIndex, 4),
    (Level::Log, 4),
];

/// The shortest time from the start of one write to the start of the next.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);

/// The timing of writes and reads.
struct Pace {
    /// The shortest time from the end of one write to the start of the next.
    write_pause: Duration,
    /// How long the readers wait for a write that hangs.
    round_max: Duration,
    /// How long after a write the first reader starts.
    read_delay: Duration,
}

impl Pace {
    /// Nearby followers have applied a write when the readers start.
    const USUAL: Pace = Pace {
        write_pause: Duration::ZERO,
        round_max: Duration::from_millis(330),
        read_delay: Duration::from_millis(20),
    };

    /// A member cannot use its lease between receiving a write and learning of its commit. At this pace, the readers
    /// start after the farthest member has learned of one write, and finish before the next is sent.
    const LOCAL_READS: Pace = Pace {
        write_pause: Duration::from_millis(450),
        round_max: Duration::from_secs(1),
        read_delay: Duration::from_millis(120),
    };

    fn of(cluster: &Cluster) -> Pace {
        if cluster.has_local_reads() { Pace::LOCAL_READS } else { Pace::USUAL }
    }
}

/// The time between two readers. It keeps them from queueing, which would distort their latencies.
const READ_SPACING: Duration = Duration::from_millis(4);

const TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the workload forever.
pub async fn run(cluster: &Cluster, journal: &SharedJournal) {
    let (written, rounds) = (Notify::new(), watch::Sender::new(0));
    let ids = cluster.ids();
    let cells = LEVELS.iter().flat_map(|(level, every)| ids.iter().map(|member| (*level, *every, *member)));
    let readers = (0..).zip(cells).map(|(position, (level, every, member))| {
        let offset = READ_SPACING * position;
        Reader { cluster, journal, level, member, every, offset }.run(rounds.subscribe())
    });
    tokio::join!(
        count(cluster, journal, &written),
        start_rounds(cluster, &written, &rounds),
        join_all(readers)
    );
}

/// Writes 1, 2, 3, … to the leader. No number is sent twice, so each value names its write.
async fn count(cluster: &Cluster, journal: &SharedJournal, written: &Notify) {
    let mut actor = Actor::new(journal, "counter", TIMEOUT);
    let mut faults = cluster.fault_changes();
    for number in 1..=u64::MAX {
        let began = Instant::now();
        let running = || cluster.ids().into_iter().find(|id| cluster.status(*id).role != Role::Down);
        let member = cluster.leader().map(|(leader, _)| leader).or_else(running).unwrap_or(1);
        // The journal has the error.
        let _ = actor.count(cluster.client(member), number).await;
        written.notify_one();

        // A fault that begins or ends is followed by a write at once, which shows its whole effect.
        let next_write = (began + WRITE_INTERVAL).max(Instant::now() + Pace::of(cluster).write_pause);
        let _ = timeout_at(next_write, faults.changed()).await;
    }
}

/// Starts a round of reads after each write, and at once when a fault begins or ends.
async fn start_rounds(cluster: &Cluster, written: &Notify, rounds: &watch::Sender<u64>) {
    let mut faults = cluster.fault_changes();
    loop {
        tokio::select! {
            _ = timeout(Pace::of(cluster).round_max, written.notified()) => {}
            _ = faults.changed() => {}
        }
        rounds.send_modify(|round| *round += 1);
    }
}

/// The reader of one cell of the grid.
struct Reader<'a> {
    cluster: &'a Cluster,
    journal: &'a SharedJournal,
    level: Level,
    member: NodeId,
    every: u64,
    /// How long after the first reader this one starts.
    offset: Duration,
}

impl Reader<'_> {
    async fn run(self, mut rounds: watch::Receiver<u64>) {
        let (mut actor, key) = (Actor::new(self.journal, "counter", TIMEOUT), Text::from(COUNTER));
        while rounds.changed().await.is_ok() {
            let is_due = rounds.borrow_and_update().is_multiple_of(self.every);
            if is_due && self.is_offered() {
                sleep(Pace::of(self.cluster).read_delay + self.offset).await;
                let how = Consistency { level: self.level(), route: Route::Member(self.member) };
                let _ = actor.read(self.cluster.client(self.member), &key, how).await;
                rounds.mark_unchanged();
            }
        }
    }

    /// Followers always refuse `leader-local`, which would only clutter the timeline and the report.
    fn is_offered(&self) -> bool {
        self.level != Level::LeaderLocal || self.cluster.status(self.member).role == Role::Leader
    }

    /// Returns the level with its parameter. A `session` read asks for the counting client's last write.
    fn level(&self) -> Level {
        let last_write = || self.journal.lock().acknowledged().map_or(0, |write| write.revision);
        match self.level {
            Level::Session { .. } => Level::Session { min_revision: last_write() },
            level => level,
        }
    }
}
