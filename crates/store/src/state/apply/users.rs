//! Executes the commands that change users and roles.

use bytes::Bytes;
use quorate_types::{LeaseId, LockKey};

use super::{Abort, Execution, batch::ApplyBatch};
use crate::state::{AuthUpdate, LeaseRecord, Outcome, Rules, auth::op::AuthOp, leases::op::LeaseOp};

/// How many keys of a deleted user's lease are searched for the entry of a lock.
const SEARCHED_KEYS_MAX: u64 = 10_000;

impl Execution<'_> {
    pub(super) fn update_auth(&mut self, update: &AuthUpdate) -> Result<Outcome, Abort> {
        let before = self.batch.leases.auth.clone();
        for op in before.effects(update, self.batch.rules)? {
            self.batch.push_lease_op(op.into());
        }
        if self.batch.rules >= Rules::V4
            && let AuthUpdate::DeleteUser { user } = update
            && let Some(user) = before.user(user)
        {
            for record in self.batch.leases.owned_by(user.id) {
                self.end_with_owner(record)?;
            }
        }
        Ok(Outcome::Marker)
    }

    /// Ends a lease of a deleted user if it is a session, holds a lock, or has no keys. The leader deletes its keys in
    /// later commands. Any other lease stays, because its keys are data that other users may need and renew.
    fn end_with_owner(&mut self, record: LeaseRecord) -> Result<(), Abort> {
        let keys = self.batch.keys_of_lease(record.lease, SEARCHED_KEYS_MAX);
        if keys.is_empty() {
            self.batch.push_lease_op(LeaseOp::End { lease: record.lease });
        } else if record.session || self.has_lock_entry(record.lease, &keys)? {
            self.batch.push_lease_op(LeaseOp::Grant(record.ending()));
        }
        Ok(())
    }

    fn has_lock_entry(&self, lease: LeaseId, keys: &[Bytes]) -> Result<bool, Abort> {
        let mut reader = self.batch.record_reader();
        for found in
            keys.iter().filter(|key| LockKey::names_lease(key, lease)).filter_map(|key| self.batch.find(key))
        {
            if LockKey::is_certain_entry(&self.batch.record(&mut reader, &found)?.into_pair()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl ApplyBatch {
    /// Records that a membership entry has removed a member. Its disk holds the signing key, so the key is discarded,
    /// and the leader creates a new one.
    pub fn member_removed(&mut self) {
        if self.rules >= Rules::V4 && self.leases.auth.signing_key().is_some() {
            self.push_lease_op(AuthOp::SigningKey(None).into());
        }
    }
}
