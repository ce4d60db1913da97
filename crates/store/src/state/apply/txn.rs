//! Executes transactions: evaluates the compares, then runs one of the two branches.
//!
//! Every operation sees the effects of the earlier ones in the same command. So do the compares of
//! a nested transaction.

use std::cmp::Ordering;

use quorate_types::{Compare, CompareTarget, Op, OpResult, Operator, Txn, TxnResult};

use super::{Abort, Execution};
use crate::state::{
    core::FoundKey,
    format::block::{Record, RecordId, RecordMeta},
};

impl Execution<'_> {
    pub(crate) fn txn(&mut self, txn: &Txn) -> Result<TxnResult, Abort> {
        let succeeded = self.all_hold(&txn.compares)?;
        let ops = if succeeded { &txn.then_ops } else { &txn.else_ops };
        let results = ops.iter().map(|op| self.op(op)).collect::<Result<_, _>>()?;
        Ok(TxnResult { succeeded, results })
    }

    /// Whether all compares hold. Stops at the first that fails.
    pub(crate) fn all_hold(&self, compares: &[Compare]) -> Result<bool, Abort> {
        for compare in compares {
            let mut reader = self.batch.record_reader();
            let keys = self.visit(&self.budget, &compare.keys, 0)?;
            if !holds(compare, keys, |found| self.read(&self.budget, &mut reader, found))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn op(&mut self, op: &Op) -> Result<OpResult, Abort> {
        match op {
            Op::Put(put) => self.put(put).map(OpResult::Put),
            Op::Delete(delete) => self.delete(delete).map(OpResult::Delete),
            Op::Range(range) => self.answer_part(|budget| self.range(budget, range)).map(OpResult::Range),
            Op::Txn(txn) => self.txn(txn).map(OpResult::Txn),
        }
    }
}

/// Evaluates a compare on `keys`, the existing keys in its range. It must hold for each. If there are none,
/// it is evaluated once, as if for a key that does not exist.
pub(crate) fn holds<E>(
    compare: &Compare,
    keys: impl Iterator<Item = Result<FoundKey, E>>,
    mut read: impl FnMut(&FoundKey) -> Result<Record, E>,
) -> Result<bool, E> {
    let mut keys = keys.peekable();
    if keys.peek().is_none() {
        return Ok(accepts(compare.operator, order(&compare.target, None, read)?));
    }
    for found in keys {
        if !accepts(compare.operator, order(&compare.target, Some(&found?), &mut read)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Orders the stored property of a key relative to the operand. Returns `None` when comparing the value
/// of a key that does not exist, in which case no compare holds.
fn order<E>(
    target: &CompareTarget,
    found: Option<&FoundKey>,
    read: impl FnOnce(&FoundKey) -> Result<Record, E>,
) -> Result<Option<Ordering>, E> {
    // All numeric properties of a key that does not exist are 0.
    let meta = found.map_or(RecordMeta::tombstone(RecordId::default()), |found| found.meta);
    let order = match (target, found) {
        (CompareTarget::Value(_), None) => return Ok(None),
        (CompareTarget::Value(operand), Some(found)) => read(found)?.value.cmp(operand),
        (CompareTarget::Version(operand), _) => meta.version.cmp(operand),
        (CompareTarget::CreateRevision(operand), _) => meta.create.cmp(operand),
        (CompareTarget::ModRevision(operand), _) => meta.modified.cmp(operand),
        (CompareTarget::Lease(operand), _) => meta.lease.cmp(operand),
    };
    Ok(Some(order))
}

fn accepts(operator: Operator, order: Option<Ordering>) -> bool {
    order.is_some_and(|order| match operator {
        Operator::Equal => order.is_eq(),
        Operator::NotEqual => order.is_ne(),
        Operator::Greater => order.is_gt(),
        Operator::Less => order.is_lt(),
    })
}
