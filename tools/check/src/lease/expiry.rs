//! Finds reads of a key whose lease should have expired.
//!
//! A leader that has seen all keep-alives expires a lease on time. A fault or an election delays the expiry, in etcd
//! by a whole TTL. The allowance then starts again, and counts only the time in which the cluster was seen to serve.

use super::LATE_MAX;
use crate::history::{Fault, Nanos, Operation};

/// The longest time between two reads that counts as served. A longer one may be a stall of the whole machine.
const GAP_MAX: Nanos = 1_000_000_000;

/// The grant or keep-alive that extended a lease the furthest.
pub(super) struct LastRenewal<'a> {
    pub operation: &'a Operation,
    /// The longest time that its TTL can last on the history's clock.
    pub ttl: Nanos,
    /// The lease's keep-alives with an unknown outcome. Each may add a TTL.
    pub open: &'a [&'a Operation],
}

impl LastRenewal<'_> {
    /// Returns the first read that came too late. `found` has the linearizable reads that found one of the lease's
    /// keys, in call order.
    pub fn late_read<'r>(&self, found: &[&'r Operation], faults: &[Fault]) -> Option<&'r Operation> {
        self.late_without_faults(found, faults).or_else(|| self.late_after_faults(found, faults))
    }

    fn late_without_faults<'r>(&self, found: &[&'r Operation], faults: &[Fault]) -> Option<&'r Operation> {
        if !self.open.is_empty() {
            return None;
        }
        let end = self.operation.ret.saturating_add(self.ttl).saturating_add(LATE_MAX);
        found.iter().copied().find(|read| read.call > end && is_calm(self.operation, read, faults))
    }

    fn late_after_faults<'r>(&self, found: &[&'r Operation], faults: &[Fault]) -> Option<&'r Operation> {
        // Each keep-alive with an unknown outcome may have started the TTL again.
        let lives = 1 + self.open.len() as u64;
        let allowance = self.ttl.saturating_add(self.ttl / 2).saturating_mul(lives).saturating_add(LATE_MAX);
        let renewed = self.open.iter().map(|open| open.ret).fold(self.operation.ret, Nanos::max);

        // A fault or an election may restart the TTL, so only an unbroken calm stretch counts.
        let mut served: Nanos = 0;
        for pair in found.windows(2).filter(|pair| pair[0].call > renewed) {
            let (earlier, read) = (pair[0], pair[1]);
            if is_calm(earlier, read, faults) {
                served += read.call.saturating_sub(earlier.call).min(GAP_MAX);
            } else {
                served = 0;
            }
            if served > allowance {
                return Some(read);
            }
        }
        None
    }
}

/// Returns whether both operations were answered in one term, with no fault from the first to the last.
fn is_calm(first: &Operation, last: &Operation, faults: &[Fault]) -> bool {
    let term = |operation: &Operation| operation.seen.map_or(0, |seen| seen.term);
    let overlaps = |fault: &Fault| fault.from <= last.ret && fault.to.is_none_or(|to| to >= first.call);
    term(first) > 0 && term(first) == term(last) && !faults.iter().any(overlaps)
}
