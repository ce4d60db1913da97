//! Bounds the work of one command.
//!
//! Applying a command blocks all other writes. Every member pays this cost, and pays it again when it replays
//! its log. A command that exceeds these limits is refused. The limits are constants and count only what is
//! the same on all members, so that all of them refuse the same commands.

pub mod estimate;
pub mod pairs;
pub mod value_sizes;

use std::cell::Cell;

use bytes::Bytes;
use quorate_types::Limit;

use crate::state::{Operation, Rejection, Rules, format::block::Record};

/// The maximum number of keys that the compares of one write can visit.
pub const KEYS_VISITED_MAX: u64 = 4_000_000;

/// The maximum number of keys that one write can delete.
pub const KEYS_DELETED_MAX: u64 = 4_000_000;

/// The maximum number of key and value bytes that the compares of one write can read.
pub const BYTES_READ_MAX: u64 = 1 << 30;

/// The maximum size of the stored values that one write can copy into new records.
pub const BYTES_COPIED_MAX: u64 = 64 << 20;

/// The number of keys that each step of a lease's end deletes.
pub const LEASE_STEP_KEYS: u64 = 10_000;

/// The limits on the work of one command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub visited: u64,
    pub deleted: u64,
    /// A deleted key is charged in units of this many bytes, rounded up, because its tombstone contains the
    /// key.
    deleted_key_bytes: u64,
    pub read: u64,
    /// The minimum charge for a record, because the engine reads and checks its whole block.
    record_bytes_min: u64,
}

impl Allowance {
    /// Work that takes about 30 ms. [`Rules::V2`] allows no more for any command. Later rules allow this much
    /// for the reads that build an answer, and for a step of a lease's end.
    pub const SHORT: Allowance = Allowance {
        visited: 100_000,
        deleted: LEASE_STEP_KEYS,
        deleted_key_bytes: 1 << 10,
        read: 8 << 20,
        record_bytes_min: 1 << 10,
    };

    /// Work that takes seconds. [`Rules::V3`] allows it for the writes of clients.
    pub const LONG: Allowance = Allowance {
        visited: KEYS_VISITED_MAX,
        deleted: KEYS_DELETED_MAX,
        deleted_key_bytes: 128,
        read: BYTES_READ_MAX,
        record_bytes_min: 256,
    };

    /// Returns the cost of deleting a key. The cost is capped so that any single key can be deleted, however
    /// long it is.
    fn delete_cost(&self, key: &[u8]) -> u64 {
        (key.len() as u64).div_ceil(self.deleted_key_bytes).clamp(1, self.deleted)
    }
}

/// Whether an operation gets [`Allowance::LONG`], and leaves a large answer to be read afterwards.
pub(crate) fn may_be_large(rules: Rules, op: &Operation) -> bool {
    let is_plain_write =
        matches!(op, Operation::Put(_) | Operation::Delete(_) | Operation::Txn(_) | Operation::EtcdTxn(_));
    rules >= Rules::V3 && is_plain_write
}

/// The work that one command has done so far.
#[derive(Debug)]
pub(crate) struct Budget {
    pub allowance: Allowance,
    is_unlimited: bool,
    visited: Cell<u64>,
    deleted: Cell<u64>,
    read: Cell<u64>,
    copied: Cell<u64>,
}

impl Budget {
    pub fn new(allowance: Allowance) -> Budget {
        let [visited, deleted, read, copied] = Default::default();
        Budget { allowance, is_unlimited: false, visited, deleted, read, copied }
    }

    /// Creates the budget for an operation.
    pub fn of(rules: Rules, op: &Operation) -> Budget {
        let allowance = if may_be_large(rules, op) { Allowance::LONG } else { Allowance::SHORT };
        Budget { is_unlimited: rules == Rules::V1, ..Budget::new(allowance) }
    }

    /// Counts visited keys.
    pub fn visit(&self, keys: usize) -> Result<(), Rejection> {
        self.spend(&self.visited, keys as u64, Limit::KeysVisited, self.allowance.visited)
    }

    /// Has the same effect as counting each of these visited keys alone, until one exceeds the allowance.
    pub fn visit_one_by_one(&self, keys: u64) -> Result<(), Rejection> {
        let allowed = self.allowance.visited.saturating_sub(self.visited.get());
        self.visit(keys.min(allowed + 1) as usize)
    }

    /// Counts a key that the command deletes.
    pub fn delete(&self, key: &[u8]) -> Result<(), Rejection> {
        self.spend(&self.deleted, self.allowance.delete_cost(key), Limit::KeysDeleted, self.allowance.deleted)
    }

    /// Returns how many more short keys the command may delete.
    pub fn deletes_left(&self) -> u64 {
        if self.is_unlimited { u64::MAX } else { self.allowance.deleted.saturating_sub(self.deleted.get()) }
    }

    /// Whether the command has used its budget to delete more than [`Allowance::SHORT`] allows.
    pub fn has_deleted_many(&self) -> bool {
        !self.is_unlimited && self.deleted.get() > Allowance::SHORT.deleted
    }

    /// Counts a record that was read.
    pub fn read(&self, record: &Record) -> Result<(), Rejection> {
        let Allowance { read, record_bytes_min, .. } = self.allowance;
        let bytes = (record.key.len() + record.value.len()) as u64;
        self.spend(&self.read, bytes.max(record_bytes_min), Limit::BytesRead, read)
    }

    /// Counts a value that was read, and is written again.
    pub fn copy(&self, value: &[u8]) -> Result<(), Rejection> {
        self.spend(&self.copied, value.len() as u64, Limit::BytesCopied, BYTES_COPIED_MAX)
    }

    fn spend(&self, spent: &Cell<u64>, amount: u64, what: Limit, limit: u64) -> Result<(), Rejection> {
        let actual = spent.get() + amount;
        spent.set(actual);
        if actual <= limit || self.is_unlimited {
            return Ok(());
        }
        Err(Rejection::TooMuchWork { what: what.into(), limit, actual })
    }
}

/// Yields the keys that fit in the `deletes_left` budget, followed by the first key that does not fit.
pub(crate) fn deletable_and_next(
    keys: impl Iterator<Item = Bytes>,
    deletes_left: u64,
) -> impl Iterator<Item = Bytes> {
    let mut cost = 0;
    keys.take_while(move |key| {
        let earlier_keys_fit = cost <= deletes_left;
        cost += Allowance::SHORT.delete_cost(key);
        earlier_keys_fit
    })
}

#[cfg(test)]
mod tests;
