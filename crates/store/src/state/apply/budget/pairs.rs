//! Estimates the size of the key-value pairs in a command's response, before the command enters the log.

use quorate_types::{KeyRange, Range};

use crate::state::{
    EtcdOp, EtcdTxn, Operation, Part, Parts,
    apply::{ANSWER_BYTES_MAX, PAIR_OVERHEAD_BYTES},
    core::{Core, Walk},
    format::block::RecordReader,
};

/// Returns the size of the pairs that a command would return from the present state, in its larger branch. It reads at
/// most as much as a response can hold.
pub(crate) fn estimate_pair_bytes(core: &Core, op: &Operation) -> u64 {
    let returns_pairs = op.any_part(|part| match part {
        Part::Compare(_) => false,
        Part::Put(put) => put.prev_kv,
        Part::Delete(delete) => delete.prev_kv,
        Part::Range(range) => !range.count_only,
    });
    if !returns_pairs {
        return 0;
    }

    let bytes = EtcdTxn::of(op).map_or(0, |txn| of_txn(core, &txn, Total::default()).returned);
    bytes.min(ANSWER_BYTES_MAX) as u64
}

/// The bytes of the operations so far.
#[derive(Clone, Copy, Default)]
struct Total {
    returned: usize,
    /// What the command itself has put. Each later read may return all of it.
    put: usize,
}

fn of_txn(core: &Core, txn: &EtcdTxn, before: Total) -> Total {
    let of_branch = |ops: &[EtcdOp]| ops.iter().fold(before, |total, op| of_op(core, op, total));
    let (then, otherwise) = (of_branch(&txn.then_ops), of_branch(&txn.else_ops));
    Total { returned: then.returned.max(otherwise.returned), put: then.put.max(otherwise.put) }
}

fn of_op(core: &Core, op: &EtcdOp, mut total: Total) -> Total {
    let read = match op {
        EtcdOp::Txn(nested) => return of_txn(core, nested, total),
        EtcdOp::Range(read) => Some(read.range.clone()).filter(|range| !range.count_only),
        EtcdOp::Delete(delete) => delete.prev_kv.then(|| Range::new(delete.keys.clone())),
        EtcdOp::Put(put) => put.put.prev_kv.then(|| Range::new(KeyRange::key(put.put.key.clone()))),
    };

    if let Some(range) = read {
        let room = ANSWER_BYTES_MAX.saturating_sub(total.returned);
        total.returned += total.put + of_range(core, &range, room);
    }
    if let EtcdOp::Put(put) = op {
        total.put += PAIR_OVERHEAD_BYTES + put.put.key.len() + put.put.value.len();
    }
    total
}

/// Measures the first pairs of a range, until they fill `room`. A sorted or filtered range may return other pairs.
fn of_range(core: &Core, range: &Range, room: usize) -> usize {
    let revision = if range.revision == 0 { core.published.read().head.revision } else { range.revision };
    let limit = if range.limit == 0 { usize::MAX } else { range.limit as usize };
    let mut reader = RecordReader::new(&*core.engine);

    let mut bytes = 0;
    for found in Walk::new(core, &range.keys, revision, None).map_while(Result::ok).take(limit) {
        if bytes >= room {
            break;
        }

        bytes += PAIR_OVERHEAD_BYTES + found.key.len();
        if !range.keys_only {
            bytes += core.record(&mut reader, &found, revision).map_or(0, |record| record.value.len());
        }
    }
    bytes
}
