//! The deadlines of client leases. Only the leader tracks them. All moments here are readings of its [`ServiceClock`].
//!
//! A new leader starts tracking once it has applied the first entry of its term. It continues the countdowns
//! that the log has recorded ([`progress`]), and gives every other lease its full time to live. From then on,
//! each commit updates the table. A former leader may still track deadlines, but cannot expire a lease: its
//! proposals carry its old term, so the state machine ignores them.
//!
//! A key's own lease is *vacated* when the key leaves it. It keeps its deadline, but expires early if the expiry cannot
//! delete a key: the lease is empty, and no put on it is under way. Later puts wait until the expiry is decided.

mod clock;
mod progress;
pub mod unapplied;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::env::Moment;
use quorate_store::state::{ExpiredLease, LeaseChange, LeaseProgress, LeaseRecord, LeaseTime, LeaseTimes};
use quorate_types::{Error, LeaseId};
use tokio::sync::Notify;

use self::{
    clock::ServiceClock,
    progress::Progress,
    unapplied::{Tracked, Unapplied},
};

/// How much of the time since the last recorded reading of the lease clock a new leader counts. It covers an
/// election. A longer outage is not counted, because no client could renew its lease during it.
const UNRECORDED_MAX: Duration = Duration::from_secs(1);

/// How often a call rechecks a lease while it waits for log entries that change the lease.
pub const PENDING_POLL: Duration = Duration::from_millis(10);

/// The deadlines of all leases. Empty unless this member is the leader. Bounded by the number of
/// leases in the cluster.
#[derive(Default)]
pub struct Deadlines {
    pub clock: ServiceClock,
    /// The proposals that a renewal or an early expiry must wait for.
    pub unapplied: Unapplied,
    table: Mutex<Option<Table>>,
    /// The changes that were committed while the table is being built. Locked before `table`.
    backlog: Mutex<Option<Vec<(LeaseChange, Moment)>>>,
    /// When this member applied the last reading of the lease clock, in any role.
    last_reading: Mutex<Option<Moment>>,
    progress_requested: Notify,
}

/// The deadlines that the leader of `term` tracks.
struct Table {
    term: u64,
    leases: BTreeMap<LeaseId, Deadline>,
    /// Leases by deadline, except those that are expiring.
    queue: BTreeSet<(Moment, LeaseId)>,
    /// The vacated leases that have yet to be considered for an early expiry.
    vacated: BTreeSet<LeaseId>,
    progress: Progress,
    /// Whether progress has been taken, and is not committed yet.
    is_recording: bool,
}

/// All that the leader knows about one lease. There can be a million of these, so it has no padding, which puts
/// the nodes of their tree into a smaller class of allocations.
#[derive(Clone, Copy)]
#[repr(Rust, packed(4))]
struct Deadline {
    at: Moment,
    /// When the log should mark the lease as idle ([`progress`]).
    idle_at: Moment,
    ttl_ms: u64,
    /// The log index of the grant. It distinguishes a lease from an earlier one with the same id.
    granted_at: u64,
    /// Whether the lease's expiry is being proposed.
    expiring: bool,
    /// Whether the lease comes from a backup, and therefore cannot be renewed.
    is_restored: bool,
    is_renewed: bool,
    /// Whether the key that the lease was granted for has left it.
    is_vacated: bool,
}

impl Deadline {
    /// Returns the deadline of a lease whose full time to live begins `now`.
    fn new(now: Moment, ttl_ms: u64, granted_at: u64) -> Deadline {
        let ttl = Duration::from_millis(ttl_ms);
        Deadline {
            at: now + ttl,
            idle_at: now + ttl / 2,
            ttl_ms,
            granted_at,
            expiring: false,
            is_restored: false,
            is_renewed: false,
            is_vacated: false,
        }
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// No renewal began later than this.
    fn renewed_at(&self) -> Moment {
        self.at - self.ttl()
    }
}

impl Deadlines {
    /// The term in which this member tracks leases.
    pub fn term(&self) -> Option<u64> {
        self.table.lock().as_ref().map(|table| table.term)
    }

    /// Starts tracking the leases that `times` returns. With many leases this takes long, so call it on a thread
    /// that may block. Commits go on in the meantime, and none is missed.
    pub fn start(&self, term: u64, now: Moment, times: impl FnOnce() -> LeaseTimes) {
        *self.backlog.lock() = Some(Vec::new());
        let LeaseTimes { clock_ms, leases } = times();
        let unrecorded = self.last_reading.lock().map_or(Duration::ZERO, |applied| now.since(applied));
        let clock = Duration::from_millis(clock_ms) + unrecorded.min(UNRECORDED_MAX);
        let mut table = Table::inherit(term, now, clock, &leases);
        let mut backlog = self.backlog.lock();
        for (change, at) in backlog.take().unwrap_or_default() {
            table.apply(change, at);
        }
        *self.table.lock() = Some(table);
    }

    /// Stops tracking leases. Returns the table, which can be slow to drop.
    pub fn stop(&self) -> Option<impl Send + use<>> {
        self.table.lock().take()
    }

    /// Applies the changes of a commit.
    pub fn update(&self, changes: &[LeaseChange], now: Moment) {
        if changes.is_empty() {
            return;
        }
        if changes.contains(&LeaseChange::Clock) {
            *self.last_reading.lock() = Some(now);
        }
        let mut backlog = self.backlog.lock();
        if let Some(backlog) = backlog.as_mut() {
            backlog.extend(changes.iter().map(|change| (*change, now)));
        } else if let Some(table) = self.table.lock().as_mut() {
            for change in changes {
                table.apply(*change, now);
            }
        }
    }

    /// Must be called when a snapshot replaces the state, because it can contain a newer reading of the lease
    /// clock.
    pub fn forget_last_reading(&self) {
        *self.last_reading.lock() = None;
    }

    /// Extends a lease to `from` plus its TTL and returns the TTL. Returns `None` while the lease's
    /// expiry is being proposed, or the log has yet to resume it: retry once the outcome is known.
    ///
    /// # Errors
    /// `NoLeader` if this member does not track leases in `term`. `LeaseNotFound` if the lease does
    /// not exist, is being deleted, or comes from a backup.
    pub fn renew(&self, lease: LeaseId, term: u64, from: Moment) -> Result<Option<Duration>, Error> {
        let mut table = self.table.lock();
        let table = tracked_in(term, &mut table)?;
        let mut deadline = table.deadline(lease)?;
        if deadline.is_restored {
            return Err(Error::LeaseNotFound(lease));
        }
        if deadline.expiring {
            return Ok(None);
        }

        // A delayed keep-alive must not undo the extension granted by a more recent keep-alive.
        deadline.at = deadline.at.max(from + deadline.ttl());
        deadline.is_renewed = true;
        let is_unmarked = table.progress.renew(lease, &mut deadline);
        table.set(lease, deadline);

        if is_unmarked {
            return Ok(Some(deadline.ttl()));
        }
        self.progress_requested.notify_one();
        Ok(None)
    }

    /// Completes when a keep-alive waits for the log to resume its lease, or after [`Deadlines::make_all_idle`].
    pub async fn progress_requested(&self) {
        self.progress_requested.notified().await;
    }

    /// Returns what the log should record now, if anything. The caller must get it committed in this term, and
    /// then call [`Deadlines::resume`], before it calls this method again.
    /// Without `may_mark`, it only resumes leases.
    pub fn take_progress(&self, now: Moment, may_mark: bool) -> Option<LeaseProgress> {
        let mut table = self.table.lock();
        let table = table.as_mut()?;
        let progress = table.progress.take(now, may_mark, &table.leases)?;
        table.is_recording = true;
        Some(LeaseProgress { term: table.term, ..progress })
    }

    /// Records that the log has resumed these leases, so that keep-alives can renew them.
    pub fn resume(&self, leases: &[LeaseId]) {
        if let Some(table) = self.table.lock().as_mut() {
            table.is_recording = false;
            for lease in leases {
                if let Some(deadline) = table.leases.get_mut(lease) {
                    table.progress.resume(*lease, deadline);
                }
            }
        }
    }

    /// Has the log record the countdown of every lease, even if it was renewed just now.
    pub fn make_all_idle(&self, now: Moment) {
        if let Some(table) = self.table.lock().as_mut() {
            table.progress.make_all_idle(now, &mut table.leases);
        }
        self.progress_requested.notify_one();
    }

    /// Whether the log has all the progress and all the expiries that were due at `moment`.
    pub fn is_settled(&self, moment: Moment) -> bool {
        let table = self.table.lock();
        let Some(table) = table.as_ref() else { return false };

        let is_recorded = !table.is_recording && table.progress.has_taken_all(moment);
        is_recorded && table.leases.values().all(|&Deadline { at, .. }| at > moment)
    }

    /// The remaining time of a lease. Fails like [`Deadlines::renew`].
    pub fn remaining(&self, lease: LeaseId, term: u64, now: Moment) -> Result<Duration, Error> {
        Ok(tracked_in(term, &mut self.table.lock())?.deadline(lease)?.at.since(now))
    }

    /// Returns the expired leases, earliest first, and then the vacated ones that are still empty. Stops at the first
    /// one that `accept` rejects. They cannot be renewed until they are passed to [`Deadlines::put_back`].
    pub fn take_expired(
        &self,
        now: Moment,
        has_keys: impl Fn(LeaseId) -> bool,
        mut accept: impl FnMut(LeaseId) -> bool,
    ) -> Vec<ExpiredLease> {
        let mut table = self.table.lock();
        let Some(table) = table.as_mut() else { return Vec::new() };
        let mut expired = Vec::new();
        while let Some(&(_, lease)) = table.queue.first().filter(|(at, _)| *at <= now) {
            if !accept(lease) {
                return expired;
            }
            table.queue.pop_first();
            expired.extend(table.begin_expiry(lease));
        }
        // Puts are checked before keys, because a put stays unapplied until its key is visible.
        while let Some(&lease) = table.vacated.iter().find(|lease| !self.unapplied.puts_on(**lease)) {
            // A renewal has promised the full time to live to whoever sent it.
            let is_unused = table.leases.get(&lease).is_some_and(|it| !it.expiring && !it.is_renewed);
            if is_unused && !has_keys(lease) {
                if !accept(lease) {
                    break;
                }
                expired.extend(table.begin_expiry(lease));
            }
            table.vacated.remove(&lease);
        }
        expired
    }

    /// Whether a proposal puts a key on a lease whose expiry is being proposed, and so could overtake that expiry.
    pub fn races_with_expiry(&self, proposal: &Tracked) -> bool {
        let is_expiring = |lease| self.table.lock().as_ref()?.leases.get(&lease).map(|it| it.expiring);
        proposal.put_leases().any(|lease| is_expiring(lease) == Some(true))
    }

    /// Requeues leases whose expiry could not be proposed. They remain due or vacated, but can be used
    /// until they are taken again.
    pub fn put_back(&self, leases: &[ExpiredLease]) {
        let mut table = self.table.lock();
        let Some(table) = table.as_mut() else { return };
        for expired in leases {
            if let Some(deadline) = table.leases.get_mut(&expired.lease)
                && deadline.granted_at == expired.granted_at
            {
                deadline.expiring = false;
                table.queue.insert((deadline.at, expired.lease));
                table.vacated.extend(deadline.is_vacated.then_some(expired.lease));
            }
        }
    }
}

fn tracked_in(term: u64, table: &mut Option<Table>) -> Result<&mut Table, Error> {
    table.as_mut().filter(|table| table.term == term).ok_or(Error::NoLeader)
}

impl Table {
    /// Takes over the leases of earlier leaders. `clock` is the reading of the lease clock at `now`.
    fn inherit(term: u64, now: Moment, clock: Duration, times: &[LeaseTime]) -> Table {
        let deadline = |&LeaseTime { record, idle_since_ms, is_restored }: &LeaseTime| {
            let LeaseRecord { lease, ttl_ms, granted_at, .. } = record;
            let fresh = Deadline::new(now, ttl_ms, granted_at);
            let idle = idle_since_ms.map(|since_ms| clock.saturating_sub(Duration::from_millis(since_ms)));
            let at = now + fresh.ttl().saturating_sub(idle.unwrap_or_default());
            (lease, Deadline { at, idle_at: now, is_restored, ..fresh })
        };
        // Collecting builds a tree in one pass, which is many times faster than inserting.
        let leases: BTreeMap<_, _> = times.iter().map(deadline).collect();
        let queue = leases.iter().map(|(lease, deadline)| (deadline.at, *lease)).collect();
        Table {
            term,
            leases,
            queue,
            vacated: BTreeSet::new(),
            progress: Progress::inherit(now, clock, times),
            is_recording: false,
        }
    }

    fn apply(&mut self, change: LeaseChange, now: Moment) {
        match change {
            LeaseChange::Granted { lease, ttl_ms, granted_at } => {
                let deadline = Deadline::new(now, ttl_ms, granted_at);
                self.remove(lease);
                self.set(lease, deadline);
                self.progress.grant(lease, &deadline);
            }
            LeaseChange::Ended { lease } => self.remove(lease),
            LeaseChange::Vacated { lease } => {
                if let Some(deadline) = self.leases.get_mut(&lease) {
                    deadline.is_vacated = true;
                    self.vacated.insert(lease);
                }
            }
            LeaseChange::Clock => {}
        }
    }

    /// Returns the deadline of a lease, unless it is ending ([`LeaseRecord::is_ending`]).
    fn deadline(&self, lease: LeaseId) -> Result<Deadline, Error> {
        let found = self.leases.get(&lease).filter(|deadline| deadline.ttl_ms > 0);
        found.copied().ok_or(Error::LeaseNotFound(lease))
    }

    fn begin_expiry(&mut self, lease: LeaseId) -> Option<ExpiredLease> {
        let deadline = self.leases.get_mut(&lease)?;
        deadline.expiring = true;
        self.queue.remove(&(deadline.at, lease));
        Some(ExpiredLease { lease, granted_at: deadline.granted_at })
    }

    fn set(&mut self, lease: LeaseId, deadline: Deadline) {
        if let Some(former) = self.leases.insert(lease, deadline) {
            self.queue.remove(&(former.at, lease));
        }
        self.queue.insert((deadline.at, lease));
    }

    fn remove(&mut self, lease: LeaseId) {
        if let Some(deadline) = self.leases.remove(&lease) {
            self.queue.remove(&(deadline.at, lease));
            self.vacated.remove(&lease);
            self.progress.remove(lease, &deadline);
        }
    }
}

#[cfg(test)]
mod tests;
