//! Bounds the work of one command.
//!
//! All other writes wait while a command is applied, on every member, and again whenever a member replays its
//! log. A command that exceeds these limits is refused. The limits are constants and count only what is the
//! same on all members, so that all of them refuse the same commands.

use std::cell::Cell;

use quorate_types::{KeyRange, Op, work};

use super::{
    EtcdOp, Operation, Refusal,
    block::Record,
    core::{Core, Walk},
};

/// The maximum number of keys that one command's compares and range reads can visit. Visiting this
/// many takes about 25 ms.
pub const KEYS_VISITED_MAX: u64 = 100_000;

/// The maximum number of keys that one command can delete. Deleting this many takes about 30 ms. A lease with
/// more keys has them deleted in steps.
pub const KEYS_DELETED_MAX: u64 = 10_000;

/// The maximum number of key and value bytes that one command can read. Each record counts as at least
/// `RECORD_BYTES_MIN`.
pub const BYTES_READ_MAX: u64 = 8 << 20;

/// The minimum charge for a record, because the engine reads and checks its whole block.
const RECORD_BYTES_MIN: u64 = 1 << 10;

/// The work that one command has done so far.
#[derive(Debug, Default)]
pub(super) struct Budget {
    visited: Cell<u64>,
    deleted: Cell<u64>,
    read: Cell<u64>,
}

impl Budget {
    /// Counts visited keys.
    pub fn visit(&self, keys: usize) -> Result<(), Refusal> {
        spend(&self.visited, keys as u64, work::KEYS_VISITED, KEYS_VISITED_MAX)
    }

    /// Counts keys that the command deletes.
    pub fn delete(&self, keys: u64) -> Result<(), Refusal> {
        spend(&self.deleted, keys, work::KEYS_DELETED, KEYS_DELETED_MAX)
    }

    /// Returns how many more keys the command may delete.
    pub fn deletes_left(&self) -> usize {
        KEYS_DELETED_MAX.saturating_sub(self.deleted.get()) as usize
    }

    /// Counts a record that was read.
    pub fn read(&self, record: &Record) -> Result<(), Refusal> {
        let bytes = (record.key.len() + record.value.len()) as u64;
        spend(&self.read, bytes.max(RECORD_BYTES_MIN), work::BYTES_READ, BYTES_READ_MAX)
    }
}

fn spend(spent: &Cell<u64>, amount: u64, what: &str, limit: u64) -> Result<(), Refusal> {
    let actual = spent.get() + amount;
    spent.set(actual);
    if actual <= limit { Ok(()) } else { Err(Refusal::TooMuchWork { what: what.to_owned(), limit, actual }) }
}

/// Checks whether a command is certain to be refused, so that it can be kept out of the log. Work that
/// depends on a compare, a value, or an earlier delete in the same command is checked during apply.
pub(super) fn check_certain_work(core: &Core, op: &Operation) -> Result<(), Refusal> {
    let budget = Budget::default();
    match op {
        Operation::Delete(delete) => visit(core, &delete.keys, || budget.delete(1)),
        Operation::Txn(txn) if txn.compares.is_empty() => check_ops(core, &txn.then_ops, &budget),
        Operation::EtcdTxn(txn) if txn.compares.is_empty() => check_etcd_ops(core, &txn.then_ops, &budget),
        _ => Ok(()),
    }
}

fn check_ops(core: &Core, ops: &[Op], budget: &Budget) -> Result<(), Refusal> {
    for op in ops {
        match op {
            Op::Put(_) => {}
            Op::Range(range) => visit(core, &range.keys, || budget.visit(1))?,
            Op::Delete(delete) => return visit(core, &delete.keys, || budget.delete(1)),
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
                visit(core, &read.range.keys, || budget.visit(1))?
            }
            EtcdOp::Delete(delete) => return visit(core, &delete.keys, || budget.delete(1)),
            // A specific revision may be compacted, and the client must then get that refusal.
            EtcdOp::Range(_) | EtcdOp::Txn(_) => return Ok(()),
        }
    }
    Ok(())
}

/// Calls `count` for each existing key of a range. Stops early if the revision is compacted in the
/// meantime.
fn visit(core: &Core, keys: &KeyRange, count: impl Fn() -> Result<(), Refusal>) -> Result<(), Refusal> {
    let revision = core.published.read().head.revision;
    let mut found = Walk::new(core, keys, revision, None).take_while(Result::is_ok);
    found.try_for_each(|_| count())
}

#[cfg(test)]
mod tests;
