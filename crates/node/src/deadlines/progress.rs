//! Decides what the log records about the countdowns of leases, so that a dead client's lease runs out however
//! often the leader changes (docs/adr/0024-lease-clock.md).
//!
//! A keep-alive normally writes nothing. But the leader marks a lease as *idle* in the log if it has not been
//! renewed for half of its time to live, or not at all in this term. While any lease is idle, the leader also
//! records readings of the lease clock, from which its successor computes the time that is left. An idle lease
//! is renewed only after the log has resumed it, so no successor counts from before a renewal.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_common::env::Moment;
use quorate_store::state::{IdleLease, LeaseProgress, LeaseTime};
use quorate_types::LeaseId;

use super::Deadline;

/// The maximum number of leases that one log entry marks, and that it resumes.
const LEASES_MAX: usize = 512;

/// The time between two readings is at most this fraction of the shortest idle lease.
const READINGS_PER_TTL: u32 = 10;
/// The time between two readings is at most this fraction of the term so far. A leader that has just been
/// elected is the most likely to be replaced.
const READINGS_PER_TERM: u32 = 4;
const READING_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// What the log knows about each lease, and what it must learn next.
pub struct Progress {
    /// When this leader began to track leases, and the reading of the lease clock at that moment.
    started: Moment,
    clock_at_start: Duration,
    last_reading: Option<Moment>,
    /// The leases that are not marked, by the time at which they count as idle.
    unmarked: BTreeSet<(Moment, LeaseId)>,
    /// The leases that are marked, by their time to live in milliseconds.
    idle: BTreeSet<(u64, LeaseId)>,
    /// The idle leases for which a keep-alive has arrived.
    resuming: BTreeSet<LeaseId>,
}

impl Progress {
    /// Tracks the leases that earlier leaders have granted. Those that are not marked count as idle from `now`.
    pub fn inherit(now: Moment, clock: Duration, times: &[LeaseTime]) -> Progress {
        let marked = |is_marked| times.iter().filter(move |time| time.idle_since_ms.is_some() == is_marked);
        Progress {
            started: now,
            clock_at_start: clock,
            last_reading: None,
            unmarked: marked(false).map(|time| (now, time.record.lease)).collect(),
            idle: marked(true).map(|time| (time.record.ttl_ms, time.record.lease)).collect(),
            resuming: BTreeSet::new(),
        }
    }

    pub fn grant(&mut self, lease: LeaseId, deadline: &Deadline) {
        // A lease without a time to live is ending, and is due under every leader.
        if deadline.ttl_ms > 0 {
            self.unmarked.insert((deadline.idle_at, lease));
        }
    }

    pub fn remove(&mut self, lease: LeaseId, deadline: &Deadline) {
        self.unmarked.remove(&(deadline.idle_at, lease));
        self.idle.remove(&(deadline.ttl_ms, lease));
        self.resuming.remove(&lease);
    }

    /// Records a keep-alive that has extended `deadline`. Returns false if the log must resume the lease first.
    pub fn renew(&mut self, lease: LeaseId, deadline: &mut Deadline) -> bool {
        let is_unmarked = self.unmarked.remove(&(deadline.idle_at, lease));
        deadline.idle_at = deadline.renewed_at() + deadline.ttl() / 2;

        if is_unmarked {
            self.unmarked.insert((deadline.idle_at, lease));
        } else {
            self.resuming.insert(lease);
        }
        is_unmarked
    }

    /// Records that the log has resumed a lease.
    pub fn resume(&mut self, lease: LeaseId, deadline: &mut Deadline) {
        if !self.resuming.remove(&lease) {
            return;
        }
        self.idle.remove(&(deadline.ttl_ms, lease));

        // The keep-alive that requested the resumption may have waited a long time. Delay the next idle mark, so
        // that the keep-alive can renew the lease before it is marked again.
        let resumed_at = self.last_reading.unwrap_or(self.started);
        deadline.idle_at = deadline.idle_at.max(resumed_at + deadline.ttl() / 2);
        self.unmarked.insert((deadline.idle_at, lease));
    }

    /// Returns what is due to be recorded, without the term and the applied index. The idle leases count as
    /// marked from now on, because their mark may be committed at any time.
    pub fn take(
        &mut self,
        now: Moment,
        may_mark: bool,
        leases: &BTreeMap<LeaseId, Deadline>,
    ) -> Option<LeaseProgress> {
        let marks_max = if may_mark { LEASES_MAX } else { 0 };
        let idle: Vec<_> = std::iter::from_fn(|| self.mark_next(now, leases)).take(marks_max).collect();
        let resumed: Vec<_> = self.resuming.iter().copied().take(LEASES_MAX).collect();
        if idle.is_empty() && resumed.is_empty() && !(may_mark && self.is_reading_due(now)) {
            return None;
        }
        self.last_reading = Some(now);
        let clock_ms = self.clock_at(now).as_millis() as u64;
        Some(LeaseProgress { clock_ms, idle, resumed, ..LeaseProgress::default() })
    }

    /// Makes every lease due to be marked.
    pub fn make_all_idle(&mut self, now: Moment, leases: &mut BTreeMap<LeaseId, Deadline>) {
        for (_, lease) in std::mem::take(&mut self.unmarked) {
            leases.entry(lease).and_modify(|deadline| deadline.idle_at = now);
            self.unmarked.insert((now, lease));
        }
    }

    /// Whether [`Progress::take`] has returned the marks that were due at `moment`, and the first reading of this term
    /// if one is needed.
    pub fn has_taken_all(&self, moment: Moment) -> bool {
        let has_marks = self.unmarked.first().is_none_or(|(idle_at, _)| *idle_at > moment);
        has_marks && (self.idle.is_empty() || self.last_reading.is_some())
    }

    fn mark_next(&mut self, now: Moment, leases: &BTreeMap<LeaseId, Deadline>) -> Option<IdleLease> {
        self.unmarked.first().filter(|(idle_at, _)| *idle_at <= now)?;
        let (_, lease) = self.unmarked.pop_first()?;
        let deadline = leases.get(&lease)?;
        self.idle.insert((deadline.ttl_ms, lease));
        // Rounded up, so that the lease never seems to be idle for longer than it is.
        let since_ms = self.clock_at(deadline.renewed_at()).as_nanos().div_ceil(1_000_000) as u64;
        Some(IdleLease { lease, since_ms })
    }

    /// The first reading of a term is due at once, in case the term is very short.
    fn is_reading_due(&self, now: Moment) -> bool {
        let Some((shortest_ms, _)) = self.idle.first() else { return false };
        let shortest = Duration::from_millis(*shortest_ms);
        let interval = (shortest / READINGS_PER_TTL).min(now.since(self.started) / READINGS_PER_TERM);
        self.last_reading.is_none_or(|last| now.since(last) >= interval.max(READING_INTERVAL_MIN))
    }

    fn clock_at(&self, moment: Moment) -> Duration {
        self.clock_at_start + moment.since(self.started)
    }
}
