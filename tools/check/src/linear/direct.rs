//! Finds, without a search, an answer whose value had been overwritten or had not been written.
//!
//! Most violations are of this kind. A search has to exhaust all orders of the earlier operations to prove one, and
//! then does not say which few operations matter. This test takes one pass over the operations.

use super::{
    op::{Op, Precondition, ValueId, Values},
    state::StateId,
};

/// Returns at most three operations that have no valid order, even with all others. They are in call order: the last
/// write of a value, the first write that replaced it, and the first operation that required it after that.
pub fn violation<'a>(ops: &[Op<'a>], values: &Values<'a>, initial: &[StateId]) -> Option<Vec<Op<'a>>> {
    // The result of an append depends on the order, so the writers of a value are not known.
    if ops.iter().any(|op| op.update.appends(&|_| true)) {
        return None;
    }

    // An operation can have seen only the writes that began before it returned, so the pass goes by returns.
    let mut by_return: Vec<&Op<'a>> = ops.iter().filter(|op| !op.is_open()).collect();
    by_return.sort_by_key(|op| op.ret);

    let mut writes = Writes {
        values,
        initial,
        last: vec![None; values.count()],
        completed: vec![Vec::new(); values.keys()],
    };
    let mut by_call = ops.iter().peekable();
    for op in by_return {
        while let Some(begun) = by_call.next_if(|other| other.call <= op.ret) {
            writes.begin(begun);
        }

        let mut witness = None;
        op.precondition.values(&mut |value| witness = witness.take().or_else(|| writes.refute(op, value)));
        if witness.is_some() {
            return witness;
        }
        writes.complete(op);
    }
    None
}

/// The writes up to a point in time.
struct Writes<'a, 'b> {
    values: &'b Values<'a>,
    initial: &'b [StateId],
    /// For each value, the write that returns last among those that have begun.
    last: Vec<Option<&'b Op<'a>>>,
    /// For each key, the writes that have returned, except those that began before an earlier one in the list. So
    /// both their calls and their returns are in order.
    completed: Vec<Vec<&'b Op<'a>>>,
}

impl<'a, 'b> Writes<'a, 'b> {
    fn begin(&mut self, op: &'b Op<'a>) {
        op.update.values(&mut |value| {
            let last = &mut self.last[value as usize];
            if last.is_none_or(|last| last.ret < op.ret) {
                *last = Some(op);
            }
        });
    }

    fn complete(&mut self, op: &'b Op<'a>) {
        op.update.values(&mut |value| {
            let completed = &mut self.completed[self.values.slot(value) as usize];
            if completed.last().is_none_or(|last| last.call < op.call) {
                completed.push(op);
            }
        });
    }

    /// Returns a witness if the key cannot have held `value` at any time during `read`.
    fn refute(&self, read: &Op<'a>, value: ValueId) -> Option<Vec<Op<'a>>> {
        let slot = self.values.slot(value);
        let writer = self.last[value as usize];
        let read_alone = || Op { precondition: Precondition::Is(value), ..read.clone() };
        if writer.is_none() && self.initial.iter().all(|state| self.values.current(*state, slot) != value) {
            return Some(vec![read_alone()]);
        }

        let completed = &self.completed[slot as usize];
        let first_later = writer.map_or(0, |writer| completed.partition_point(|op| op.call <= writer.ret));
        let replacer = *completed.get(first_later).filter(|replacer| replacer.ret < read.call)?;

        let writes = writer.into_iter().chain([replacer]).map(Op::unconditional);
        Some(writes.chain([read_alone()]).collect())
    }
}
