//! What the search needs to know about a data model.

use super::{
    op::{Op, ValueId},
    state::StateId,
};

/// The call or the return of an operation.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    pub op: &'a Op<'a>,
    pub is_return: bool,
}

/// The events of the operations that have not taken effect yet, in chronological order.
pub trait Upcoming<'a>: Iterator<Item = Event<'a>> + Clone {
    /// Returns the operations that real time allows to take effect next.
    fn candidates(self) -> impl Iterator<Item = &'a Op<'a>> {
        self.take_while(|event| !event.is_return).map(|event| event.op)
    }

    /// Returns whether a candidate is identical to `op` and returns earlier. The two can swap places in any
    /// order that begins with `op`, so the search need not try `op`.
    fn has_earlier_twin(self, op: &Op<'_>) -> bool {
        self.candidates().any(|other| {
            other.ret < op.ret && other.precondition == op.precondition && other.update == op.update
        })
    }

    /// Returns the events up to the [`LOOKAHEAD`]th return.
    fn near(self) -> impl Iterator<Item = Event<'a>> {
        let mut returns = 0;
        self.take_while(move |event| {
            returns += usize::from(event.is_return);
            returns <= LOOKAHEAD
        })
    }
}

impl<'a, T: Iterator<Item = Event<'a>> + Clone> Upcoming<'a> for T {}

/// Number of returns that are examined to recognize a dead end. It bounds the cost of a step. The search finds
/// more distant dead ends when it gets there.
const LOOKAHEAD: usize = 32;

/// The sequential behavior of a data model, with optional rules that prune the search.
pub trait Machine<'a> {
    /// Whether the search tries open operations last, and not in call order. That pays if they can stand in for
    /// other operations, and would then be missing where they are needed.
    const SAVES_OPEN: bool = false;

    /// Returns the state after the operation, or `None` if the operation cannot take effect.
    fn step(&mut self, state: StateId, op: &Op<'a>) -> Option<StateId>;

    /// Returns the approximate memory use of the states, in bytes.
    fn bytes(&self) -> u64;

    /// Returns the value that a write of `value` replaces. The state of a single key is its value.
    fn replaced(&self, state: StateId, _value: ValueId) -> ValueId {
        state
    }

    /// Returns true only if no order of the remaining operations is valid.
    fn is_dead_end<'e>(&self, _state: StateId, _upcoming: impl Upcoming<'e>) -> bool {
        false
    }

    /// Returns true only if a valid order that begins with `op` implies one that begins otherwise.
    fn can_wait<'e>(&self, _op: &Op<'_>, _upcoming: impl Upcoming<'e>) -> bool {
        false
    }
}
