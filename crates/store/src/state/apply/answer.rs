//! Reads the pairs that a command returns: those of its ranges, and those that it replaces (`prev_kv`).
//!
//! Every member builds the answer while other writes wait, and a session stores it, so it must be small. The
//! bounds are constants, because all members must give the same answer even if they are configured differently.
//!
//! A larger answer is *deferred*: the command is applied, and its outcome has no pairs. They are still in the
//! history, and the member that took the request reads them from there ([`Plan`](crate::state::Plan)). Rules
//! before [`Rules::V3`] refuse the command instead.

use std::cell::Cell;

use quorate_types::{KeyValue, Range, RangeResult, Revision};

use super::{
    Abort, Execution,
    budget::{Allowance, Budget, may_be_large},
};
use crate::state::{
    Operation, Outcome, Rejection, Rules,
    command::is_range,
    core::FoundKey,
    read::{
        plan::drop_pairs,
        range::{self, AnswerLimits},
    },
};

/// Maximum size of the pairs that apply returns: keys, values, and [`PAIR_OVERHEAD_BYTES`] per pair. The ranges
/// of a native transaction are cut at this size.
pub(crate) const ANSWER_BYTES_MAX: usize = 3 << 20;

/// Allowance for a pair's metadata in an answer.
pub(crate) const PAIR_OVERHEAD_BYTES: usize = 64;

/// What a command may still spend on its answer.
pub(super) struct AnswerBudget {
    /// What is left of [`ANSWER_BYTES_MAX`].
    bytes_left: Cell<usize>,
    /// The work for an answer that can be deferred. For other answers, the command's own budget is charged.
    work: Option<Budget>,
    is_deferred: Cell<bool>,
}

impl AnswerBudget {
    pub fn of(rules: Rules, op: &Operation) -> AnswerBudget {
        let work = may_be_large(rules, op).then(|| Budget::new(Allowance::SHORT));
        AnswerBudget { bytes_left: Cell::new(ANSWER_BYTES_MAX), work, is_deferred: Cell::new(false) }
    }

    pub fn defer(&self) {
        self.is_deferred.set(true);
    }

    /// Deducts a pair. Returns false, and deducts nothing, if the pair does not fit.
    fn reserve(&self, pair: &KeyValue) -> bool {
        let left = self.bytes_left.get().checked_sub(answer_bytes(pair));
        left.inspect(|left| self.bytes_left.set(*left)).is_some()
    }

    /// Returns the outcome of the command. If the answer is deferred, the pairs read so far are dropped.
    pub fn finish(&self, outcome: Outcome) -> Outcome {
        if !self.is_deferred.get() {
            return outcome;
        }
        let mut result = match outcome.into_results() {
            Ok(result) => result,
            Err(without_pairs) => return without_pairs,
        };
        drop_pairs(&mut result);
        Outcome::Deferred(result)
    }
}

impl Execution<'_> {
    /// Runs `read`, which builds a part of the answer within the budget that it is given. Returns an empty part
    /// if the answer is deferred.
    pub(super) fn answer_part<T: Default>(
        &self,
        read: impl FnOnce(&Budget) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let Some(work) = &self.answer.work else { return read(&self.budget) };
        if !self.answer.is_deferred.get() {
            match read(work) {
                Err(Abort::Refused(Rejection::TooMuchWork { .. } | Rejection::AnswerTooLarge { .. })) => {
                    self.answer.defer();
                }
                part => return part,
            }
        }
        Ok(T::default())
    }

    /// Reads a range. The result has `more` set if the answer has no room for all pairs.
    pub(super) fn range(&self, budget: &Budget, range: &Range) -> Result<RangeResult, Abort> {
        let bytes = self.answer.bytes_left.get();
        let mut reader = self.batch.record_reader();
        let limits = AnswerLimits { pairs: bytes / PAIR_OVERHEAD_BYTES, bytes };
        let read = |found: &FoundKey| self.read(budget, &mut reader, found);
        let mut result = match self.count_for_page(budget, range)? {
            Some(count) => {
                let keys = self.batch.range(&range.keys, Revision::MAX).map(|found| Ok(found?));
                range::select_page(range, limits, count, keys, read)?
            }
            None => range::select(range, limits, self.visit(budget, &range.keys, range.revision)?, read)?,
        };
        // Even the first pair is dropped if earlier operations of the transaction have used up the
        // budget.
        let fits = result.kvs.iter().take_while(|pair| self.answer.reserve(pair)).count();
        result.more |= fits < result.kvs.len();
        result.kvs.truncate(fits);
        Ok(result)
    }

    /// Counts the keys of a range if its answer needs only the first of them. The budget is charged exactly as if
    /// [`Execution::visit`] had yielded them all, because it decides the outcome of the command.
    fn count_for_page(&self, budget: &Budget, range: &Range) -> Result<Option<u64>, Rejection> {
        let is_ascending_page = range::is_page(range) && !range.descending;
        if !is_ascending_page || range.revision != 0 || !is_range(&range.keys) {
            return Ok(None);
        }
        let Some(count) = self.batch.count(&range.keys) else { return Ok(None) };

        self.charge_just_deleted(budget, &range.keys)?;
        budget.visit_one_by_one(count)?;
        Ok(Some(count))
    }

    /// Reads the pairs that a change is about to replace, to return them as `prev_kv`.
    pub(super) fn previous_pairs(&self, keys: &[FoundKey]) -> Result<Vec<KeyValue>, Abort> {
        let mut reader = self.batch.record_reader();
        let mut previous = |budget: &Budget, found| {
            let pair = self.read(budget, &mut reader, found)?.into_pair();
            if self.answer.reserve(&pair) {
                return Ok(pair);
            }
            let actual = ANSWER_BYTES_MAX - self.answer.bytes_left.get() + answer_bytes(&pair);
            Err(Rejection::AnswerTooLarge { limit: ANSWER_BYTES_MAX as u64, actual: actual as u64 }.into())
        };
        self.answer_part(|budget| keys.iter().map(|found| previous(budget, found)).collect())
    }
}

fn answer_bytes(pair: &KeyValue) -> usize {
    PAIR_OVERHEAD_BYTES + range::size(pair)
}
