//! T4, leases: a lease expires neither early nor late, and its keys are deleted in one revision.
//!
//! **Not early.** An acknowledged keep-alive extends the lease from the time it reaches the leader,
//! which cannot be before the client's call. Unless it is revoked, the lease must therefore last for a
//! full TTL after that call. Expiry is observed when a keep-alive reports it, when a read no longer
//! finds one of the lease's keys, or when a watch reports that key's deletion. A key counts only if
//! nothing but the lease could have deleted it.
//!
//! **Not late.** A linearizable read must not find any of the lease's keys once TTL + [`LATE_MAX`] has passed since
//! the last grant or keep-alive response. Faults, elections and keep-alives with an unknown outcome extend this
//! allowance ([`expiry`]). After an acknowledged revocation, the keys must be gone at once.

mod expiry;
mod keys;

use std::collections::BTreeMap;

use self::{
    expiry::LastRenewal,
    keys::{Keys, Observations},
};
use super::{
    Findings,
    coverage::Guarantee,
    history::{Action, History, Nanos, Operation, Outcome},
    promises::{Broken, Promises},
};

/// How late a lease may expire, in nanoseconds. The leader looks for expired leases twice a second, and
/// expiring one requires a log entry. Most of the allowance is slack for busy machines.
pub const LATE_MAX: Nanos = 5_000_000_000;

pub fn check(history: &History, findings: &mut Findings) {
    let mut leases: BTreeMap<u64, Lease> = BTreeMap::new();
    for operation in &history.operations {
        if let Some(lease) = lease_of(&operation.action) {
            leases.entry(lease).or_default().add(operation);
        }
    }
    if leases.is_empty() {
        return;
    }

    findings.coverage.list(&[Guarantee::LeaseLifetime, Guarantee::LeaseExpiry]);
    // Leases without keys, such as those of locks, cannot show the other guarantees.
    if history.operations.iter().any(|operation| matches!(operation.action, Action::Attach { .. })) {
        findings.coverage.list(&[Guarantee::LeaseRevocation, Guarantee::LeaseEnd, Guarantee::LeaseKeys]);
    }

    let keys = Keys::new(history);
    let mut promises = Promises { findings, faults: &history.faults, subject: "leases" };
    for (id, lease) in leases {
        // If an id was granted twice, observations may belong to either lease.
        if lease.grants > 1 {
            continue;
        }

        let observations = keys.observations(id);
        let by_absence = [Guarantee::LeaseLifetime, Guarantee::LeaseEnd, Guarantee::LeaseKeys];
        promises.lacks(&by_absence, observations.unordered, "observation of a missing key", "revision");

        let mut check = Check { history, id, lease, observations, promises: &mut promises };
        check.not_early();
        check.not_revived();
        check.not_late();
        check.revoked();
        check.deleted_together();
    }
}

fn lease_of(action: &Action) -> Option<u64> {
    match action {
        Action::Grant { lease, .. } => *lease,
        Action::KeepAlive { lease, .. } | Action::Revoke { lease } | Action::Attach { lease, .. } => {
            Some(*lease)
        }
        _ => None,
    }
}

fn lacks_term(operation: &Operation) -> bool {
    operation.seen.is_none_or(|seen| seen.term == 0)
}

fn seconds(time: Nanos) -> String {
    format!("{:.3} s", time as f64 / 1e9)
}

/// The operations on one lease, in call order.
#[derive(Default)]
struct Lease<'a> {
    /// Number of grants with this id.
    grants: u64,
    /// The grant and the keep-alives that extended the lease, each with its TTL.
    extended: Vec<(&'a Operation, Nanos)>,
    /// Keep-alives that reported the lease as gone.
    ended: Vec<&'a Operation>,
    /// Time of the first attempt to revoke the lease, whatever its outcome.
    revoked: Option<Nanos>,
    /// The first revocation that was acknowledged.
    revocation: Option<&'a Operation>,
    /// Keep-alives with an unknown outcome. Each may extend the lease once, at any time.
    open: Vec<&'a Operation>,
}

impl<'a> Lease<'a> {
    fn add(&mut self, operation: &'a Operation) {
        match (&operation.action, &operation.outcome) {
            (_, Outcome::Fail(_)) => {}
            (Action::Grant { ttl, .. }, Outcome::Ok) => {
                self.grants += 1;
                self.extended.push((operation, *ttl));
            }
            (Action::KeepAlive { ttl: Some(0), .. }, Outcome::Ok) => self.ended.push(operation),
            (Action::KeepAlive { ttl: Some(ttl), .. }, Outcome::Ok) => self.extended.push((operation, *ttl)),
            (Action::KeepAlive { .. }, _) => self.open.push(operation),
            (Action::Revoke { .. }, _) => {
                self.revoked = Some(self.revoked.unwrap_or(Nanos::MAX).min(operation.call));
                self.revocation = self.revocation.or(operation.is_ok().then_some(operation));
            }
            _ => {}
        }
    }
}

struct Check<'a, 'b, 'c> {
    history: &'a History,
    id: u64,
    lease: Lease<'a>,
    observations: Observations<'a>,
    promises: &'b mut Promises<'c>,
}

impl Check<'_, '_, '_> {
    /// Returns the shortest time, on the history's clock, that a TTL can last if the leader's clock
    /// is fast but within its bound.
    fn shortest(&self, ttl: Nanos) -> Nanos {
        let bound = self.history.about.clock_bound.unwrap_or(0.0).clamp(0.0, 1.0);
        ttl.saturating_sub(((ttl as f64) * bound) as Nanos)
    }

    /// Checks that the lease did not expire before its TTL had elapsed.
    fn not_early(&mut self) {
        let mut gone: Vec<(Nanos, Vec<u64>, String)> = vec![];
        for operation in &self.lease.ended {
            let evidence = format!("a keep-alive reported it gone by {}", seconds(operation.ret));
            gone.push((operation.ret, vec![operation.index], evidence));
        }
        for missing in &self.observations.missing {
            let evidence =
                format!("{} was gone by {} ({})", missing.key, seconds(missing.at), missing.source());
            gone.push((missing.at, missing.operation.into_iter().collect(), evidence));
        }

        self.promises.checked("not-early", self.lease.extended.len() as u64);

        // The leader starts a TTL no earlier than the call, so the call gives the earliest time at
        // which the lease may end.
        let ends =
            self.lease.extended.iter().map(|(by, ttl)| (by.call.saturating_add(self.shortest(*ttl)), *by));
        let Some((end, by)) = ends.max_by_key(|(end, _)| *end) else { return };

        // Once a revocation has been called, the lease may rightly be gone.
        let revoked = self.lease.revoked;
        let unexplained = gone.into_iter().filter(|(at, ..)| revoked.is_none_or(|revoked| revoked > *at));
        let first = unexplained.min_by_key(|(at, ..)| *at);

        // The guarantee was tested if the lease was seen to end, or if keep-alives carried it beyond its first TTL.
        let has_outlived_ttl =
            self.lease.extended.first().is_some_and(|(grant, ttl)| by.call > grant.ret.saturating_add(*ttl));
        self.promises.chances(Guarantee::LeaseLifetime, u64::from(first.is_some() || has_outlived_ttl));

        let Some((at, operations, evidence)) = first.filter(|(at, ..)| *at < end) else { return };
        let why = format!(
            "operation {} extended lease {} until {}, but {evidence}",
            by.index,
            self.id,
            seconds(end)
        );

        let operations = [by.index].into_iter().chain(operations).collect();
        let broken = Broken { anomaly: "lease-early", why, operations, clock: Some((by.call.min(at), end)) };
        self.promises.broken("not-early", broken);
    }

    /// Checks that the lease was not extended after it was reported as gone.
    fn not_revived(&mut self) {
        // `not_early` reports a keep-alive that succeeds after the lease's keys have gone.
        if let Some(gone) = self.observations.missing.iter().map(|missing| missing.at).min() {
            let answered = self.lease.extended.iter().map(|(by, _)| by).chain(&self.lease.ended);
            let late = answered.filter(|keep_alive| keep_alive.call > gone).count();
            self.promises.chances(Guarantee::LeaseEnd, late as u64);
        }

        let ended = self.lease.ended.iter().min_by_key(|operation| operation.ret);
        let Some(ended) = ended else { return };

        let later = self.lease.extended.iter().find(|(by, _)| by.call > ended.ret);
        self.promises.checked("not-revived", 1);
        if let Some((by, _)) = later {
            let why = format!(
                "operation {} extended lease {} after operation {} had reported it gone",
                by.index, self.id, ended.index
            );
            let operations = vec![ended.index, by.index];
            let broken = Broken { anomaly: "lease-revived", why, operations, clock: None };
            self.promises.broken("not-revived", broken);
        }
    }

    /// Checks that the lease's keys were deleted soon after its TTL elapsed.
    fn not_late(&mut self) {
        // The leader starts a TTL no later than the answer, so the answer gives the latest time at
        // which the lease is due.
        let last = self.lease.extended.iter().max_by_key(|(by, ttl)| by.ret.saturating_add(*ttl));
        let Some(&(last, ttl)) = last else { return };

        // Without a term, an election that delayed the expiry would go unnoticed.
        if lacks_term(last) {
            let is_observed = !self.observations.found.is_empty() || !self.observations.missing.is_empty();
            self.promises.lacks(&[Guarantee::LeaseExpiry], usize::from(is_observed), "lease", "term");
            return;
        }
        self.count_unjudged_reads(last.ret.saturating_add(ttl).saturating_add(LATE_MAX));

        // The leader's clock may be slow by as much as it may be fast.
        let longest = ttl.saturating_add(ttl - self.shortest(ttl));
        let renewal = LastRenewal { operation: last, ttl: longest, open: &self.lease.open };
        let late = renewal.late_read(&self.observations.found, &self.history.faults);

        let has_expired = self.lease.revoked.is_none() && !self.observations.missing.is_empty();
        let tests = u64::from(has_expired || late.is_some());
        self.promises.checked("not-late", tests);
        self.promises.chances(Guarantee::LeaseExpiry, tests);

        let Some(read) = late else { return };
        let why = format!(
            "operation {} found a key of lease {} at {}, but operation {} had extended the lease only until {}",
            read.index,
            self.id,
            seconds(read.call),
            last.index,
            seconds(last.ret.saturating_add(ttl))
        );

        // A wrong clock excuses only the time that was counted, and no fault falls into that.
        let operations = vec![last.index, read.index];
        self.promises.broken("not-late", Broken { anomaly: "lease-late", why, operations, clock: None });
    }

    /// Records the reads that found a key after `due`, but that a missing field keeps from proving the lease late.
    fn count_unjudged_reads(&mut self, due: Nanos) {
        for read in self.observations.found.iter().filter(|read| read.call > due) {
            let in_endless_fault =
                self.history.faults.iter().any(|fault| fault.to.is_none() && fault.from <= read.ret);
            self.promises.lacks(&[Guarantee::LeaseExpiry], usize::from(lacks_term(read)), "read", "term");
            self.promises.lacks(
                &[Guarantee::LeaseExpiry],
                usize::from(in_endless_fault),
                "read after a fault",
                "to",
            );
        }
    }

    /// Checks that no read found a key of the lease after its revocation was acknowledged.
    fn revoked(&mut self) {
        let Some(revocation) = self.lease.revocation else { return };
        let kept = self.observations.found.iter().find(|read| read.call > revocation.ret);

        // The guarantee was tested only if a read looked for a key after the revocation.
        let mut missed_by_reads = self.observations.missing.iter().filter(|missing| !missing.is_event());
        let is_gone = missed_by_reads.any(|missing| missing.at > revocation.ret);
        if is_gone || kept.is_some() {
            self.promises.checked("revoked", 1);
            self.promises.chances(Guarantee::LeaseRevocation, 1);
        }

        let Some(read) = kept else { return };
        let why = format!(
            "operation {} found a key of lease {} after operation {} had revoked the lease",
            read.index, self.id, revocation.index
        );
        let operations = vec![revocation.index, read.index];
        let broken = Broken { anomaly: "lease-not-revoked", why, operations, clock: None };
        self.promises.broken("revoked", broken);
    }

    /// Checks that all keys of the lease were deleted in one revision.
    fn deleted_together(&mut self) {
        // Only a watch reports the revision of a deletion.
        let mut deleted =
            self.observations.missing.iter().filter(|missing| missing.revision > 0 && missing.is_event());
        let Some(first) = deleted.next() else { return };

        let has_several_keys = deleted.clone().any(|other| other.key != first.key);
        self.promises.checked("at-once", 1);
        self.promises.chances(Guarantee::LeaseKeys, u64::from(has_several_keys));

        if let Some(other) = deleted.find(|other| other.revision != first.revision) {
            let why = format!(
                "the keys of lease {} were deleted in several revisions: {} at {}, {} at {}",
                self.id, first.key, first.revision, other.key, other.revision
            );
            let broken = Broken { anomaly: "lease-split", why, operations: vec![], clock: None };
            self.promises.broken("at-once", broken);
        }
    }
}

#[cfg(test)]
mod tests;
