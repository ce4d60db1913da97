//! Executes transactions: evaluates the compares, then runs one of the two branches.
//!
//! Every operation sees the effects of the earlier ones in the same command. So do the compares of
//! a nested transaction.

use std::cmp::Ordering;

use quorate_types::{Compare, CompareTarget, Op, OpResult, Operator, Txn, TxnResult};

use super::{Abort, Execution};
use crate::state::{
    core::FoundKey,
    format::block::{RecordId, RecordMeta, RecordReader},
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
            if !self.holds(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn op(&mut self, op: &Op) -> Result<OpResult, Abort> {
        match op {
            Op::Put(put) => self.put(put).map(OpResult::Put),
            Op::Delete(delete) => self.delete(delete).map(OpResult::Delete),
            Op::Range(range) => self.range(range).map(OpResult::Range),
            Op::Txn(txn) => self.txn(txn).map(OpResult::Txn),
        }
    }

    /// Evaluates a compare. It must hold for every existing key in its range. If the range contains no keys,
    /// the compare is evaluated once, as if for a key that does not exist.
    fn holds(&self, compare: &Compare) -> Result<bool, Abort> {
        let mut reader = self.batch.record_reader();
        let mut keys = self.visit(&compare.keys, 0)?.peekable();
        if keys.peek().is_none() {
            return Ok(accepts(compare.operator, self.order(&mut reader, &compare.target, None)?));
        }
        for found in keys {
            if !accepts(compare.operator, self.order(&mut reader, &compare.target, Some(&found?))?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Orders the stored property of a key relative to the operand. Returns `None` when comparing the value
    /// of a key that does not exist, in which case no compare holds.
    fn order(
        &self,
        reader: &mut RecordReader,
        target: &CompareTarget,
        found: Option<&FoundKey>,
    ) -> Result<Option<Ordering>, Abort> {
        // All numeric properties of a key that does not exist are 0.
        let meta = found.map_or(RecordMeta::tombstone(RecordId::default()), |found| found.meta);
        let order = match (target, found) {
            (CompareTarget::Value(_), None) => return Ok(None),
            (CompareTarget::Value(operand), Some(found)) => self.read(reader, found)?.value.cmp(operand),
            (CompareTarget::Version(operand), _) => meta.version.cmp(operand),
            (CompareTarget::CreateRevision(operand), _) => meta.create.cmp(operand),
            (CompareTarget::ModRevision(operand), _) => meta.modified.cmp(operand),
            (CompareTarget::Lease(operand), _) => meta.lease.cmp(operand),
        };
        Ok(Some(order))
    }
}

fn accepts(operator: Operator, order: Option<Ordering>) -> bool {
    order.is_some_and(|order| match operator {
        Operator::Equal => order.is_eq(),
        Operator::NotEqual => order.is_ne(),
        Operator::Greater => order.is_gt(),
        Operator::Less => order.is_lt(),
    })
}
