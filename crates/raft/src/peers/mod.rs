//! What this member knows about its peers: a table with one row per peer, written by [`Peers::record`] and by the
//! `spare` module.
//!
//! The code that makes decisions from the rows is in `quorate-node`: `health::give_way` and `room::plan`. Promises
//! and read leases keep records of their own, because safety depends on them.

mod pulse;
mod quorum;
mod running;
mod space;
mod spare;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use quorate_config::Config;
use quorate_types::{NodeId, mutant::Mutant};
use tokio::time::Instant;

pub use self::{
    pulse::Pulse,
    quorum::{VoterSets, is_quorum, longest_in_quorum},
    running::RunningClock,
};
use crate::{space::Reserve, timeouts::Timeouts, wire::HealthReport};

pub enum Observation {
    /// The peer has answered an append or a heartbeat of this leader.
    Answered(Option<HealthReport>, Option<Reserve>),
    /// The peer has asked for this member's vote.
    Campaigned,
    /// The result of a probe, or `None` if it has failed.
    Probed(Option<Probe>),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Probe {
    /// How long the answer took. This member's timeouts grow with the longest round trip to a voter.
    pub round_trip: Duration,
    /// The round trip without the time that either member may have waited for a processor.
    pub distance: Duration,
    /// The peer's limit on the memory for the index.
    pub index_bytes_max: u64,
    /// False only if the peer has reported a shortage.
    pub has_disk_room: bool,
    /// The peer's free bytes beyond its reserve, or `None` while it is starting.
    pub disk_left: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Row {
    /// When the peer last answered an append or a heartbeat from this member. `health` and `space` come from that
    /// answer.
    answered: Option<Instant>,
    /// The reading of the [`RunningClock`] at that answer.
    answered_reading: Duration,
    health: Option<HealthReport>,
    /// Set while the peer's disk space is tight.
    space: Option<Reserve>,
    /// How long this leader has not heard from the peer. Each health examination adds a fixed step instead of the
    /// elapsed time, so a pause of this process does not count as the peer's silence.
    unheard: Duration,
    heartbeat: Option<spare::Heartbeat>,
    /// The peer's index memory limit, as remembered from before this member restarted. It applies until a probe
    /// succeeds.
    recalled_limit: Option<u64>,
    /// The last successful probe. It is kept while the peer is down, so the peer's index memory limit still applies.
    pub last_probe: Option<Probe>,
    /// The probes that have failed since then.
    pub failed_probes: u32,
}

impl Row {
    /// The last probe, if it has succeeded.
    pub fn probe(&self) -> Option<Probe> {
        self.last_probe.filter(|_| self.failed_probes == 0)
    }

    pub fn has_answered(&self, within: Duration) -> bool {
        self.answered.is_some_and(|at| at.elapsed() < within)
    }
}

/// The cluster's limit on the memory for the index, and the voter that sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexLimit {
    pub bytes: u64,
    pub member: NodeId,
}

/// The timeouts, round trips and limit derived from the last round of probes. Before the first round, all round trips
/// are zero.
#[derive(Clone, Copy)]
pub struct Summary {
    pub timeouts: Timeouts,
    /// The round trip in which a majority of the voters answers, or zero if none has answered.
    pub round_trip_to_quorum: Duration,
    /// The round trip to a majority of the voters, without the time that members may have waited for a processor.
    pub distance_to_quorum: Duration,
    pub index_limit: IndexLimit,
}

pub struct Peers {
    pub pulse: Pulse,
    pub clock: RunningClock,
    me: NodeId,
    own_limit: IndexLimit,
    table: Mutex<Table>,
    /// Every request reads the summary and the flags below, so they are kept outside the table's lock.
    summary: RwLock<Summary>,
    is_any_tight: AtomicBool,
    is_silent: AtomicBool,
    stands_aside: AtomicBool,
}

struct Table {
    rows: BTreeMap<NodeId, Row>,
    /// The voters at the end of the last round of probes.
    voters: VoterSets,
    /// When answers resumed after the last long gap, which is about when this member became the leader.
    answers_since: Instant,
    last_answer: Instant,
    /// The latest period of the [`RunningClock`] in which this member has led, and heard from a quorum. It ends at the
    /// last health examination.
    listening: Range<Duration>,
}

impl Table {
    fn row(&self, id: NodeId) -> Row {
        self.rows.get(&id).copied().unwrap_or_default()
    }
}

impl Peers {
    pub fn new(config: &Config) -> Peers {
        let (now, own_limit) =
            (Instant::now(), IndexLimit { bytes: config.index_bytes_max, member: config.id });
        let table = Table {
            rows: BTreeMap::new(),
            voters: Vec::new(),
            answers_since: now,
            last_answer: now,
            listening: Range::default(),
        };
        let summary = Summary {
            timeouts: Timeouts::new(config),
            round_trip_to_quorum: Duration::ZERO,
            distance_to_quorum: Duration::ZERO,
            index_limit: own_limit,
        };
        let (is_any_tight, is_silent, stands_aside) = Default::default();
        let pulse = Pulse::new(config.heartbeat);
        Peers {
            clock: RunningClock::new(pulse.overdue_after()),
            pulse,
            me: config.id,
            own_limit,
            table: Mutex::new(table),
            summary: RwLock::new(summary),
            is_any_tight,
            is_silent,
            stands_aside,
        }
    }

    pub fn record(&self, peer: NodeId, observation: Observation) {
        let mut table = self.table.lock();
        let row = table.rows.entry(peer).or_default();
        match observation {
            Observation::Answered(health, space) => {
                let now = Instant::now();
                (row.answered, row.health, row.space, row.unheard) =
                    (Some(now), health, space, Duration::ZERO);
                row.answered_reading = self.clock.read();
                if now - table.last_answer > self.timeouts().out_of_touch() {
                    table.answers_since = now;
                }
                table.last_answer = now;
                self.is_any_tight.store(table.rows.values().any(|row| row.space.is_some()), Relaxed);
            }
            Observation::Campaigned => row.unheard = Duration::ZERO,
            Observation::Probed(Some(probe)) => (row.last_probe, row.failed_probes) = (Some(probe), 0),
            Observation::Probed(None) => row.failed_probes = row.failed_probes.saturating_add(1),
        }
    }

    /// Applies the limit that another voter had when this member last ran. That voter may be down now.
    pub fn recall(&self, limit: IndexLimit) {
        self.table.lock().rows.entry(limit.member).or_default().recalled_limit = Some(limit.bytes);
        self.summary.write().index_limit = limit.min(self.own_limit);
    }

    /// The cluster's limit, if another voter sets it below this member's own.
    pub fn limit_of_others(&self) -> Option<IndexLimit> {
        Some(self.summary().index_limit).filter(|limit| limit.bytes < self.own_limit.bytes)
    }

    /// Ends a round of probes: drops the rows of former members, and recomputes the summary. Only voters count, so a
    /// read replica neither lengthens the timeouts nor lowers the cluster's index memory limit.
    pub fn sum_up(&self, voters: VoterSets, is_member: impl Fn(&NodeId) -> bool) {
        let mut table = self.table.lock();
        table.rows.retain(|id, _| is_member(id));
        table.voters = voters;
        let rows = || table.voters.iter().flatten().map(|id| (*id, table.row(*id)));
        let farthest = rows().filter_map(|(_, row)| Some(row.probe()?.round_trip)).max().unwrap_or_default();
        let limits = rows().filter_map(|(member, row)| match member == self.me {
            true => Some(self.own_limit),
            false => {
                let bytes = row.last_probe.map(|probe| probe.index_bytes_max).or(row.recalled_limit)?;
                Some(IndexLimit { bytes, member })
            }
        });
        let summary = Summary {
            timeouts: self.timeouts().with_round_trip(farthest),
            round_trip_to_quorum: self.to_quorum(&table, None, |it| it.round_trip).unwrap_or_default(),
            distance_to_quorum: self.to_quorum(&table, None, |it| it.distance).unwrap_or_default(),
            index_limit: limits.min().unwrap_or(self.own_limit),
        };
        *self.summary.write() = summary;
    }

    fn to_quorum(
        &self,
        table: &Table,
        without: Option<NodeId>,
        time: fn(Probe) -> Duration,
    ) -> Option<Duration> {
        longest_in_quorum(&table.voters, |id| match *id {
            id if Some(id) == without => None,
            id if id == self.me => Some(Duration::ZERO),
            id => table.row(id).probe().map(time),
        })
    }

    pub fn row(&self, peer: NodeId) -> Row {
        self.table.lock().row(peer)
    }

    /// How long a peer has been silent while this member led, ran and heard from a quorum. At any other time, the
    /// silence may be this member's own fault.
    pub fn silence_of(&self, peer: NodeId) -> Duration {
        let table = self.table.lock();
        let Range { start, end } = table.listening;
        end.saturating_sub(table.row(peer).answered_reading.max(start))
    }

    pub fn summary(&self) -> Summary {
        *self.summary.read()
    }

    pub fn timeouts(&self) -> Timeouts {
        self.summary.read().timeouts
    }

    /// The distance to a majority that leaves out `absent`, or `None` if this member reaches no such majority.
    pub fn distance_to_quorum_without(&self, absent: NodeId) -> Option<Duration> {
        let table = self.table.lock();
        match table.voters.iter().any(|set| set.contains(&absent)) {
            true => self.to_quorum(&table, Some(absent), |it| it.distance),
            false => Some(Duration::ZERO),
        }
    }

    /// The distance to a majority while all links work. A voter that is unreachable counts with its last known distance.
    pub fn usual_distance_to_quorum(&self) -> Duration {
        let table = self.table.lock();
        let distance_to = |id: &NodeId| {
            if *id == self.me { Some(Duration::ZERO) } else { Some(table.row(*id).last_probe?.distance) }
        };
        longest_in_quorum(&table.voters, distance_to).unwrap_or_default()
    }

    /// What a follower has recently reported about its health.
    pub fn health(&self, peer: NodeId) -> Option<HealthReport> {
        let row = self.row(peer);
        row.health.filter(|_| row.has_answered(self.timeouts().report_age_max()))
    }

    /// Whether this member neither makes nor accepts Raft's calls. To Raft, that is an ordinary partition.
    pub fn stands_aside(&self) -> bool {
        self.stands_aside.load(Relaxed)
    }

    pub fn stand_aside(&self, stands_aside: bool) {
        self.stands_aside.store(stands_aside, Relaxed);
    }

    /// Whether this member must not send appends, heartbeats or snapshots now.
    pub fn is_silent(&self) -> bool {
        self.is_silent.load(Relaxed) && !Mutant::QuorumUnprobed.is_on()
    }

    /// Adds one examination interval to the time for which each voter has not been heard, and decides whether this
    /// leader is silent. `led` holds the voters if this member is the leader, and is empty otherwise.
    ///
    /// A leader that hears from no quorum falls silent: it stops sending appends, heartbeats and snapshots (hazard
    /// H13 in ADR 0002). Otherwise the followers that still receive them would never elect another leader. It then
    /// alternates between silence and sending, in case the followers were unable to elect one.
    pub fn count_silence(&self, led: &VoterSets) {
        let (timeouts, mut table) = (self.timeouts(), self.table.lock());
        for id in led.iter().flatten().filter(|id| **id != self.me) {
            table.rows.entry(*id).or_default();
        }
        for (id, row) in &mut table.rows {
            let is_led = *id != self.me && led.iter().any(|set| set.contains(id));
            row.unheard = if is_led { row.unheard + timeouts.examination() } else { Duration::ZERO };
        }
        let of_quorum = longest_in_quorum(led, |id| Some(table.row(*id).unheard));

        let now = self.clock.read();
        let hears_quorum = of_quorum.is_some_and(|unheard| unheard < timeouts.give_up());
        let since = if hears_quorum { table.listening.start } else { now };
        table.listening = since..now;

        let deaf_for = of_quorum.and_then(|time| time.checked_sub(timeouts.report_age_max()));
        let phase = deaf_for.map(|time| time.as_millis() / timeouts.silent_for().as_millis());
        self.is_silent.store(phase.is_some_and(|phase| phase % 2 == 0), Relaxed);
    }
}
