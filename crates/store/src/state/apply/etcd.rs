//! Transactions with etcd's semantics, for clients of the etcd API.
//!
//! They differ from Quorate's own transactions:
//! - All compares, nested ones included, are evaluated before the first write.
//! - A read can specify an old revision, and counts all keys in its range. Its result is never cut short,
//!   except by its own limit.
//! - A put can keep the value or the lease of an existing key.
//! - A range may be empty.

use std::collections::VecDeque;

use quorate_types::{
    Compare, Delete, Error, KeyValue, Limit, Limits, MESSAGE_PARTS_MAX, Op, OpResult, Put, Range,
    RangeResult, Revision, SortBy, Txn, TxnResult,
};

use super::{ANSWER_BYTES_MAX, Abort, Execution, budget::Budget, validate};
use crate::state::{Operation, Part, Parts, Rejection};

/// A transaction with etcd's semantics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdTxn {
    pub compares: Vec<Compare>,
    pub then_ops: Vec<EtcdOp>,
    pub else_ops: Vec<EtcdOp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdOp {
    Put(EtcdPut),
    Delete(Delete),
    Range(EtcdRange),
    Txn(EtcdTxn),
}

/// A put that can preserve part of the existing pair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdPut {
    pub put: Put,
    /// Keeps the value. The key must exist.
    pub keep_value: bool,
    /// Keeps the lease. The key must exist.
    pub keep_lease: bool,
}

/// A range read with etcd's semantics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdRange {
    pub range: Range,
    /// Sorts only the first `limit + 1` keys. This is what etcd does if a request specifies a sort target but
    /// no sort order.
    pub sorts_page: bool,
}

impl EtcdRange {
    /// The range to read from the store.
    fn to_read(&self) -> Range {
        let range = self.range.clone();
        if !self.sorts_page {
            return range;
        }
        let keys_only = range.keys_only && range.sort_by != SortBy::Value;
        Range { limit: range.limit.saturating_add(1), sort_by: SortBy::Key, keys_only, ..range }
    }

    /// Builds the answer from the result of the read.
    fn answer(&self, mut read: RangeResult) -> RangeResult {
        if !self.sorts_page {
            return read;
        }
        match self.range.sort_by {
            SortBy::Key => {}
            SortBy::Version => read.kvs.sort_by_key(|kv| kv.version),
            SortBy::CreateRevision => read.kvs.sort_by_key(|kv| kv.create_revision),
            SortBy::ModRevision => read.kvs.sort_by_key(|kv| kv.mod_revision),
            SortBy::Value => read.kvs.sort_by(|a, b| a.value.cmp(&b.value)),
        }
        read.more |= read.kvs.len() as u64 > self.range.limit;
        read.kvs.truncate(self.range.limit as usize);
        if self.range.keys_only {
            read.kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        read
    }
}

impl From<&Txn> for EtcdTxn {
    fn from(txn: &Txn) -> EtcdTxn {
        let all = |ops: &[Op]| ops.iter().map(EtcdOp::from).collect();
        EtcdTxn { compares: txn.compares.clone(), then_ops: all(&txn.then_ops), else_ops: all(&txn.else_ops) }
    }
}

impl From<&Op> for EtcdOp {
    fn from(op: &Op) -> EtcdOp {
        match op {
            Op::Put(put) => EtcdOp::Put(EtcdPut { put: put.clone(), ..EtcdPut::default() }),
            Op::Delete(delete) => EtcdOp::Delete(delete.clone()),
            Op::Range(range) => EtcdOp::Range(EtcdRange { range: range.clone(), sorts_page: false }),
            Op::Txn(nested) => EtcdOp::Txn(nested.into()),
        }
    }
}

impl EtcdTxn {
    /// Creates a transaction with one operation.
    pub fn only(op: EtcdOp) -> EtcdTxn {
        EtcdTxn { then_ops: vec![op], ..EtcdTxn::default() }
    }

    /// Returns the compares and operations of a put, a delete or a transaction in one form, for inspection.
    pub fn of(op: &Operation) -> Option<EtcdTxn> {
        match op {
            Operation::Put(put) => Some(EtcdTxn::only((&Op::Put(put.clone())).into())),
            Operation::Delete(delete) => Some(EtcdTxn::only(EtcdOp::Delete(delete.clone()))),
            Operation::Txn(txn) => Some(txn.into()),
            Operation::EtcdTxn(txn) => Some(txn.clone()),
            _ => None,
        }
    }

    /// The operations of both branches. A nested transaction counts as one operation.
    pub fn ops(&self) -> impl Iterator<Item = &EtcdOp> {
        self.then_ops.iter().chain(&self.else_ops)
    }

    /// Whether any operation satisfies the predicate, in either branch and at any depth.
    pub fn any(&self, is: &impl Fn(&EtcdOp) -> bool) -> bool {
        self.ops().any(|op| match op {
            EtcdOp::Txn(nested) => nested.any(is),
            op => is(op),
        })
    }

    /// Counts the puts that keep their value, in both branches and at any depth.
    pub(crate) fn copied_values(&self) -> usize {
        let copied = |op: &EtcdOp| match op {
            EtcdOp::Put(put) => usize::from(put.keep_value),
            EtcdOp::Txn(nested) => nested.copied_values(),
            EtcdOp::Delete(_) | EtcdOp::Range(_) => 0,
        };
        self.ops().map(copied).sum()
    }

    /// Sums the sizes of the ends of all ranges, in both branches and at any depth.
    pub(crate) fn end_bytes(&self) -> usize {
        let mut bytes = 0;
        self.for_each_part(|part| {
            let end = part.selection().and_then(|(keys, _)| keys.end.as_ref());
            bytes += end.map_or(0, |end| end.len());
        });
        bytes
    }

    pub(crate) fn branch(&self, succeeded: bool) -> &[EtcdOp] {
        if succeeded { &self.then_ops } else { &self.else_ops }
    }

    /// Counts the compares and operations. A nested transaction itself counts as one operation.
    fn count(&self, depth: usize, limits: &Limits) -> Result<usize, Error> {
        validate::within(Limit::TxnDepth, limits.txn_depth_max, depth)?;
        let mut total = self.compares.len();
        for op in self.ops() {
            total += 1;
            if let EtcdOp::Txn(nested) = op {
                total += nested.count(depth + 1, limits)?;
            }
        }
        Ok(total)
    }
}

/// Validates the sizes. The API layer has already checked everything else against etcd's rules, which limit
/// each list of operations but not their total. A command with more parts than a message could not be decoded.
pub(crate) fn check_sizes(txn: &EtcdTxn, limits: &Limits) -> Result<(), Error> {
    validate::within(
        Limit::MessageParts,
        MESSAGE_PARTS_MAX.saturating_sub(limits.guards_max),
        txn.count(1, limits)?,
    )?;

    txn.try_for_each_part(&mut |part| match part {
        Part::Compare(compare) => validate::compare_sizes(compare, limits),
        Part::Put(put) => validate::put(put, limits),
        Part::Delete(delete) => validate::key_sizes(&delete.keys, limits),
        Part::Range(range) => validate::key_sizes(&range.keys, limits),
    })
}

impl Execution<'_> {
    pub(crate) fn etcd_txn(&mut self, txn: &EtcdTxn) -> Result<TxnResult, Abort> {
        let mut decisions = VecDeque::new();
        self.decide(txn, &mut decisions)?;
        self.run(txn, &mut decisions)
    }

    /// Evaluates the compares of a transaction and of the transactions nested in the branch that will run.
    /// Appends the decisions in the order in which [`Execution::run`] needs them.
    fn decide(&self, txn: &EtcdTxn, decisions: &mut VecDeque<bool>) -> Result<(), Abort> {
        let succeeded = self.all_hold(&txn.compares)?;
        decisions.push_back(succeeded);
        txn.branch(succeeded).iter().try_for_each(|op| match op {
            EtcdOp::Txn(nested) => self.decide(nested, decisions),
            _ => Ok(()),
        })
    }

    fn run(&mut self, txn: &EtcdTxn, decisions: &mut VecDeque<bool>) -> Result<TxnResult, Abort> {
        let succeeded = decisions.pop_front().unwrap_or_default();
        let mut results = Vec::with_capacity(txn.branch(succeeded).len());
        for op in txn.branch(succeeded) {
            results.push(match op {
                EtcdOp::Put(put) => OpResult::Put(self.etcd_put(put)?),
                EtcdOp::Delete(delete) => OpResult::Delete(self.delete(delete)?),
                EtcdOp::Range(range) => {
                    self.check_revision(range.range.revision)?;
                    let read = self.answer_part(|budget| self.etcd_range(budget, &range.to_read()))?;
                    OpResult::Range(range.answer(read))
                }
                EtcdOp::Txn(nested) => OpResult::Txn(self.run(nested, decisions)?),
            });
        }
        Ok(TxnResult { succeeded, results })
    }

    fn etcd_put(&mut self, put: &EtcdPut) -> Result<Option<KeyValue>, Abort> {
        let EtcdPut { put, keep_value, keep_lease } = put;
        if !keep_value && !keep_lease {
            return self.put(put);
        }
        let found = self.batch.find(&put.key).ok_or_else(|| Rejection::KeyNotFound(put.key.clone()))?;
        let mut put = put.clone();
        if *keep_value {
            put.value = self.read(&self.budget, &mut self.batch.record_reader(), &found)?.value;
            self.budget.copy(&put.value)?;
        }
        if *keep_lease {
            put.lease = found.meta.lease;
        }
        self.put(&put)
    }

    fn etcd_range(&self, budget: &Budget, range: &Range) -> Result<RangeResult, Abort> {
        let mut result = self.range(budget, range)?;
        if result.more && (range.limit == 0 || (result.kvs.len() as u64) < range.limit) {
            let limit = ANSWER_BYTES_MAX as u64;
            return Err(Abort::Refused(Rejection::AnswerTooLarge { limit, actual: limit + 1 }));
        }
        if range.has_revision_bounds() {
            result.count = 0;
            for found in self.visit(budget, &range.keys, range.revision)? {
                found?;
                result.count += 1;
            }
        }
        Ok(result)
    }

    /// Checks that a revision can be read. A command cannot request the revision that it is creating.
    fn check_revision(&self, requested: Revision) -> Result<(), Rejection> {
        let (current, compacted) = (self.batch.head.revision, self.batch.head.compact_revision);
        if requested > current {
            return Err(Rejection::FutureRevision { requested, current });
        }
        if requested != 0 && requested < compacted {
            return Err(Rejection::Compacted { requested, compacted });
        }
        Ok(())
    }
}
