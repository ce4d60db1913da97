//! Estimates the work of a command before it enters the log.

use quorate_types::{Delete, KeyRange};

use super::{BYTES_COPIED_MAX, Budget, may_be_large};
use crate::state::{
    EtcdOp, EtcdTxn, Operation, Rejection, Rules,
    core::{Core, Walk},
};

/// The size of a tombstone without its key.
const TOMBSTONE_BYTES: usize = 8;

/// What applying a command to the present state would take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CostEstimate {
    /// Set if the command is certain to be refused. Work that depends on a compare, a value, or an earlier
    /// delete in the same command is checked only during apply.
    pub refusal: Option<Rejection>,
    /// The size of the tombstones that the command's first delete may write.
    pub tombstone_bytes: usize,
    /// The size of the stored values that the command may copy. Counting stops beyond [`BYTES_COPIED_MAX`].
    pub copied_bytes: u64,
}

pub(crate) fn estimate_cost(core: &Core, rules: Rules, op: &Operation) -> CostEstimate {
    let Some(txn) = EtcdTxn::of(op) else { return CostEstimate::default() };
    let mut estimator = Estimator { core, rules, op, budget: Budget::of(rules, op), tombstone_bytes: 0 };
    let certain = if txn.compares.is_empty() { &txn.then_ops[..] } else { &[] };
    let refusal = estimator.check(certain).err();
    if refusal.is_none() && estimator.tombstone_bytes == 0 {
        estimator.measure_first_delete(&txn);
    }
    CostEstimate {
        refusal,
        tombstone_bytes: estimator.tombstone_bytes,
        copied_bytes: copied_bytes(core, &txn),
    }
}

/// Returns the size of the values that a transaction copies in its more expensive branch.
fn copied_bytes(core: &Core, txn: &EtcdTxn) -> u64 {
    let in_branch = |ops: &[EtcdOp]| {
        let mut bytes = 0;
        for op in ops {
            bytes += match op {
                _ if bytes > BYTES_COPIED_MAX => break,
                EtcdOp::Put(put) if put.keep_value => value_bytes(core, &put.put.key).unwrap_or(0),
                EtcdOp::Txn(nested) => copied_bytes(core, nested),
                _ => 0,
            };
        }
        bytes
    };
    in_branch(&txn.then_ops).max(in_branch(&txn.else_ops))
}

/// Returns the size of a key's value, if the key exists and can be read.
fn value_bytes(core: &Core, key: &[u8]) -> Option<u64> {
    let revision = core.published.read().head.revision;
    let version = core.find(key, revision).ok()??;
    Some(core.load(version, revision).ok()?.value.len() as u64)
}

struct Estimator<'a> {
    core: &'a Core,
    rules: Rules,
    op: &'a Operation,
    budget: Budget,
    tombstone_bytes: usize,
}

impl Estimator<'_> {
    /// Charges operations that are certain to run, up to the first delete.
    fn check(&mut self, ops: &[EtcdOp]) -> Result<(), Rejection> {
        for op in ops {
            match op {
                EtcdOp::Put(_) => {}
                EtcdOp::Range(_) if may_be_large(self.rules, self.op) => {}
                EtcdOp::Range(read) if read.range.revision == 0 => {
                    self.visit(&read.range.keys, |_| self.budget.visit(1))?;
                }
                EtcdOp::Delete(delete) => return self.delete(delete),
                // These are checked during apply instead. A requested revision may be compacted, in which case
                // the client must get `Compacted` rather than `TooMuchWork`.
                EtcdOp::Range(_) | EtcdOp::Txn(_) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Measures the first delete that finds keys in a range, whichever branch it is in.
    fn measure_first_delete(&mut self, txn: &EtcdTxn) {
        for op in txn.ops() {
            match op {
                _ if self.tombstone_bytes > 0 => return,
                // The delete may never run, so exceeding the budget only ends the measurement.
                EtcdOp::Delete(delete) if delete.keys.single().is_none() => drop(self.delete(delete)),
                EtcdOp::Txn(nested) => self.measure_first_delete(nested),
                _ => {}
            }
        }
    }

    fn delete(&mut self, delete: &Delete) -> Result<(), Rejection> {
        let mut bytes = 0;
        let charged = self.visit(&delete.keys, |key| {
            bytes += TOMBSTONE_BYTES + key.len();
            self.budget.delete(key)
        });
        self.tombstone_bytes = bytes;
        charged
    }

    /// Calls `count` for each existing key in a range. Stops early if the revision is compacted in the
    /// meantime.
    fn visit(
        &self,
        keys: &KeyRange,
        mut count: impl FnMut(&[u8]) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let revision = self.core.published.read().head.revision;
        let mut found = Walk::new(self.core, keys, revision, None).map_while(Result::ok);
        found.try_for_each(|found| count(&found.key))
    }
}
