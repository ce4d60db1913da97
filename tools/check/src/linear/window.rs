//! Cuts a stretch out of a projection's operations. If all operations have a valid order, then so has the stretch.

use std::collections::HashMap;

use super::op::{NEVER, Op, ValueId, Values};
use crate::history::Nanos;

/// The number of earlier writes that are kept for a value that the stretch requires. An explanation needs to know
/// whether the value was written never, once or more often.
const EARLIER_WRITES: u32 = 2;

/// Returns the operations called up to `until`. Writes that had not returned by then become open, and reads
/// that had not returned are dropped.
pub fn prefix<'a>(ops: &[Op<'a>], until: Nanos) -> Vec<Op<'a>> {
    let mut early: Vec<Op<'a>> = ops.iter().filter(|op| op.call <= until).cloned().collect();
    for op in &mut early {
        if op.ret > until && !op.is_pure() {
            op.ret = NEVER;
        }
    }

    early.retain(|op| op.ret <= until || !op.is_pure());
    early
}

/// Drops most operations that returned before `from`. No operation may append.
///
/// The dropped writes no longer matter once each of their keys has been overwritten. Operations that can take effect
/// before that time lose their preconditions.
pub fn suffix<'a>(ops: &[Op<'a>], from: Nanos, values: &Values<'a>) -> Vec<Op<'a>> {
    let known_after = overwritten(ops, from, values);
    let relax = |op: &Op<'a>| {
        // With one key, an open operation that takes effect before the overwrite can be left out of the order.
        if op.call > known_after || op.is_open() && values.keys() == 1 {
            return Some(op.clone());
        }
        (!op.is_pure()).then(|| op.unconditional())
    };
    let mut kept: Vec<Op<'a>> = ops.iter().filter(|op| op.ret >= from).filter_map(relax).collect();

    // A value that the stretch requires may have been written before it. Without that write, the read
    // would look like a violation.
    let mut wanted: HashMap<ValueId, u32> = HashMap::new();
    for op in &kept {
        op.precondition.values(&mut |value| {
            wanted.insert(value, EARLIER_WRITES);
        });
    }
    for op in ops.iter().rev().filter(|op| op.ret < from) {
        let mut is_wanted = false;
        op.update.values(&mut |value| {
            if let Some(left) = wanted.get_mut(&value).filter(|left| **left > 0) {
                *left -= 1;
                is_wanted = true;
            }
        });
        kept.extend(is_wanted.then(|| op.unconditional()));
    }

    kept.sort_by_key(|op| op.call);
    kept
}

/// Returns the time by which each key that was written before `from` has been written again.
fn overwritten(ops: &[Op<'_>], from: Nanos, values: &Values<'_>) -> Nanos {
    let mut is_written = vec![false; values.keys()];
    let mut again = vec![NEVER; values.keys()];
    for op in ops {
        op.update.values(&mut |value| {
            let slot = values.slot(value) as usize;
            if op.call < from {
                is_written[slot] = true;
            } else {
                again[slot] = again[slot].min(op.ret);
            }
        });
    }

    let times = again.into_iter().zip(is_written).filter_map(|(time, is_written)| is_written.then_some(time));
    times.max().unwrap_or(from)
}
