//! Reduces the operations of a projection to a small set that still has no valid order.
//!
//! Removing an operation must not create a violation, so an operation is removed only if every valid
//! order would stay valid without it. That is always true of a read-only operation. It is true of a
//! write if no remaining operation requires its value and all remaining preconditions are equality
//! tests ([`Precondition::is_positive`]).

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use super::{
    op::{Element, NEVER, Op, Precondition, ValueId, Values},
    search::{Answer, Limits, search},
    state::StateId,
};
use crate::history::Nanos;

/// Time limit for reducing a violation.
pub const SHRINK_MAX: Duration = Duration::from_secs(3);

/// Operations that have no valid order.
pub struct Counterexample<'a, 'b> {
    /// The operations, in call order.
    pub ops: Vec<Op<'a>>,
    pub values: &'b mut Values<'a>,
    /// The possible initial states.
    pub initial: &'b [StateId],
    pub limits: Limits,
}

impl<'a> Counterexample<'a, '_> {
    /// Removes operations that are not needed. `last` is the operation at whose return the search
    /// failed.
    pub fn shrink(&mut self, last: usize) {
        self.limits.deadline = Instant::now() + SHRINK_MAX;
        self.cut(self.ops[last].ret);
        self.weaken();
        let mut size = usize::MAX;
        while self.ops.len() < size && Instant::now() < self.limits.deadline {
            size = self.ops.len();
            self.pass(|op| op.is_pure());
            self.pass(|op| !op.is_pure());
        }
    }

    /// Truncates the history to the shortest prefix that has no valid order and ends at or after
    /// `from`.
    fn cut(&mut self, from: Nanos) {
        let all = self.ops.clone();
        let mut ends: Vec<Nanos> =
            all.iter().map(|op| op.ret).filter(|ret| (from..NEVER).contains(ret)).collect();
        ends.sort_unstable();
        // Start with the earliest return, since it is the most likely cut point.
        let (mut low, mut guess, mut high) = (0, 0, ends.len());
        while low < high && Instant::now() < self.limits.deadline {
            if self.accept(prefix(&all, ends[guess])) {
                high = guess;
            } else {
                low = guess + 1;
            }
            guess = (low + high) / 2;
        }
    }

    /// Drops the precondition of each write unless it consists only of equality tests. Changes nothing if the
    /// violation would disappear. Weaker preconditions cannot create a violation, and they allow more
    /// operations to be removed.
    fn weaken(&mut self) {
        let mut ops = self.ops.clone();
        let negative = |op: &&mut Op<'_>| !op.is_pure() && !op.precondition.is_positive();
        ops.iter_mut().filter(negative).for_each(|op| op.precondition = Precondition::Any);
        self.accept(ops);
    }

    /// Tries to remove chunks of the selected operations, from large to small.
    fn pass(&mut self, of: impl Fn(&Op<'_>) -> bool) {
        let mut chunk = self.ops.len().div_ceil(2);
        while chunk > 0 {
            let mut end = self.ops.len();
            while end > 0 && Instant::now() < self.limits.deadline {
                let start = end.saturating_sub(chunk);
                let without = self.without(start..end, &of);
                if without.len() < self.ops.len() {
                    self.accept(without);
                }
                end = start;
            }
            chunk /= 2;
        }
    }

    /// Returns the operations that remain after dropping the removable ones in `range`.
    fn without(&self, range: std::ops::Range<usize>, of: impl Fn(&Op<'_>) -> bool) -> Vec<Op<'a>> {
        let mut removed: Vec<bool> =
            self.ops.iter().enumerate().map(|(at, op)| range.contains(&at) && of(op)).collect();
        loop {
            let before = removed.iter().filter(|removed| **removed).count();
            let stays = |removed: &[bool]| -> Vec<Op<'a>> {
                let ops = self.ops.iter().zip(removed);
                ops.filter(|(_, removed)| !**removed).map(|(op, _)| op.clone()).collect()
            };
            let rest = stays(&removed);
            let is_positive = rest.iter().all(|op| op.precondition.is_positive());
            let needed = self.needed(&rest);
            for (op, removed) in self.ops.iter().zip(&mut removed) {
                *removed &= op.is_pure() || (is_positive && !self.is_needed(op, &needed));
            }
            if removed.iter().filter(|removed| **removed).count() == before {
                return rest;
            }
        }
    }

    /// Returns the values that the operations' preconditions require, and the list elements in those values.
    fn needed(&self, ops: &[Op<'a>]) -> (HashSet<ValueId>, HashSet<Element<'a>>) {
        let mut values = HashSet::new();
        for op in ops {
            op.precondition.values(&mut |value| {
                values.insert(value);
            });
        }
        let elements = values.iter().flat_map(|value| self.values.elements(*value)).collect();
        (values, elements)
    }

    fn is_needed(&self, op: &Op<'a>, needed: &(HashSet<ValueId>, HashSet<Element<'a>>)) -> bool {
        let (values, elements) = needed;
        let mut is_needed = false;
        op.update.values(&mut |value| is_needed |= values.contains(&value));
        op.update.elements(self.values, &mut |element| is_needed |= elements.contains(&element));
        is_needed
    }

    /// Replaces the operations with `ops` if `ops` has no valid order either.
    fn accept(&mut self, ops: Vec<Op<'a>>) -> bool {
        let limits = self.limits;
        let is_violation = self
            .initial
            .iter()
            .all(|initial| matches!(search(&ops, self.values, *initial, limits), Answer::Violation(_)));
        if is_violation {
            self.ops = ops;
        }
        is_violation
    }
}

/// Returns the operations called up to `until`. Writes that had not returned by then become open, and reads
/// that had not returned are dropped.
fn prefix<'a>(ops: &[Op<'a>], until: Nanos) -> Vec<Op<'a>> {
    let mut early: Vec<Op<'a>> = ops.iter().filter(|op| op.call <= until).cloned().collect();
    early.iter_mut().filter(|op| op.ret > until && !op.is_pure()).for_each(|op| op.ret = NEVER);
    early.retain(|op| op.ret <= until || !op.is_pure());
    early
}
