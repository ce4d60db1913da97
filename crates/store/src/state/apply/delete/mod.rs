//! Executes deletes.

use bytes::Bytes;
use quorate_types::{Delete, DeleteResult, KeyRange, Revision};

use super::{Abort, Execution, batch::Sweep};
use crate::state::format::block::RecordId;

impl Execution<'_> {
    /// Deletes a range. Its keys are charged first, so that a refusal costs no memory.
    pub(crate) fn delete(&mut self, delete: &Delete) -> Result<DeleteResult, Abort> {
        self.charge_just_deleted(&self.budget, &delete.keys)?;

        let (mut keys, mut claimed, mut deleted) = (Vec::new(), Vec::new(), 0);
        for found in self.batch.range(&delete.keys, Revision::MAX) {
            let found = found?;
            self.budget.delete(&found.key)?;
            deleted += 1;
            if self.is_claimed(&found.key) {
                claimed.push(Bytes::copy_from_slice(&found.key));
            }
            if !self.budget.has_deleted_many() {
                keys.push(found);
            }
        }

        if keys.len() as u64 == deleted {
            let prev_kvs = if delete.prev_kv { self.previous_pairs(&keys)? } else { Vec::new() };
            keys.into_iter().for_each(|found| self.remove(found.key));
            return Ok(DeleteResult { deleted, prev_kvs });
        }

        if delete.prev_kv {
            self.answer.defer();
        }
        claimed.iter().for_each(|key| self.drop_claims(key));
        self.sweep(&delete.keys, deleted as u32);
        Ok(DeleteResult { deleted, prev_kvs: Vec::new() })
    }

    /// Deletes a range that has `count` keys. The effect is the same as that of removing each.
    fn sweep(&mut self, keys: &KeyRange, count: u32) {
        let first = RecordId { main: self.batch.head.revision + 1, sub: self.changes };
        self.changes += count;
        self.batch.sweeps.push(Sweep { keys: keys.clone(), first, count });
    }
}

#[cfg(test)]
mod tests;
