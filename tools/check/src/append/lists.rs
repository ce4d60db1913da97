//! Transactions over lists, and the writer of each element.

use std::collections::{HashMap, HashSet};

use quorate_types::Level;

use crate::history::{Action, History, Operation, Outcome, Step, Text};

/// A transaction that reads or appends to lists.
pub(super) struct Txn<'a> {
    pub operation: &'a Operation,
    pub steps: &'a [Step],
    pub state: State,
}

impl Txn<'_> {
    /// Returns whether the transaction is subject to real-time and session order. Reads at weaker
    /// levels are exempt.
    pub fn is_strict(&self) -> bool {
        self.operation.level.is_none_or(Level::is_linearizable)
    }
}

/// Outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The transaction was acknowledged, or a read observed it.
    Committed,
    Aborted,
    /// The outcome is unknown, and no read observed the transaction.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    pub txn: usize,
    /// Whether this is the transaction's last append to the list.
    pub last: bool,
}

/// A read of a list by a committed transaction.
pub(super) struct Read<'a> {
    pub txn: usize,
    /// The elements that were found.
    pub elements: &'a [Text],
    /// The number of trailing elements that the reading transaction had appended itself.
    pub own: usize,
}

impl<'a> Read<'a> {
    /// Returns the elements that other transactions had appended.
    pub fn external(&self) -> &'a [Text] {
        &self.elements[..self.elements.len() - self.own]
    }
}

pub(super) struct Key<'a> {
    pub name: &'a str,
    pub writers: HashMap<&'a str, Writer>,
    pub reads: Vec<Read<'a>>,
    /// Whether an element was appended twice.
    pub repeated: bool,
    /// Index of the longest read.
    pub longest: Option<usize>,
}

impl<'a> Key<'a> {
    /// Returns the observed elements in order.
    pub fn order(&self) -> &'a [Text] {
        self.longest.map_or(&[], |at| self.reads[at].elements)
    }

    /// Returns whether a read is a prefix of the longest one.
    pub fn agrees(&self, read: &Read) -> bool {
        self.order().starts_with(read.elements)
    }
}

pub(super) struct Lists<'a> {
    pub txns: Vec<Txn<'a>>,
    pub keys: Vec<Key<'a>>,
    ids: HashMap<&'a str, usize>,
    /// Transactions with a read that contradicts their own earlier steps, each with the name of the
    /// list.
    pub internal: Vec<(usize, &'a str)>,
    /// Whether lists may have contained elements before the history began.
    pub has_past: bool,
}

impl<'a> Lists<'a> {
    pub fn new(history: &'a History) -> Lists<'a> {
        let excluded = keys_with_other_writes(history);
        let has_past = crate::index::past(history) > 0;
        let mut lists = Lists { txns: vec![], keys: vec![], ids: HashMap::new(), internal: vec![], has_past };
        for operation in &history.operations {
            let Action::Txn { steps, applied, .. } = &operation.action else { continue };
            if steps.iter().any(|step| list_of(step).is_some_and(|key| !excluded.contains(key))) {
                let state = match (&operation.outcome, applied) {
                    (Outcome::Fail(_), _) | (Outcome::Ok, Some(false)) => State::Aborted,
                    (Outcome::Ok, _) => State::Committed,
                    (Outcome::Unknown(_), _) => State::Unknown,
                };
                lists.add(Txn { operation, steps, state }, &excluded);
            }
        }
        for key in &mut lists.keys {
            key.longest = (0..key.reads.len()).max_by_key(|at| key.reads[*at].elements.len());
        }
        lists
    }

    fn add(&mut self, txn: Txn<'a>, excluded: &HashSet<&str>) {
        let at = self.txns.len();
        let mut progress: HashMap<usize, Progress<'a>> = HashMap::new();
        for step in txn.steps {
            let Some(name) = list_of(step).filter(|key| !excluded.contains(key)) else { continue };
            let id = self.id(name);
            let progress = progress.entry(id).or_default();
            let key = &mut self.keys[id];
            match step {
                Step::Append(_, element) => {
                    if let Some(before) = progress.own.last().and_then(|own| key.writers.get_mut(*own)) {
                        before.last = false;
                    }
                    progress.own.push(element);
                    progress.since.push(element);
                    let writer = Writer { txn: at, last: true };
                    key.repeated |= key.writers.insert(element, writer).is_some();
                }
                Step::List(_, Some(found)) if txn.state == State::Committed => {
                    if !progress.contradicted && !progress.expects(found) {
                        progress.contradicted = true;
                        self.internal.push((at, name));
                    }
                    if !progress.contradicted {
                        key.reads.push(Read { txn: at, elements: found, own: progress.own.len() });
                    }
                    (progress.read, progress.since) = (Some(found.as_slice()), vec![]);
                }
                _ => {}
            }
        }
        self.txns.push(txn);
    }

    fn id(&mut self, name: &'a str) -> usize {
        *self.ids.entry(name).or_insert_with(|| {
            let (writers, reads) = (HashMap::new(), vec![]);
            self.keys.push(Key { name, writers, reads, repeated: false, longest: None });
            self.keys.len() - 1
        })
    }

    /// Marks transactions with unknown outcomes as committed if a read contains one of their
    /// elements.
    pub fn commit_observed(&mut self) {
        for key in self.keys.iter().filter(|key| !key.repeated) {
            let others = key.reads.iter().filter(|read| !key.agrees(read)).flat_map(|read| read.elements);
            for element in key.order().iter().chain(others) {
                let Some(writer) = key.writers.get(&**element) else { continue };
                let state = &mut self.txns[writer.txn].state;
                if *state == State::Unknown {
                    *state = State::Committed;
                }
            }
        }
    }
}

/// What a transaction has read from and appended to one list so far.
#[derive(Default)]
struct Progress<'a> {
    read: Option<&'a [Text]>,
    /// Elements appended since the last read.
    since: Vec<&'a str>,
    own: Vec<&'a str>,
    /// Whether a read contradicted the steps before it. Later reads are then ignored.
    contradicted: bool,
}

impl Progress<'_> {
    /// Returns whether `found` is consistent with the transaction's earlier reads and appends.
    fn expects(&self, found: &[Text]) -> bool {
        let Some(rest) = found.len().checked_sub(self.since.len()) else { return false };
        let (head, tail) = found.split_at(rest);
        let appended = tail.iter().map(|element| &**element).eq(self.since.iter().copied());
        appended && self.read.is_none_or(|read| read == head)
    }
}

/// Returns the list that a step reads or appends to.
fn list_of(step: &Step) -> Option<&str> {
    match step {
        Step::List(key, _) | Step::Append(key, _) => Some(key),
        Step::Read(..) | Step::Write(..) => None,
    }
}

/// Returns the keys that operations other than appends may have changed.
pub fn keys_with_other_writes(history: &History) -> HashSet<&str> {
    let mut keys = HashSet::new();
    for operation in &history.operations {
        if matches!(operation.outcome, Outcome::Fail(_)) {
            continue;
        }
        match &operation.action {
            Action::Write { key, .. }
            | Action::Delete { key, .. }
            | Action::Cas { key, .. }
            | Action::Guarded { key, .. }
            | Action::Attach { key, .. } => {
                keys.insert(&**key);
            }
            Action::Txn { steps, .. } => keys.extend(steps.iter().filter_map(|step| match step {
                Step::Write(key, _) => Some(&**key),
                _ => None,
            })),
            _ => {}
        }
    }
    keys
}
