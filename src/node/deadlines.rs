//! The deadlines of client leases. Only the leader tracks them, on its own clock.
//!
//! A new leader starts tracking once it has applied the first entry of its term, and gives every
//! lease its full time to live. It does not know the deadlines of the previous leader, but all of
//! them are earlier than the new ones. From then on, each commit updates the table. A former leader
//! may still track deadlines, but cannot expire a lease: its proposals carry its old term, so the
//! state machine ignores them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::env::Moment;
use quorate_store::state::{ExpiredLease, LeaseChange, LeaseRecord};
use quorate_types::{Error, LeaseId};

/// The deadlines of all leases. Empty unless this member is the leader. Bounded by the number of
/// leases in the cluster.
#[derive(Default)]
pub struct Deadlines {
    table: Mutex<Option<Table>>,
}

/// The deadlines that the leader of `term` tracks.
struct Table {
    term: u64,
    leases: BTreeMap<LeaseId, Deadline>,
    /// Leases by deadline, except those that are expiring.
    queue: BTreeSet<(Moment, LeaseId)>,
}

#[derive(Clone, Copy)]
struct Deadline {
    at: Moment,
    ttl: Duration,
    /// The log index of the grant. It distinguishes a lease from an earlier one with the same id.
    granted_at: u64,
    /// Whether the lease's expiry is being proposed.
    expiring: bool,
}

impl Deadlines {
    /// The term in which this member tracks leases.
    pub fn term(&self) -> Option<u64> {
        self.table.lock().as_ref().map(|table| table.term)
    }

    /// Starts tracking the leases returned by `leases`, each with its full time to live. The closure runs
    /// under the lock that [`Deadlines::update`] takes, so no commit can be missed while the table is being
    /// built.
    pub fn start(&self, term: u64, now: Moment, leases: impl FnOnce() -> Vec<LeaseRecord>) {
        let mut table = self.table.lock();
        let mut started = Table { term, leases: BTreeMap::new(), queue: BTreeSet::new() };
        for LeaseRecord { lease, ttl_ms, granted_at, .. } in leases() {
            started.set(lease, granted_at, Duration::from_millis(ttl_ms), now);
        }
        *table = Some(started);
    }

    pub fn stop(&self) {
        *self.table.lock() = None;
    }

    /// Applies the changes of a commit.
    pub fn update(&self, changes: &[LeaseChange], now: Moment) {
        if changes.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        let Some(table) = table.as_mut() else { return };
        for change in changes {
            match *change {
                LeaseChange::Granted { lease, ttl_ms, granted_at } => {
                    table.set(lease, granted_at, Duration::from_millis(ttl_ms), now);
                }
                LeaseChange::Ended { lease } => table.remove(lease),
            }
        }
    }

    /// Extends a lease to `from` plus its TTL and returns the TTL. Returns `None` while the lease's
    /// expiry is being proposed: retry once the outcome is known.
    ///
    /// # Errors
    /// `NoLeader` if this member does not track leases in `term`. `LeaseNotFound` if the lease does
    /// not exist or is being deleted.
    pub fn renew(&self, lease: LeaseId, term: u64, from: Moment) -> Result<Option<Duration>, Error> {
        let mut table = self.table.lock();
        let table = tracked_in(term, &mut table)?;
        let Deadline { at, ttl, granted_at, expiring } = table.deadline(lease)?;
        // A delayed keep-alive must not undo the extension granted by a more recent keep-alive.
        if !expiring && from + ttl > at {
            table.set(lease, granted_at, ttl, from);
        }
        Ok((!expiring).then_some(ttl))
    }

    /// The remaining time of a lease. Fails like [`Deadlines::renew`].
    pub fn remaining(&self, lease: LeaseId, term: u64, now: Moment) -> Result<Duration, Error> {
        Ok(tracked_in(term, &mut self.table.lock())?.deadline(lease)?.at.since(now))
    }

    /// Returns expired leases, earliest first, stopping at the first one that `accept` rejects.
    /// They cannot be renewed until they are passed to [`Deadlines::put_back`].
    pub fn take_expired(&self, now: Moment, mut accept: impl FnMut(LeaseId) -> bool) -> Vec<ExpiredLease> {
        let mut table = self.table.lock();
        let Some(table) = table.as_mut() else { return Vec::new() };
        let mut expired = Vec::new();
        while let Some(&(at, lease)) = table.queue.first() {
            if at > now || !accept(lease) {
                break;
            }
            table.queue.pop_first();
            if let Some(deadline) = table.leases.get_mut(&lease) {
                deadline.expiring = true;
                expired.push(ExpiredLease { lease, granted_at: deadline.granted_at });
            }
        }
        expired
    }

    /// Requeues leases whose expiry could not be proposed. They remain due, but can be renewed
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
            }
        }
    }
}

fn tracked_in(term: u64, table: &mut Option<Table>) -> Result<&mut Table, Error> {
    table.as_mut().filter(|table| table.term == term).ok_or(Error::NoLeader)
}

impl Table {
    /// Returns the deadline of a lease, unless it is ending ([`LeaseRecord::is_ending`]).
    fn deadline(&self, lease: LeaseId) -> Result<Deadline, Error> {
        let found = self.leases.get(&lease).filter(|deadline| !deadline.ttl.is_zero());
        found.copied().ok_or(Error::LeaseNotFound(lease))
    }

    fn set(&mut self, lease: LeaseId, granted_at: u64, ttl: Duration, from: Moment) {
        self.remove(lease);
        let at = from + ttl;
        self.leases.insert(lease, Deadline { at, ttl, granted_at, expiring: false });
        self.queue.insert((at, lease));
    }

    fn remove(&mut self, lease: LeaseId) {
        if let Some(deadline) = self.leases.remove(&lease) {
            self.queue.remove(&(deadline.at, lease));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_origin(Duration::from_secs(seconds))
    }

    /// Starts tracking leases with the given TTLs (in milliseconds) in term 7, at second 100.
    fn tracking(ttls: &[(LeaseId, u64)]) -> Deadlines {
        let deadlines = Deadlines::default();
        let record = |&(lease, ttl_ms)| LeaseRecord { lease, ttl_ms, session: false, granted_at: lease };
        deadlines.start(7, at(100), || ttls.iter().map(record).collect());
        deadlines
    }

    fn take(deadlines: &Deadlines, now: Moment, accept: impl FnMut(LeaseId) -> bool) -> Vec<LeaseId> {
        deadlines.take_expired(now, accept).into_iter().map(|expired| expired.lease).collect()
    }

    fn expired(lease: LeaseId) -> ExpiredLease {
        ExpiredLease { lease, granted_at: lease }
    }

    #[test]
    fn a_new_leader_resets_ttls_and_expires_leases_in_order() {
        let deadlines = tracking(&[(1, 3000), (2, 1000), (3, 9000)]);
        let none: [LeaseId; 0] = [];
        assert_eq!(take(&deadlines, at(100), |_| true), none);
        assert_eq!(take(&deadlines, at(103), |_| true), [2, 1]);
        assert_eq!(take(&deadlines, at(103), |_| true), none, "their expiry is being proposed");
        deadlines.put_back(&[expired(2), expired(1)]);
        assert_eq!(take(&deadlines, at(103), |lease| lease == 2), [2], "the second is rejected");
    }

    #[test]
    fn a_keep_alive_never_shortens_a_lease() {
        let deadlines = tracking(&[(1, 3000)]);
        let ttl = Duration::from_secs(3);
        assert_eq!(deadlines.renew(1, 7, at(101)), Ok(Some(ttl)));
        assert_eq!(deadlines.renew(1, 7, at(90)), Ok(Some(ttl)), "a delayed keep-alive");
        assert_eq!(deadlines.remaining(1, 7, at(102)), Ok(Duration::from_secs(2)));
        assert_eq!(deadlines.renew(2, 7, at(101)), Err(Error::LeaseNotFound(2)));
        assert_eq!(deadlines.renew(1, 8, at(101)), Err(Error::NoLeader), "another term");
        assert_eq!(take(&deadlines, at(104), |_| true), [1]);
        assert_eq!(deadlines.renew(1, 7, at(104)), Ok(None));
        deadlines.update(&[LeaseChange::Ended { lease: 1 }], at(104));
        assert_eq!(deadlines.renew(1, 7, at(104)), Err(Error::LeaseNotFound(1)));
        deadlines.stop();
        assert_eq!(deadlines.renew(1, 7, at(104)), Err(Error::NoLeader));
    }

    #[test]
    fn a_lease_that_is_granted_again_does_not_expire_with_the_old_one() {
        let deadlines = tracking(&[(1, 1000)]);
        let first = deadlines.take_expired(at(101), |_| true);
        deadlines.update(&[LeaseChange::Ended { lease: 1 }], at(101));
        deadlines.update(&[LeaseChange::Granted { lease: 1, ttl_ms: 9000, granted_at: 77 }], at(101));
        deadlines.put_back(&first);
        assert_eq!(take(&deadlines, at(109), |_| true), [0; 0]);
        assert_eq!(deadlines.take_expired(at(110), |_| true), [ExpiredLease { lease: 1, granted_at: 77 }]);
    }

    #[test]
    fn a_new_leader_resumes_deleting_a_large_lease() {
        let deadlines = tracking(&[(1, 0)]);
        assert_eq!(deadlines.renew(1, 7, at(100)), Err(Error::LeaseNotFound(1)));
        assert_eq!(deadlines.remaining(1, 7, at(100)), Err(Error::LeaseNotFound(1)));
        assert_eq!(take(&deadlines, at(100), |_| true), [1]);
        deadlines.update(&[LeaseChange::Granted { lease: 1, ttl_ms: 0, granted_at: 1 }], at(100));
        assert_eq!(take(&deadlines, at(100), |_| true), [1], "the next step");
    }

    #[test]
    fn commits_update_the_table_only_while_this_member_tracks_leases() {
        let deadlines = tracking(&[]);
        let granted = [LeaseChange::Granted { lease: 5, ttl_ms: 1000, granted_at: 5 }];
        deadlines.update(&granted, at(200));
        assert_eq!(take(&deadlines, at(201), |_| true), [5]);
        let idle = Deadlines::default();
        idle.update(&granted, at(200));
        assert_eq!((idle.term(), take(&idle, at(300), |_| true)), (None, vec![]));
    }
}
