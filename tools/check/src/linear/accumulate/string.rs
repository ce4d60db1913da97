//! Strings: a write replaces the value, an append extends it, and a missing key is the empty string.
//!
//! Concurrent appends can build very many strings, but only the prefixes of a string that was read can explain
//! an answer. The search treats all other strings as one state, [`UNREAD`].

use std::collections::HashMap;

use super::{Access, Kind, pieces::Pieces, shrink, violated};
use crate::linear::{
    KeyVerdict, WITNESS_MAX,
    machine::{Event, Machine, Upcoming},
    op::{Op, Precondition, Update},
    search::{Answer, Limits, search},
    state::StateId,
};

/// Judges one string.
pub fn judge(key: &str, mut accesses: Vec<Access<'_>>, limits: Limits<'_>) -> KeyVerdict {
    // An empty append changes nothing, and would fit at every position of a read.
    accesses.retain(|access| access.kind != Kind::Add || !access.text.is_empty());

    match decide(&accesses, limits) {
        Answer::Linearizable => KeyVerdict::Linearizable,
        Answer::Unknown(why) => KeyVerdict::Unknown(why),
        Answer::Violation(_) => {
            // Reads go first, because a change can be removed only if no remaining read shows it.
            shrink(&mut accesses, |access| access.is_read(), decide, limits);

            // Each change is compared with each read, which takes too long if many reads are left.
            let reads = reads(&accesses);
            if reads.len() <= WITNESS_MAX {
                shrink(&mut accesses, |change| !reads.iter().any(|read| shows(read, change)), decide, limits);
            }

            let (anomaly, why) = explain(key, &accesses);
            violated(anomaly, why, &accesses)
        }
    }
}

/// Returns the distinct results of the reads, sorted.
fn reads<'a>(accesses: &[Access<'a>]) -> Vec<&'a str> {
    let mut reads: Vec<&str> = accesses.iter().filter(|one| one.is_read()).map(|read| read.text).collect();
    reads.sort_unstable();
    reads.dedup();
    reads
}

/// Returns whether the access may have contributed to the result of a read.
fn shows(read: &str, access: &Access<'_>) -> bool {
    if access.kind == Kind::Add { read.contains(access.text) } else { read.starts_with(access.text) }
}

/// Names the violation in a witness.
fn explain(key: &str, witness: &[Access<'_>]) -> (&'static str, String) {
    let (reads, changes): (Vec<&Access<'_>>, Vec<_>) = witness.iter().partition(|access| access.is_read());

    // Only a single read can be blamed for a specific anomaly. Several reads may just contradict each other.
    if let [read] = reads[..] {
        let (index, text) = (read.index, read.text);
        if !Pieces::new(witness).observe(text) {
            let why = format!("{text:?} was read from {key:?}, but the changes until then cannot form it");
            return ("phantom-read", why);
        }

        // A read rightly lacks a change if a write that it shows may have replaced that change.
        let shown_writes = changes.iter().filter(|write| write.kind == Kind::Write && shows(text, write));
        let replaced = shown_writes.map(|write| write.ret).max();
        let is_replaced = |change: &Access<'_>| replaced >= Some(change.call);
        let is_missed =
            |change: &Access<'_>| change.ret < read.call && !shows(text, change) && !is_replaced(change);

        if let Some(Access { index: writer, text, .. }) = changes.iter().find(|change| is_missed(change)) {
            let why = format!(
                "operation {index} missed {text:?} in {key:?}, although operation {writer} was acknowledged \
                 before the read began"
            );
            return ("stale-read", why);
        }
    }

    let why = format!("no order of these operations on {key:?} respects real time and explains every read");
    ("non-linearizable", why)
}

fn decide(accesses: &[Access<'_>], limits: Limits<'_>) -> Answer {
    let mut strings = Strings::new(reads(accesses));
    let mut pieces = Pieces::new(accesses);

    // A read that cannot be split has no explanation in any order. The other reads show where appends took effect, so
    // they must all be observed before the operations are built.
    if let Some(at) = accesses.iter().position(|access| access.is_read() && !pieces.observe(access.text)) {
        return Answer::Violation(at);
    }

    // An open change that no read shows can be left out of any order.
    let ops = (0..).zip(accesses).map(|(at, access)| strings.op(at, access, &pieces));
    let ops: Vec<Op<'_>> = ops.filter(|op| !op.is_open() || op.update != Update::Set(UNREAD)).collect();
    search(&ops, &mut strings, EMPTY, limits)
}

/// The state of every string that no read begins with.
const UNREAD: StateId = 0;
const EMPTY: StateId = 1;

/// The first `bytes` bytes of the sorted reads `first..end`. No other read begins with them.
#[derive(Clone, Copy, Default)]
struct Prefix {
    first: usize,
    end: usize,
    bytes: usize,
}

struct Strings<'a> {
    reads: Vec<&'a str>,
    /// The value of each state.
    prefixes: Vec<Prefix>,
    /// The states by [`Prefix::first`] and [`Prefix::bytes`].
    states: HashMap<(usize, usize), StateId>,
}

impl<'a> Strings<'a> {
    fn new(reads: Vec<&'a str>) -> Self {
        let prefixes = vec![Prefix::default(), Prefix { end: reads.len(), ..Prefix::default() }];
        Strings { reads, prefixes, states: HashMap::from([((0, 0), EMPTY)]) }
    }

    fn op(&mut self, at: u32, access: &Access<'a>, pieces: &Pieces<'a>) -> Op<'a> {
        let text = access.text;
        let (before, update) = match access.kind {
            Kind::Read => (Some(text), Update::Keep),
            Kind::Write => (None, Update::Set(self.append(EMPTY, text))),
            Kind::Add if pieces.is_read(text) => (pieces.before(text), Update::Append(0, vec![text])),
            Kind::Add => (None, Update::Set(UNREAD)),
        };

        let precondition = match before {
            Some(text) => Precondition::Is(self.append(EMPTY, text)),
            None => Precondition::Any,
        };
        access.op(at, precondition, update)
    }

    fn append(&mut self, state: StateId, text: &str) -> StateId {
        let Prefix { first, end, bytes } = self.prefixes[state as usize];

        // The reads are sorted, so those that continue with `text` are adjacent.
        let first = first + self.reads[first..end].partition_point(|read| &read[bytes..] < text);
        let end = first + self.reads[first..end].partition_point(|read| read[bytes..].starts_with(text));
        if first == end {
            return UNREAD;
        }

        let bytes = bytes + text.len();
        *self.states.entry((first, bytes)).or_insert_with(|| {
            self.prefixes.push(Prefix { first, end, bytes });
            self.prefixes.len() as StateId - 1
        })
    }

    fn is_prefix(&self, state: StateId, of: StateId) -> bool {
        let (short, long) = (self.prefixes[state as usize], self.prefixes[of as usize]);
        (short.first..short.end).contains(&long.first) && short.bytes <= long.bytes
    }
}

impl<'a> Machine<'a> for Strings<'a> {
    fn step(&mut self, state: StateId, op: &Op<'a>) -> Option<StateId> {
        match (&op.precondition, &op.update) {
            (Precondition::Is(required), _) if *required != state => None,
            (_, Update::Set(value)) => Some(*value),
            (_, Update::Append(_, texts)) => {
                Some(texts.iter().fold(state, |state, text| self.append(state, text)))
            }
            _ => Some(state),
        }
    }

    fn bytes(&self) -> u64 {
        (self.states.capacity() * 2 * size_of::<Prefix>()) as u64
    }

    /// A string that an operation requires must begin with the present value, or with a value that can be
    /// written in time.
    fn is_dead_end<'e>(&self, state: StateId, upcoming: impl Upcoming<'e>) -> bool {
        let mut starts = vec![state];
        upcoming.near().any(|Event { op, is_return }| match (&op.precondition, &op.update) {
            (Precondition::Is(required), _) if is_return => {
                !starts.iter().any(|start| self.is_prefix(*start, *required))
            }
            (_, Update::Set(value)) if !is_return && *value != UNREAD => {
                starts.push(*value);
                false
            }
            _ => false,
        })
    }

    fn can_wait<'e>(&self, op: &Op<'_>, upcoming: impl Upcoming<'e>) -> bool {
        upcoming.has_earlier_twin(op)
    }
}
