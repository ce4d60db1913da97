//! Removes an entry that a put has detached from its session, by moving it to another lease or to none.
//!
//! Such an entry keeps its place in the queue, because its guard still passes. But the end of its session no longer
//! deletes it, so a caller that leaves the queue has to.

use bytes::Bytes;
use quorate_types::{
    CallOptions, Compare, CompareTarget, Error, KeyRange, KeyValue, LeaseId, Level, LockKey, Op, Operator,
    Range, Txn,
};

use crate::backend::SharedBackend;

/// The search for a session's detached entry in the queue of a lock.
pub struct DetachedEntry {
    /// The name of the lock.
    pub name: Bytes,
    /// The lease that the entry's key names.
    pub session: LeaseId,
}

impl DetachedEntry {
    /// The read that finds the entry.
    pub fn range(&self) -> Range {
        Range { keys_only: true, ..Range::new(LockKey::of_session(&self.name, self.session)) }
    }

    /// Returns the transaction that deletes the entry, if it is among the pairs that the read has `found`.
    pub fn deletion(&self, found: Vec<KeyValue>) -> Option<Txn> {
        let is_own = |kv: &KeyValue| LockKey::decode(&kv.key).is_some_and(|key| key.name == self.name);
        let entry = found.into_iter().find(|kv| is_own(kv) && kv.lease != self.session)?;

        // A later call of the same session may attach the entry again, and hold the lock with it.
        let is_still_detached = Compare {
            keys: KeyRange::key(entry.key.clone()),
            operator: Operator::NotEqual,
            target: CompareTarget::Lease(self.session),
        };
        Some(Txn {
            compares: vec![is_still_detached],
            then_ops: vec![Op::delete(entry.key)],
            else_ops: Vec::new(),
        })
    }

    /// Deletes the entry if there is one.
    pub(super) async fn delete(&self, api: &SharedBackend, options: CallOptions) -> Result<(), Error> {
        let found = api.range_with(self.range(), Level::Linearizable.into(), options.clone()).await?;
        if let Some(deletion) = self.deletion(found.result.kvs) {
            api.txn_with(deletion, options).await?;
        }
        Ok(())
    }
}
