//! Executes the commands that grant, age and end leases.

use std::time::Duration;

use quorate_types::{Granted, LeaseId, LogId, Revoked, mutant::Mutant};

use super::{Abort, Execution};
use crate::state::{
    Caller, Outcome, Rejection, Rules,
    command::{Expire, ExpiredLease, GrantLease, IdleLease, LeaseProgress},
    leases::{LeaseRecord, op::LeaseOp},
};

impl Execution<'_> {
    pub(crate) fn grant(&mut self, at: LogId, grant: &GrantLease, caller: &Caller) -> Result<Outcome, Abort> {
        let lease = match grant.lease {
            0 => self.batch.leases.generate_id(grant.generated_id_min, at.index),
            chosen => chosen,
        };
        let GrantLease { ttl_ms, session, .. } = *grant;
        self.batch.leases.check_grant(&GrantLease { lease, ..*grant }).map_err(Abort::Refused)?;
        if self.batch.rules >= Rules::V3
            && let Some(skip) = self.batch.leases.skip_past(grant.lease, at.index)
        {
            self.batch.push_lease_op(skip);
        }
        let granted = LeaseRecord { lease, ttl_ms, session, granted_at: at.index };
        self.batch.push_lease_op(LeaseOp::Grant(granted));
        if let Some(owner) = self.batch.leases.auth.owner_for(caller) {
            self.batch.push_lease_op(LeaseOp::Owner { lease, owner });
        }
        Ok(Outcome::Grant(Granted { id: lease, ttl: Duration::from_millis(ttl_ms) }))
    }

    pub(crate) fn revoke(&mut self, lease: LeaseId) -> Result<Outcome, Abort> {
        let record = self.batch.leases.get(lease).ok_or(Rejection::LeaseNotFound(lease))?;
        let mut deleted = self.end_lease(record);
        if self.batch.rules >= Rules::V3 && self.batch.leases.record(lease).is_some() {
            // The revocation is answered after its last step.
            deleted += self.batch.count_keys_of_lease(lease) as u64;
        }
        Ok(Outcome::Revoke(Revoked { deleted }))
    }

    /// Expires leases, or deletes the next batch of keys from leases that are already ending. Has no effect
    /// if the leader has changed since the expiry was detected, because the new leader may have renewed them.
    pub(crate) fn expire(&mut self, at: LogId, expire: &Expire) -> Outcome {
        if expire.term != at.term && !Mutant::ExpiredByOldLeader.is_on() {
            return Outcome::Expire { leases: 0, deleted: 0 };
        }
        let (mut leases, mut deleted) = (0, 0);
        for expired in &expire.leases {
            if let Some(record) = self.expired_lease(expired) {
                leases += 1;
                deleted += self.end_lease(record);
            }
        }
        Outcome::Expire { leases, deleted }
    }

    /// Looks up an expired lease. Returns `None` if it has since been removed, or if its id now belongs to a
    /// new lease.
    fn expired_lease(&self, expired: &ExpiredLease) -> Option<LeaseRecord> {
        let record = self.batch.leases.record(expired.lease)?;
        // A `granted_at` of 0 means unknown, because older versions did not store it. One member may know the
        // value while another does not, so a 0 in either the command or the record must count as a match.
        let (expected, granted_at) = (expired.granted_at, record.granted_at);
        (expected == 0 || granted_at == 0 || expected == granted_at).then_some(record)
    }

    /// Removes a lease and deletes its keys. Returns the number of deleted keys.
    ///
    /// If the lease has more keys than the command may delete, it stays in the table, marked as ending: no
    /// request can use it, and the leader proposes further commands to delete the remaining keys.
    fn end_lease(&mut self, record: LeaseRecord) -> u64 {
        let lease = record.lease;
        let mut keys = self.batch.keys_of_lease(lease, self.budget.deletes_left());
        let deleted = keys.iter().take_while(|key| self.budget.delete(key).is_ok()).count();
        let has_more = deleted < keys.len();
        keys.truncate(deleted);
        keys.into_iter().for_each(|key| self.remove(key));
        self.batch.push_lease_op(match has_more {
            true => LeaseOp::Grant(record.ending()),
            false => LeaseOp::End { lease },
        });
        deleted as u64
    }

    /// Records the countdowns of leases. Has no effect if the leader has changed since it measured them,
    /// because the new leader may have renewed the leases.
    pub(crate) fn record_progress(&mut self, at: LogId, progress: &LeaseProgress) -> Outcome {
        if progress.term != at.term {
            return Outcome::Marker;
        }
        self.batch.push_lease_op(LeaseOp::Clock { now_ms: progress.clock_ms });
        for &IdleLease { lease, since_ms } in &progress.idle {
            // The id may since have passed to a new lease, which the leader renews without a log entry.
            let is_meant = |record: LeaseRecord| record.granted_at <= progress.applied_index;
            if self.batch.leases.get(lease).is_some_and(is_meant) {
                self.batch.push_lease_op(LeaseOp::Idle { lease, since_ms });
            }
        }
        for &lease in &progress.resumed {
            self.batch.push_lease_op(LeaseOp::Resume { lease });
        }
        Outcome::Marker
    }
}
