//! Walks over the compares, puts, deletes and reads of an operation, without applying it.

use quorate_types::{Compare, Delete, KeyRange, Op, Put, Range, Revision, Txn};

use super::{EtcdOp, EtcdTxn, Operation};

/// One access to keys, in either kind of transaction or on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Compare(&'a Compare),
    Put(&'a Put),
    Delete(&'a Delete),
    Range(&'a Range),
}

impl<'a> Part<'a> {
    /// The keys that a compare, a delete or a read selects, and their revision (0 means the newest).
    pub(crate) fn selection(self) -> Option<(&'a KeyRange, Revision)> {
        match self {
            Part::Compare(compare) => Some((&compare.keys, 0)),
            Part::Put(_) => None,
            Part::Delete(delete) => Some((&delete.keys, 0)),
            Part::Range(range) => Some((&range.keys, range.revision)),
        }
    }
}

/// An operation or a transaction, seen as its parts in both branches and at any depth.
pub trait Parts {
    /// Visits the compares, then `then_ops`, then `else_ops`, and stops at the first error.
    ///
    /// The order is a rule of the log format, because a refusal names the first part that its caller may not run.
    fn try_for_each_part<E>(&self, visit: &mut impl FnMut(Part) -> Result<(), E>) -> Result<(), E>;

    fn for_each_part(&self, mut visit: impl FnMut(Part)) {
        let Ok(()) = self.try_for_each_part::<!>(&mut |part| {
            visit(part);
            Ok(())
        });
    }

    fn any_part(&self, mut is: impl FnMut(Part) -> bool) -> bool {
        self.try_for_each_part(&mut |part| if is(part) { Err(()) } else { Ok(()) }).is_err()
    }
}

impl Parts for Operation {
    fn try_for_each_part<E>(&self, visit: &mut impl FnMut(Part) -> Result<(), E>) -> Result<(), E> {
        match self {
            Operation::Put(put) => visit(Part::Put(put)),
            Operation::Delete(delete) => visit(Part::Delete(delete)),
            Operation::Txn(txn) => txn.try_for_each_part(visit),
            Operation::EtcdTxn(txn) => txn.try_for_each_part(visit),
            Operation::Claim(claim) => claim.txn.try_for_each_part(visit),
            _ => Ok(()),
        }
    }
}

impl Parts for Txn {
    fn try_for_each_part<E>(&self, visit: &mut impl FnMut(Part) -> Result<(), E>) -> Result<(), E> {
        self.compares.iter().try_for_each(|compare| visit(Part::Compare(compare)))?;
        self.ops().try_for_each(|op| match op {
            Op::Put(put) => visit(Part::Put(put)),
            Op::Delete(delete) => visit(Part::Delete(delete)),
            Op::Range(range) => visit(Part::Range(range)),
            Op::Txn(nested) => nested.try_for_each_part(visit),
        })
    }
}

impl Parts for EtcdTxn {
    fn try_for_each_part<E>(&self, visit: &mut impl FnMut(Part) -> Result<(), E>) -> Result<(), E> {
        self.compares.iter().try_for_each(|compare| visit(Part::Compare(compare)))?;
        self.ops().try_for_each(|op| match op {
            EtcdOp::Put(put) => visit(Part::Put(&put.put)),
            EtcdOp::Delete(delete) => visit(Part::Delete(delete)),
            EtcdOp::Range(read) => visit(Part::Range(&read.range)),
            EtcdOp::Txn(nested) => nested.try_for_each_part(visit),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_transaction_have_the_same_parts_in_the_same_order() {
        let nested = Txn {
            compares: vec![Compare::exists("c")],
            then_ops: vec![Op::get("d")],
            else_ops: vec![Op::delete("e")],
        };
        let txn = Txn {
            compares: vec![Compare::exists("a")],
            then_ops: vec![Op::put("b", ""), Op::Txn(nested)],
            else_ops: vec![Op::put("f", "")],
        };

        for op in [Operation::EtcdTxn((&txn).into()), Operation::Txn(txn)] {
            let mut keys = Vec::new();
            op.for_each_part(|part| match part {
                Part::Put(put) => keys.push(put.key[0]),
                _ => keys.extend(part.selection().map(|(selected, _)| selected.start[0])),
            });
            assert_eq!(keys, b"abcdef");
        }
    }
}
