//! Estimates the size of the key-value pairs in a command's response, before the command enters the log.

use quorate_types::{KeyRange, Range, Revision};

use crate::state::{
    EtcdOp, EtcdTxn, Operation, Part, Parts,
    apply::{ANSWER_BYTES_MAX, PAIR_OVERHEAD_BYTES},
    core::{Core, FoundKey, Walk},
    format::block::RecordReader,
};

/// The number of keys that a quick estimate visits. It runs on an async runtime's thread.
const QUICK_KEYS_MAX: usize = 512;

/// What is known about the size of a response's pairs without a slow read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PairBytes {
    /// A full estimate would give the same result.
    Exactly(u64),
    /// Some keys or values were left out.
    AtLeast(u64),
}

/// Returns the size of the pairs that a command would return from the present state, in its larger branch. It reads at
/// most as much as a response can hold.
pub(crate) fn estimate_pair_bytes(core: &Core, op: &Operation) -> u64 {
    Estimator { core, quick_keys_left: None, is_partial: false }.of(op)
}

/// Estimates like [`estimate_pair_bytes`], but from a few keys, and without reading the engine.
pub(crate) fn known_pair_bytes(core: &Core, op: &Operation) -> PairBytes {
    let mut estimator = Estimator { core, quick_keys_left: Some(QUICK_KEYS_MAX), is_partial: false };
    let bytes = estimator.of(op);

    if estimator.is_partial { PairBytes::AtLeast(bytes) } else { PairBytes::Exactly(bytes) }
}

/// The bytes of the operations so far.
#[derive(Clone, Copy, Default)]
struct Total {
    returned: usize,
    /// What the command itself has put. Each later read may return all of it.
    put: usize,
}

struct Estimator<'a> {
    core: &'a Core,
    /// The number of keys that a quick estimate may still visit, or `None` in a full estimate.
    quick_keys_left: Option<usize>,
    /// Whether a quick estimate has left out a key or a value.
    is_partial: bool,
}

impl Estimator<'_> {
    fn of(&mut self, op: &Operation) -> u64 {
        let returns_pairs = op.any_part(|part| match part {
            Part::Compare(_) => false,
            Part::Put(put) => put.prev_kv,
            Part::Delete(delete) => delete.prev_kv,
            Part::Range(range) => !range.count_only,
        });
        if !returns_pairs {
            return 0;
        }

        let bytes = EtcdTxn::of(op).map_or(0, |txn| self.of_txn(&txn, Total::default()).returned);
        bytes.min(ANSWER_BYTES_MAX) as u64
    }

    fn of_txn(&mut self, txn: &EtcdTxn, before: Total) -> Total {
        let mut of_branch = |ops: &[EtcdOp]| ops.iter().fold(before, |total, op| self.of_op(op, total));
        let (then, otherwise) = (of_branch(&txn.then_ops), of_branch(&txn.else_ops));
        Total { returned: then.returned.max(otherwise.returned), put: then.put.max(otherwise.put) }
    }

    fn of_op(&mut self, op: &EtcdOp, mut total: Total) -> Total {
        let read = match op {
            EtcdOp::Txn(nested) => return self.of_txn(nested, total),
            EtcdOp::Range(read) => Some(read.range.clone()).filter(|range| !range.count_only),
            EtcdOp::Delete(delete) => delete.prev_kv.then(|| Range::new(delete.keys.clone())),
            EtcdOp::Put(put) => put.put.prev_kv.then(|| Range::new(KeyRange::key(put.put.key.clone()))),
        };

        if let Some(range) = read {
            let room = ANSWER_BYTES_MAX.saturating_sub(total.returned);
            total.returned += total.put + self.of_range(&range, room);
        }
        if let EtcdOp::Put(put) = op {
            total.put += PAIR_OVERHEAD_BYTES + put.put.key.len() + put.put.value.len();
        }
        total
    }

    /// Measures the first pairs of a range, until they fill `room`. A sorted or filtered range may return other pairs.
    fn of_range(&mut self, range: &Range, room: usize) -> usize {
        // The keys of an earlier revision are found among all deleted ones, which can take long.
        let may_be_slow = range.revision != 0 && range.keys.single().is_none();
        if self.quick_keys_left.is_some_and(|left| left == 0 || may_be_slow) {
            self.is_partial = true;
            return 0;
        }

        let core = self.core;
        let revision = if range.revision == 0 { core.published.read().head.revision } else { range.revision };
        let limit = if range.limit == 0 { usize::MAX } else { range.limit as usize };
        let mut reader = RecordReader::new(&*core.engine);

        let mut bytes = 0;
        for found in Walk::new(core, &range.keys, revision, None).map_while(Result::ok).take(limit) {
            if bytes >= room || !self.visit_key() {
                break;
            }

            bytes += PAIR_OVERHEAD_BYTES + found.key.len();
            if !range.keys_only {
                bytes += self.of_value(&mut reader, &found, revision);
            }
        }
        bytes
    }

    /// Counts a key. Returns false if a quick estimate must stop before it.
    fn visit_key(&mut self) -> bool {
        match &mut self.quick_keys_left {
            None => true,
            Some(0) => {
                self.is_partial = true;
                false
            }
            Some(left) => {
                *left -= 1;
                true
            }
        }
    }

    fn of_value(&mut self, reader: &mut RecordReader, found: &FoundKey, revision: Revision) -> usize {
        let id = found.meta.id();
        let cached = self.core.cached(&found.key, id).map(|record| record.value.len());
        if let Some(bytes) = cached.or_else(|| self.core.value_sizes.lock().get(id)) {
            return bytes;
        }

        if self.quick_keys_left.is_some() {
            self.is_partial = true;
            return 0;
        }

        let bytes = self.core.stored(reader, id, revision).map_or(0, |record| record.value.len());
        self.core.value_sizes.lock().note(id, bytes);
        bytes
    }
}
