//! Searches for an order of a projection's operations that respects real time and explains every
//! answer.
//!
//! This is the search of Wing and Gong (1993) over a doubly linked list of calls and returns. Like Lowe
//! (2017), it remembers the configurations that it has visited: each is a set of linearized operations
//! and the resulting state. Three rules prune the search:
//!
//! - An operation that changes nothing takes effect as soon as it can: moving it earlier never
//!   invalidates an order.
//! - Identical open operations ([`Op::is_open`]) are linearized in call order.
//! - A value is not replaced while an answer still requires it and no remaining operation can
//!   restore it.
//!
//! A data model can add rules of its own ([`Machine`]).

use std::{collections::HashMap, time::Instant};

use super::{
    machine::{Event, Machine, Upcoming},
    op::{Op, Precondition, Update, ValueId},
    state::StateId,
    visited::{OpSet, Visited},
};
use crate::progress::Part;

#[derive(Clone, Copy, Debug)]
pub struct Limits<'a> {
    pub deadline: Instant,
    /// Memory limit for visited configurations, in bytes.
    pub bytes_max: u64,
    /// Receives the number of operations that the search has put in order.
    pub progress: Option<&'a Part<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Linearizable,
    /// No valid order exists. Contains the index of the operation whose return the search could not get past.
    Violation(usize),
    Unknown(&'static str),
}

/// Number of steps between deadline checks. Each candidate that the search looks at is a step.
const CLOCK_CHECK_STEPS: u32 = 1 << 17;

/// Searches for a valid order, given the initial state. The operations must be in call order.
pub fn search<'a>(
    ops: &[Op<'a>],
    machine: &mut impl Machine<'a>,
    initial: StateId,
    limits: Limits<'_>,
) -> Answer {
    Search::new(ops, machine, initial, limits).run()
}

/// Marks the ends of the list.
const END: u32 = u32::MAX;

#[derive(Clone, Copy)]
struct Link {
    before: u32,
    after: u32,
    op: u32,
    is_return: bool,
}

/// A stack frame for an operation that has been linearized.
struct Frame {
    op: u32,
    /// The state before the operation.
    state: StateId,
    /// Whether the operation was taken by a pruning rule, so that backtracking tries no alternatives.
    forced: bool,
}

/// The next candidate to try in a configuration.
#[derive(Clone, Copy)]
struct Cursor {
    at: u32,
    /// Whether this is the second pass, over the open operations ([`Machine::SAVES_OPEN`]).
    is_saved: bool,
}

struct Search<'a, 'b, M> {
    ops: &'b [Op<'a>],
    machine: &'b mut M,
    limits: Limits<'b>,
    links: Vec<Link>,
    head: u32,
    /// For each operation, the list positions of its call and its return.
    ends: Vec<(u32, u32)>,
    /// For each operation, its bit in `taken` or, if it is open, in `open`.
    bits: Vec<usize>,
    remaining_ops: Remaining,
    /// For each open operation, the previous open operation with the same precondition and update.
    previous_equal: Vec<Option<u32>>,
    taken: OpSet,
    open: OpSet,
    visited: Visited,
    stack: Vec<Frame>,
    state: StateId,
    /// Number of operations that must still take effect.
    remaining: usize,
    /// The latest return at which the search got stuck.
    furthest: u32,
    steps: u32,
}

impl<'a, 'b, M: Machine<'a>> Search<'a, 'b, M> {
    fn new(ops: &'b [Op<'a>], machine: &'b mut M, state: StateId, limits: Limits<'b>) -> Self {
        // Open operations get a set of their own. They may never take effect, and would leave holes in the full words
        // at the start of `taken`.
        let mut must = 0;
        let mut may = 0;
        let mut count = |op: &Op<'_>| {
            let counter = if op.is_open() { &mut may } else { &mut must };
            *counter += 1;
            *counter - 1
        };
        let bits = ops.iter().map(&mut count).collect();

        let (links, ends) = link(ops);
        Search {
            ops,
            machine,
            limits,
            head: if links.is_empty() { END } else { 0 },
            links,
            ends,
            bits,
            remaining_ops: Remaining::new(ops),
            previous_equal: previous_equal(ops),
            taken: OpSet::new(must),
            open: OpSet::new(may),
            visited: Visited::default(),
            stack: vec![],
            state,
            remaining: must,
            furthest: 0,
            steps: 0,
        }
    }

    fn run(mut self) -> Answer {
        // After backtracking, this is the next candidate to try. It is `None` in a new configuration.
        let mut from = None;
        loop {
            // Reads never need an alternative, so a new configuration takes them before it makes any choice.
            if from.is_none() {
                self.take_pure();
                if self.remaining == 0 {
                    return Answer::Linearizable;
                }
            }

            if let Some(why) = self.reached_limit() {
                return Answer::Unknown(why);
            }

            // A configuration that the search returns to has passed this test already.
            let is_dead_end = from.is_none() && self.machine.is_dead_end(self.state, self.upcoming());
            let cursor = from.unwrap_or(Cursor { at: self.head, is_saved: false });
            if !is_dead_end && self.advance(cursor) {
                from = None;
                continue;
            }

            // Once no choice is left to undo, every order has failed. None got past the furthest return.
            from = self.backtrack();
            if from.is_none() {
                let stuck = self.links[self.furthest as usize];
                return Answer::Violation(stuck.op as usize);
            }
        }
    }

    fn upcoming(&self) -> impl Upcoming<'_> {
        let (links, ops): (&[Link], &[Op<'_>]) = (&self.links, self.ops);
        let list =
            std::iter::successors(links.get(self.head as usize), |link| links.get(link.after as usize));
        list.map(|link| Event { op: &ops[link.op as usize], is_return: link.is_return })
    }

    fn reached_limit(&mut self) -> Option<&'static str> {
        self.steps += 1;
        if self.visited.bytes() + self.machine.bytes() > self.limits.bytes_max {
            return Some("the memory limit was reached");
        }
        if self.steps < CLOCK_CHECK_STEPS {
            return None;
        }

        self.steps = 0;
        if let Some(progress) = self.limits.progress {
            progress.reach(self.stack.len() as u64);
        }
        (Instant::now() >= self.limits.deadline).then_some("the time limit was reached")
    }

    /// Linearizes all read-only operations that can take effect now.
    fn take_pure(&mut self) {
        let mut at = self.head;
        while let Some(link) = self.links.get(at as usize).copied()
            && !link.is_return
        {
            self.steps += 1;
            at = link.after;

            let op = &self.ops[link.op as usize];
            if op.is_pure() && self.machine.step(self.state, op).is_some() {
                self.take(link.op, self.state, true);

                // The operation's return has left the list too, so the scan must not stop there.
                let (_, ret) = self.ends[link.op as usize];
                if at == ret {
                    at = self.links[ret as usize].after;
                }
            }
        }
    }

    /// Linearizes the first operation, starting at `from`, that leads to a configuration not yet
    /// visited.
    fn advance(&mut self, from: Cursor) -> bool {
        self.pass(from)
            || M::SAVES_OPEN && !from.is_saved && self.pass(Cursor { at: self.head, is_saved: true })
    }

    fn is_saved(&self, op: u32) -> bool {
        M::SAVES_OPEN && self.ops[op as usize].is_open()
    }

    fn pass(&mut self, from: Cursor) -> bool {
        let mut at = from.at;
        while let Some(link) = self.links.get(at as usize).copied() {
            // An operation that was called after this return cannot precede the operation that returns here.
            if link.is_return {
                self.furthest = self.furthest.max(at);
                return false;
            }
            self.steps += 1;
            at = link.after;

            // Reads are left to `take_pure`. Identical open operations are interchangeable, so one
            // order of them is enough.
            let op = &self.ops[link.op as usize];
            let previous = self.previous_equal[link.op as usize];
            let is_early = previous.is_some_and(|previous| !self.open.has(self.bits[previous as usize]));
            if op.is_pure() || is_early || self.is_saved(link.op) != from.is_saved {
                continue;
            }

            // The pruning rules come before the lookup, so that a hopeless configuration takes no memory.
            let Some(state) = self.machine.step(self.state, op) else { continue };
            if self.makes_unexplainable(op) || self.machine.can_wait(op, self.upcoming()) {
                continue;
            }

            // A configuration that was visited before has failed, and would fail again.
            self.flip(link.op);
            let is_new = self.visited.insert(&self.taken, &self.open, state);
            self.flip(link.op);
            if is_new {
                self.take(link.op, state, false);
                return true;
            }
        }
        false
    }

    /// Returns whether the operation replaces a value that another answer still requires, and that
    /// no remaining operation can restore.
    fn makes_unexplainable(&self, op: &Op<'_>) -> bool {
        let mut found = false;
        op.update.values(&mut |value| {
            let replaced = self.machine.replaced(self.state, value);
            found |= replaced != value && self.remaining_ops.need(replaced, op);
        });
        found
    }

    fn flip(&mut self, op: u32) {
        let bits = if self.ops[op as usize].is_open() { &mut self.open } else { &mut self.taken };
        bits.flip(self.bits[op as usize]);
    }

    fn take(&mut self, op: u32, state: StateId, forced: bool) {
        self.flip(op);
        self.remaining_ops.add(&self.ops[op as usize], -1);
        self.stack.push(Frame { op, state: self.state, forced });
        self.state = state;

        // An open operation has no return, and an order is complete without it.
        let (call, ret) = self.ends[op as usize];
        self.unlink(call);
        if ret != END {
            self.remaining -= 1;
            self.unlink(ret);
        }
    }

    /// Undoes operations back to and including the most recent one that was not forced. Returns the list
    /// position at which to continue.
    fn backtrack(&mut self) -> Option<Cursor> {
        loop {
            let Frame { op, state, forced } = self.stack.pop()?;

            // An entry remembers its old neighbours, so the return is restored first: it was unlinked last.
            let (call, ret) = self.ends[op as usize];
            if ret != END {
                self.remaining += 1;
                self.relink(ret);
            }
            self.relink(call);

            self.flip(op);
            self.remaining_ops.add(&self.ops[op as usize], 1);
            self.state = state;

            // A forced step has no alternative, so the choice before it must be undone too.
            if !forced {
                return Some(Cursor { at: self.links[call as usize].after, is_saved: self.is_saved(op) });
            }
        }
    }

    fn unlink(&mut self, at: u32) {
        let Link { before, after, .. } = self.links[at as usize];
        match self.links.get_mut(before as usize) {
            Some(link) => link.after = after,
            None => self.head = after,
        }
        if let Some(link) = self.links.get_mut(after as usize) {
            link.before = before;
        }
    }

    /// Undoes [`Search::unlink`]. Entries must be relinked in the reverse order of their removal.
    fn relink(&mut self, at: u32) {
        let Link { before, after, .. } = self.links[at as usize];
        match self.links.get_mut(before as usize) {
            Some(link) => link.after = at,
            None => self.head = at,
        }
        if let Some(link) = self.links.get_mut(after as usize) {
            link.before = at;
        }
    }
}

/// For each value, the number of remaining operations that require it and the number that write it.
struct Remaining {
    readers: Vec<i64>,
    writers: Vec<i64>,
    /// Whether the written values are known in advance. This is false if any operation appends to a
    /// list, because the result of an append depends on the order.
    is_known: bool,
}

impl Remaining {
    fn new(ops: &[Op<'_>]) -> Self {
        let is_known = !ops.iter().any(|op| op.update.appends(&|_| true));
        let mut remaining_ops = Remaining { readers: vec![], writers: vec![], is_known };
        ops.iter().for_each(|op| remaining_ops.add(op, 1));
        remaining_ops
    }

    fn add(&mut self, op: &Op<'_>, count: i64) {
        let add = |of: &mut Vec<i64>, value: ValueId| {
            let at = value as usize;
            if of.len() <= at {
                of.resize(at + 1, 0);
            }
            of[at] += count;
        };

        // An open operation need not take effect, so no value has to be kept for it.
        if !op.is_open() {
            op.precondition.values(&mut |value| add(&mut self.readers, value));
        }
        op.update.values(&mut |value| add(&mut self.writers, value));
    }

    /// Returns whether an operation other than `op` requires the value, and no remaining operation
    /// can restore it.
    fn need(&self, value: ValueId, op: &Op<'_>) -> bool {
        let mut own = 0;
        op.precondition.values(&mut |needed| own += i64::from(needed == value && !op.is_open()));
        let of = |counts: &[i64]| counts.get(value as usize).copied().unwrap_or(0);
        self.is_known && of(&self.writers) == 0 && of(&self.readers) > own
    }
}

/// Builds the list of calls and returns in chronological order. Intervals are closed: at equal
/// times, calls come first.
fn link(ops: &[Op<'_>]) -> (Vec<Link>, Vec<(u32, u32)>) {
    let mut events: Vec<(u64, bool, u32)> = Vec::with_capacity(2 * ops.len());
    for (at, op) in (0..).zip(ops) {
        events.push((op.call, false, at));
        if !op.is_open() {
            events.push((op.ret, true, at));
        }
    }
    events.sort_unstable();

    let mut ends = vec![(END, END); ops.len()];
    let count = events.len() as u32;
    let links = (0..).zip(events).map(|(at, (_, is_return, op))| {
        let end = &mut ends[op as usize];
        if is_return {
            end.1 = at;
        } else {
            end.0 = at;
        }

        let before = if at == 0 { END } else { at - 1 };
        let after = if at + 1 == count { END } else { at + 1 };
        Link { before, after, op, is_return }
    });
    (links.collect(), ends)
}

fn previous_equal(ops: &[Op<'_>]) -> Vec<Option<u32>> {
    let mut last: HashMap<(&Precondition, &Update<'_>), u32> = HashMap::new();
    let previous = |(at, op)| {
        let op: &Op<'_> = op;
        op.is_open().then(|| last.insert((&op.precondition, &op.update), at)).flatten()
    };
    (0..).zip(ops).map(previous).collect()
}
