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
    window::{prefix, suffix},
};
use crate::history::Nanos;

/// Time limit for reducing a violation.
pub const SHRINK_MAX: Duration = Duration::from_secs(3);

/// The number of operations on each side of a failure with which [`Counterexample::focus`] begins.
const REACH_MIN: usize = 8;

/// Operations that have no valid order.
pub struct Counterexample<'a, 'b> {
    /// The operations, in call order.
    pub ops: Vec<Op<'a>>,
    pub values: &'b mut Values<'a>,
    /// The possible initial states.
    pub initial: &'b [StateId],
    pub limits: Limits<'b>,
}

impl<'a> Counterexample<'a, '_> {
    /// Removes operations that are not needed, until the deadline at the latest. `failed` is the time of the return
    /// that no order gets past.
    pub fn shrink(&mut self, failed: Nanos) {
        let deadline = self.limits.deadline.min(Instant::now() + SHRINK_MAX);
        self.limits = Limits { deadline, progress: None, ..self.limits };

        // The steps that remove the most for each search come first, because they make the later searches cheaper.
        self.focus(failed);
        self.cut(failed);
        self.weaken();

        // Removing a read can free the write that it required, so the passes repeat until nothing changes.
        let mut size = usize::MAX;
        while self.ops.len() < size && self.has_time() {
            size = self.ops.len();
            self.pass();
        }
    }

    fn has_time(&self) -> bool {
        Instant::now() < self.limits.deadline
    }

    fn has_appends(&self) -> bool {
        self.ops.iter().any(|op| op.update.appends(&|_| true))
    }

    /// Keeps only a stretch around `failed`, and widens it until it shows the violation. Each of the other steps
    /// searches all remaining operations many times.
    fn focus(&mut self, failed: Nanos) {
        // A list depends on all earlier appends, so its past cannot be cut off.
        if self.has_appends() {
            return;
        }

        let middle = self.ops.partition_point(|op| op.call <= failed);
        let mut reach = REACH_MIN;
        while 2 * reach < self.ops.len() && self.has_time() {
            let from = self.ops[middle.saturating_sub(reach)].call;
            let until = self.ops.get(middle + reach).map_or(NEVER, |op| op.call);
            let end = self.ops.partition_point(|op| op.call <= until);

            let stretch = suffix(&self.ops[..end], from, self.values);
            if self.accept(prefix(&stretch, until)) {
                return;
            }
            reach *= 4;
        }
    }

    /// Truncates the history to the shortest prefix that has no valid order and ends at or after
    /// `from`.
    fn cut(&mut self, from: Nanos) {
        let all = self.ops.clone();
        let mut ends: Vec<Nanos> =
            all.iter().map(|op| op.ret).filter(|ret| (from..NEVER).contains(ret)).collect();
        ends.sort_unstable();

        // A prefix without a valid order has none when it is extended, so a binary search applies. It starts with the
        // earliest return, since that is the most likely cut point.
        let mut low = 0;
        let mut guess = 0;
        let mut high = ends.len();
        while low < high && self.has_time() {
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
        for op in &mut ops {
            if !op.is_pure() && !op.precondition.is_positive() {
                op.precondition = Precondition::Any;
            }
        }

        self.accept(ops);
    }

    /// Tries to remove chunks of operations, from large to small. Reads go first, because they keep writes needed.
    fn pass(&mut self) {
        let mut chunk = self.ops.len().div_ceil(2);
        while chunk > 0 {
            self.remove_chunks(chunk, |op| op.is_pure());
            self.remove_chunks(chunk, |op| !op.is_pure());
            chunk /= 2;
        }
    }

    fn remove_chunks(&mut self, chunk: usize, of: impl Fn(&Op<'_>) -> bool) {
        let mut end = self.ops.len();
        while end > 0 && self.has_time() {
            let start = end.saturating_sub(chunk);
            if let Some(rest) = self.without(start..end, &of).filter(|rest| rest.len() < self.ops.len()) {
                self.accept(rest);
            }
            end = start;
        }
    }

    /// Returns the operations that remain after dropping the removable ones in `range`, or `None` if the
    /// time runs out.
    fn without(&self, range: std::ops::Range<usize>, of: impl Fn(&Op<'_>) -> bool) -> Option<Vec<Op<'a>>> {
        let mut removed: Vec<bool> =
            self.ops.iter().enumerate().map(|(at, op)| range.contains(&at) && of(op)).collect();

        // A write that has to stay may require the value of another one, so this repeats until the selection is stable.
        while self.has_time() {
            let before = removed.iter().filter(|removed| **removed).count();
            let kept = self.ops.iter().zip(&removed).filter(|(_, removed)| !**removed);
            let rest: Vec<Op<'a>> = kept.map(|(op, _)| op.clone()).collect();

            let is_positive = rest.iter().all(|op| op.precondition.is_positive());
            let needed = self.needed(&rest);
            for (op, removed) in self.ops.iter().zip(&mut removed) {
                *removed &= op.is_pure() || (is_positive && !self.is_needed(op, &needed));
            }

            if removed.iter().filter(|removed| **removed).count() == before {
                return Some(rest);
            }
        }
        None
    }

    /// Returns the values that the operations' preconditions require, and the elements that appends may supply.
    fn needed(&self, ops: &[Op<'a>]) -> (HashSet<ValueId>, HashSet<Element<'a>>) {
        let mut values = HashSet::new();
        for op in ops {
            op.precondition.values(&mut |value| {
                values.insert(value);
            });
        }

        let mut elements = HashSet::new();
        if self.has_appends() {
            elements.extend(values.iter().flat_map(|value| self.values.elements(*value)));
        }
        (values, elements)
    }

    fn is_needed(&self, op: &Op<'a>, needed: &(HashSet<ValueId>, HashSet<Element<'a>>)) -> bool {
        let (values, elements) = needed;
        let mut is_needed = false;
        op.update.values(&mut |value| is_needed |= values.contains(&value));
        if !elements.is_empty() {
            op.update.elements(self.values, &mut |element| is_needed |= elements.contains(&element));
        }
        is_needed
    }

    /// Replaces the operations with `ops` if `ops` has no valid order either.
    fn accept(&mut self, ops: Vec<Op<'a>>) -> bool {
        // One initial state with a valid order explains the operations. An unfinished search proves nothing either.
        let limits = self.limits;
        let has_no_order = |initial: &StateId| {
            let answer = search(&ops, self.values, *initial, limits);
            matches!(answer, Answer::Violation(_))
        };
        let is_violation = self.initial.iter().all(has_no_order);

        if is_violation {
            self.ops = ops;
        }
        is_violation
    }
}
