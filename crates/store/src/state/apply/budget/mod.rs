//! Bounds the work of one command.
//!
//! Applying a command blocks all other writes. Every member pays this cost, and pays it again when it replays
//! its log. A command that exceeds these limits is refused. The limits are constants and count only what is
//! the same on all members, so that all of them refuse the same commands.

use std::cell::Cell;

use bytes::Bytes;
use quorate_types::{KeyRange, Limit, Op};

use crate::state::{
    EtcdOp, Operation, Refusal, Rules,
    core::{Core, Walk},
    format::block::Record,
};

/// The maximum number of keys that one command's compares and range reads can visit. Visiting this
/// many takes about 25 ms.
pub const KEYS_VISITED_MAX: u64 = 100_000;

/// The maximum number of keys that one command can delete. Deleting this many takes about 30 ms. A lease with
/// more keys has them deleted in steps.
pub const KEYS_DELETED_MAX: u64 = 10_000;

/// A deleted key is charged in units of this many bytes, rounded up, because its tombstone contains the key.
/// One command therefore writes at most 10 MiB of deleted keys.
const DELETED_KEY_BYTES: u64 = 1 << 10;

/// The maximum number of key and value bytes that one command can read. Each record counts as at least
/// `RECORD_BYTES_MIN`.
pub const BYTES_READ_MAX: u64 = 8 << 20;

/// The minimum charge for a record, because the engine reads and checks its whole block.
const RECORD_BYTES_MIN: u64 = 1 << 10;

/// The work that one command has done so far.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    is_unlimited: bool,
    visited: Cell<u64>,
    deleted: Cell<u64>,
    read: Cell<u64>,
}

impl Budget {
    pub fn new(rules: Rules) -> Budget {
        Budget { is_unlimited: rules == Rules::V1, ..Budget::default() }
    }

    /// Counts visited keys.
    pub fn visit(&self, keys: usize) -> Result<(), Refusal> {
        self.spend(&self.visited, keys as u64, Limit::KeysVisited, KEYS_VISITED_MAX)
    }

    /// Counts a key that the command deletes.
    pub fn delete(&self, key: &[u8]) -> Result<(), Refusal> {
        self.spend(&self.deleted, delete_cost(key), Limit::KeysDeleted, KEYS_DELETED_MAX)
    }

    /// Returns how many more keys the command may delete, if none is longer than `DELETED_KEY_BYTES`.
    pub fn deletes_left(&self) -> u64 {
        if self.is_unlimited { u64::MAX } else { KEYS_DELETED_MAX.saturating_sub(self.deleted.get()) }
    }

    /// Counts a record that was read.
    pub fn read(&self, record: &Record) -> Result<(), Refusal> {
        let bytes = (record.key.len() + record.value.len()) as u64;
        self.spend(&self.read, bytes.max(RECORD_BYTES_MIN), Limit::BytesRead, BYTES_READ_MAX)
    }

    fn spend(&self, spent: &Cell<u64>, amount: u64, what: Limit, limit: u64) -> Result<(), Refusal> {
        let actual = spent.get() + amount;
        spent.set(actual);
        if actual <= limit || self.is_unlimited {
            return Ok(());
        }
        Err(Refusal::TooMuchWork { what: what.into(), limit, actual })
    }
}

/// Returns the cost of deleting a key, in units of `DELETED_KEY_BYTES`. The cost is capped so that any single
/// key can be deleted, however long it is.
fn delete_cost(key: &[u8]) -> u64 {
    (key.len() as u64).div_ceil(DELETED_KEY_BYTES).clamp(1, KEYS_DELETED_MAX)
}

/// Yields the keys that fit in the `deletes_left` budget, followed by the first key that does not fit.
pub(crate) fn deletable_and_next(
    keys: impl Iterator<Item = Bytes>,
    deletes_left: u64,
) -> impl Iterator<Item = Bytes> {
    let mut cost = 0;
    keys.take_while(move |key| {
        let earlier_keys_fit = cost <= deletes_left;
        cost += delete_cost(key);
        earlier_keys_fit
    })
}

/// Checks whether a command is certain to be refused, so that it can be kept out of the log. Work that
/// depends on a compare, a value, or an earlier delete in the same command is checked during apply.
pub(crate) fn precheck_work(core: &Core, op: &Operation) -> Result<(), Refusal> {
    let budget = Budget::default();
    match op {
        Operation::Delete(delete) => visit(core, &delete.keys, |key| budget.delete(key)),
        Operation::Txn(txn) if txn.compares.is_empty() => check_ops(core, &txn.then_ops, &budget),
        Operation::EtcdTxn(txn) if txn.compares.is_empty() => check_etcd_ops(core, &txn.then_ops, &budget),
        _ => Ok(()),
    }
}

fn check_ops(core: &Core, ops: &[Op], budget: &Budget) -> Result<(), Refusal> {
    for op in ops {
        match op {
            Op::Put(_) => {}
            Op::Range(range) => visit(core, &range.keys, |_| budget.visit(1))?,
            Op::Delete(delete) => return visit(core, &delete.keys, |key| budget.delete(key)),
            Op::Txn(_) => return Ok(()),
        }
    }
    Ok(())
}

fn check_etcd_ops(core: &Core, ops: &[EtcdOp], budget: &Budget) -> Result<(), Refusal> {
    for op in ops {
        match op {
            EtcdOp::Put(_) => {}
            EtcdOp::Range(read) if read.range.revision == 0 => {
                visit(core, &read.range.keys, |_| budget.visit(1))?
            }
            EtcdOp::Delete(delete) => return visit(core, &delete.keys, |key| budget.delete(key)),
            // These are checked during apply instead. A requested revision may be compacted, in which case
            // the client must get `Compacted` rather than `TooMuchWork`.
            EtcdOp::Range(_) | EtcdOp::Txn(_) => return Ok(()),
        }
    }
    Ok(())
}

/// Calls `count` for each existing key in a range. Stops early if the revision is compacted in the
/// meantime.
fn visit(core: &Core, keys: &KeyRange, count: impl Fn(&[u8]) -> Result<(), Refusal>) -> Result<(), Refusal> {
    let revision = core.published.read().head.revision;
    let mut found = Walk::new(core, keys, revision, None).map_while(Result::ok);
    found.try_for_each(|found| count(&found.key))
}

#[cfg(test)]
mod tests;
