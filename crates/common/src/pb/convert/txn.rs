//! Conversions of transactions.

use quorate_types::{Compare, CompareTarget, Error, Limit, Op, Operator, Txn, same_variants};

use super::{all, each, enumerated, kv::key_range, required};
use crate::pb::v1;

same_variants!(Operator, v1::compare::Operator { Equal, NotEqual, Greater, Less });

same_variants!(
    CompareTarget,
    v1::compare::Target { Value(to), Version(to), CreateRevision(to), ModRevision(to), Lease(to) }
);

impl From<Compare> for v1::Compare {
    fn from(compare: Compare) -> Self {
        v1::Compare {
            keys: Some(compare.keys.into()),
            operator: v1::compare::Operator::from(compare.operator).into(),
            target: Some(compare.target.into()),
        }
    }
}

impl TryFrom<v1::Compare> for Compare {
    type Error = Error;

    fn try_from(compare: v1::Compare) -> Result<Self, Error> {
        Ok(Compare {
            keys: key_range(compare.keys)?,
            operator: enumerated::<v1::compare::Operator>("operator", compare.operator)?.into(),
            target: required("target (what to compare)", compare.target)?.into(),
        })
    }
}

impl From<Op> for v1::Op {
    fn from(op: Op) -> Self {
        let op = match op {
            Op::Put(put) => v1::op::Op::Put(put.into()),
            Op::Delete(delete) => v1::op::Op::Delete(delete.into()),
            Op::Range(range) => v1::op::Op::Range(range.into()),
            Op::Txn(txn) => v1::op::Op::Txn(txn.into()),
        };
        v1::Op { op: Some(op) }
    }
}

impl From<Txn> for v1::Txn {
    fn from(txn: Txn) -> Self {
        v1::Txn { compares: each(txn.compares), then_ops: each(txn.then_ops), else_ops: each(txn.else_ops) }
    }
}

/// Converts a transaction. The outermost transaction counts as depth 1.
///
/// # Errors
/// `Invalid` naming the field that is missing or unknown; `TooLarge` if it nests deeper than
/// `depth_max`.
pub fn txn(txn: v1::Txn, depth_max: usize) -> Result<Txn, Error> {
    nested(txn, 1, depth_max)
}

fn nested(txn: v1::Txn, depth: usize, depth_max: usize) -> Result<Txn, Error> {
    if depth > depth_max {
        return Err(Error::too_large(Limit::TxnDepth, depth_max, depth));
    }
    let op = |op: v1::Op| {
        Ok(match required("op (put, delete, range or txn)", op.op)? {
            v1::op::Op::Put(put) => Op::Put(put.into()),
            v1::op::Op::Delete(delete) => Op::Delete(delete.try_into()?),
            v1::op::Op::Range(range) => Op::Range(range.try_into()?),
            v1::op::Op::Txn(txn) => Op::Txn(nested(txn, depth + 1, depth_max)?),
        })
    };
    Ok(Txn {
        compares: all(txn.compares)?,
        then_ops: txn.then_ops.into_iter().map(op).collect::<Result<_, Error>>()?,
        else_ops: txn.else_ops.into_iter().map(op).collect::<Result<_, Error>>()?,
    })
}
