//! Simplifies operations with unknown outcomes before the search.

use std::collections::HashMap;

use super::{
    op::{Element, NEVER, Op, ValueId, Values},
    state::StateId,
};
use crate::history::Nanos;

/// Simplifies open operations, which may take effect at any later time or never. Sets a return time
/// for those whose values were observed, and removes those that cannot affect the result.
///
/// If an answer contains a value that only one operation could have written, that operation took effect
/// before the answer. If no answer contains the value of an open operation, and all preconditions are
/// equality tests (`Precondition::is_positive`), nothing depends on that operation. Every valid order
/// then stays valid without it, so it can be removed.
pub fn tighten<'a>(ops: &mut Vec<Op<'a>>, values: &Values<'a>, initial: &[StateId]) {
    if !ops.iter().any(Op::is_open) {
        return;
    }

    let observed = observed(ops, values);
    let writers = writers(ops, values);
    let is_initial = |element| initial.iter().any(|state| values.has(*state, element));
    let is_positive = ops.iter().all(|op| op.precondition.is_positive());

    // An answer proves a write only if the element has no other source: no second writer, and no initial state.
    for op in ops.iter_mut().filter(|op| op.is_open()) {
        let mut by = None;
        op.update.elements(values, &mut |element| {
            if writers.get(&element) == Some(&1) && !is_initial(element) {
                by = by.into_iter().chain(observed.get(&element).copied()).min();
            }
        });
        if let Some((ret, by)) = by.filter(|(ret, _)| *ret != NEVER) {
            op.ret = ret;
            op.shown_by = Some(by);
        }
    }

    // A deletion writes no element, so an answer can depend on it without containing anything.
    let matters = |op: &Op<'a>| {
        let mut is_empty = true;
        let mut is_observed = false;
        op.update.elements(values, &mut |element| {
            is_empty = false;
            is_observed |= observed.contains_key(&element);
        });
        !op.is_open() || is_empty || is_observed
    };
    if is_positive {
        ops.retain(matters);
    }

    // The search requires that no operation returns before its call.
    for op in ops {
        op.ret = op.ret.max(op.call);
    }
}

/// Returns, for each observed element, the return time and position of the first operation whose
/// answer contains it.
fn observed<'a>(ops: &[Op<'a>], values: &Values<'a>) -> HashMap<Element<'a>, (Nanos, u32)> {
    // Many answers contain the same list. Grouping them first means that each list is walked only once.
    let mut needed: HashMap<ValueId, (Nanos, u32)> = HashMap::new();
    for op in ops {
        let this = (op.ret, op.at);
        op.precondition.values(&mut |value| {
            let first = needed.entry(value).or_insert(this);
            *first = this.min(*first);
        });
    }

    let mut observed: HashMap<Element<'_>, (Nanos, u32)> = HashMap::new();
    for (value, this) in needed {
        for element in values.elements(value) {
            let first = observed.entry(element).or_insert(this);
            *first = this.min(*first);
        }
    }
    observed
}

/// Returns, for each element, the number of operations that may have written it.
fn writers<'a>(ops: &[Op<'a>], values: &Values<'a>) -> HashMap<Element<'a>, u32> {
    let mut writers: HashMap<Element<'_>, u32> = HashMap::new();
    for op in ops {
        op.update.elements(values, &mut |element| *writers.entry(element).or_default() += 1);
    }
    writers
}
