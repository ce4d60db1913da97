//! Counters: a read returns the sum of the additions before it.
//!
//! The only write of a counter is its initial value, which counts as the first addition.

use std::collections::HashMap;

use super::{Access, shrink, violated};
use crate::linear::{
    KeyVerdict,
    machine::{Event, Machine, Upcoming},
    op::{NEVER, Op, Precondition, Update},
    search::{Answer, Limits, search},
    state::StateId,
};

/// Judges one counter. Two tests that need no search come first, because their witnesses are the clearest.
pub fn judge(key: &str, accesses: Vec<Access<'_>>, limits: Limits<'_>) -> KeyVerdict {
    if let Some(verdict) = out_of_bounds(key, &accesses).or_else(|| decreased(key, &accesses)) {
        return verdict;
    }
    match decide(&accesses, limits) {
        Answer::Linearizable => KeyVerdict::Linearizable,
        Answer::Unknown(why) => KeyVerdict::Unknown(why),
        Answer::Violation(_) => without_order(key, accesses, limits),
    }
}

/// Returns the number that was read or added. A missing counter is 0.
fn number(access: &Access<'_>) -> i128 {
    access.text.parse().unwrap_or(0)
}

fn decide(accesses: &[Access<'_>], limits: Limits<'_>) -> Answer {
    let (mut counter, ops) = Counter::new(accesses);
    let zero = counter.state(0);
    search(&ops, &mut counter, zero, limits)
}

/// Finds a read that is too low or too high, whichever of the concurrent additions it includes.
fn out_of_bounds(key: &str, accesses: &[Access<'_>]) -> Option<KeyVerdict> {
    let (counter, ops) = Counter::new(accesses);
    let both = |op| [false, true].map(|is_return| Event { op, is_return });
    let mut events: Vec<Event<'_>> = ops.iter().flat_map(both).collect();

    // Intervals are closed, so at equal times calls come first.
    events.sort_by_key(|event| (if event.is_return { event.op.ret } else { event.op.call }, event.is_return));

    let Outlier { at, low, high } = counter.outlier(0, events.into_iter())?;
    let read = &accesses[at as usize];

    let before = || accesses.iter().filter(|add| !add.is_read() && add.ret < read.call);
    let value = number(read);
    let count = before().count();
    let sum: i128 = before().map(number).sum();
    let mut why = format!(
        "{value} was read from {key:?}, but the {count} addition(s) acknowledged before the read sum to {sum}"
    );
    if low < high {
        why += &format!(", and those in progress or of unknown outcome allow only {low} to {high}");
    }

    // The message gives the earlier additions as a sum, so the witness lists only the last one.
    let last_addition = before().max_by_key(|add| add.ret);
    Some(violated("counter-out-of-bounds", why, last_addition.into_iter().chain([read])))
}

/// Finds a read that is lower than an earlier one, although no addition is negative.
fn decreased(key: &str, accesses: &[Access<'_>]) -> Option<KeyVerdict> {
    if accesses.iter().any(|access| number(access) < 0) {
        return None;
    }

    let reads = || accesses.iter().filter(|access| access.is_read());
    let mut ended: Vec<&Access<'_>> = reads().collect();
    ended.sort_by_key(|read| read.ret);
    let mut ended = ended.into_iter().peekable();

    // The reads are in call order, so a read that ended before one of them also ended before all later ones. A running
    // maximum is therefore enough.
    let mut highest = None;
    for read in reads() {
        let newly_ended = std::iter::from_fn(|| ended.next_if(|earlier| earlier.ret < read.call));
        highest = highest.into_iter().chain(newly_ended).max_by_key(|earlier| number(earlier));
        let Some(earlier) = highest else { continue };

        let low = number(read);
        let high = number(earlier);
        if low < high {
            let why =
                format!("{low} was read from {key:?} after {high} had been read, but the counter only grows");
            return Some(violated("stale-read", why, [earlier, read]));
        }
    }
    None
}

/// Explains a violation by few reads and the additions around them. Earlier additions are given as a sum.
fn without_order(key: &str, mut accesses: Vec<Access<'_>>, limits: Limits<'_>) -> KeyVerdict {
    shrink(&mut accesses, |access| access.is_read(), decide, limits);

    // Every remaining read includes the additions that returned before the first one, so their order does not matter.
    let start = accesses.iter().find(|access| access.is_read()).map_or(NEVER, |read| read.call);
    let (before, witness): (Vec<_>, Vec<_>) = accesses.iter().partition(|access| access.ret < start);
    let sum: i128 = before.into_iter().map(number).sum();

    let why = format!(
        "earlier additions to {key:?} sum to {sum}; from there, no order of these operations respects real \
         time and explains every read"
    );
    violated("non-linearizable", why, witness)
}

#[derive(Default)]
struct Counter {
    /// The number that each operation read or added.
    numbers: Vec<i128>,
    /// The value of each state.
    sums: Vec<i128>,
    states: HashMap<i128, StateId>,
}

/// A read, and the bounds that its result lies outside of.
struct Outlier {
    at: u32,
    low: i128,
    high: i128,
}

/// The sum of the positive additions, and the sum of the negative ones.
#[derive(Clone, Copy, Default)]
struct Totals {
    up: i128,
    down: i128,
}

impl Totals {
    fn add(&mut self, number: i128) {
        *(if number > 0 { &mut self.up } else { &mut self.down }) += number;
    }
}

impl Counter {
    fn new<'a>(accesses: &[Access<'a>]) -> (Counter, Vec<Op<'a>>) {
        let mut counter = Counter { numbers: accesses.iter().map(number).collect(), ..Counter::default() };
        let op = |(at, access): (u32, &Access<'a>)| {
            if access.is_read() {
                let required = counter.state(number(access));
                access.op(at, Precondition::Is(required), Update::Keep)
            } else {
                access.op(at, Precondition::Any, Update::Append(0, vec![access.text]))
            }
        };

        let ops = (0..).zip(accesses).map(op).collect();
        (counter, ops)
    }

    fn state(&mut self, sum: i128) -> StateId {
        *self.states.entry(sum).or_insert_with(|| {
            self.sums.push(sum);
            self.sums.len() as StateId - 1
        })
    }

    /// Returns the first read that is out of bounds if the counter begins at `start`. A read includes every
    /// addition that returned before its call, and none that was called after its return.
    fn outlier<'e>(&self, start: i128, events: impl Iterator<Item = Event<'e>>) -> Option<Outlier> {
        let mut called = Totals::default();
        let mut returned = Totals::default();
        let mut reading: Vec<(u32, Totals)> = vec![];

        for Event { op, is_return } in events {
            let number = self.numbers[op.at as usize];
            match (op.is_pure(), is_return) {
                (false, false) => called.add(number),
                (false, true) => returned.add(number),
                (true, false) => reading.push((op.at, returned)),
                (true, true) => {
                    let position = reading.iter().position(|(at, _)| *at == op.at)?;
                    let (at, certain) = reading.swap_remove(position);

                    // The read may include any of the concurrent additions. It is lowest with only the negative ones,
                    // and highest with only the positive ones.
                    let low = start + certain.up + called.down;
                    let high = start + called.up + certain.down;
                    if !(low..=high).contains(&number) {
                        return Some(Outlier { at, low, high });
                    }
                }
            }
        }
        None
    }
}

impl<'a> Machine<'a> for Counter {
    const SAVES_OPEN: bool = true;

    fn step(&mut self, state: StateId, op: &Op<'a>) -> Option<StateId> {
        match op.precondition {
            Precondition::Is(read) => (read == state).then_some(state),
            _ => Some(self.state(self.sums[state as usize] + self.numbers[op.at as usize])),
        }
    }

    fn bytes(&self) -> u64 {
        (self.states.capacity() * size_of::<(i128, i128, StateId)>()) as u64
    }

    fn is_dead_end<'e>(&self, state: StateId, upcoming: impl Upcoming<'e>) -> bool {
        self.outlier(self.sums[state as usize], upcoming.near()).is_some()
    }

    /// Additions commute. Until a read is in progress, only the addition that returns next has to take effect.
    fn can_wait<'e>(&self, op: &Op<'_>, upcoming: impl Upcoming<'e>) -> bool {
        if upcoming.clone().candidates().any(Op::is_pure) {
            upcoming.has_earlier_twin(op)
        } else {
            upcoming.candidates().any(|other| other.ret < op.ret)
        }
    }
}
