//! Transactions over lists, and the writer of each element.

use std::collections::{BTreeSet, HashMap, HashSet};

use quorate_types::Level;

use crate::{
    effect,
    history::{Action, FINAL_READS, History, Operation, Outcome, Step, Text},
    index::Index,
};

/// A transaction that reads or appends to lists.
pub(super) struct Txn<'a> {
    pub operation: &'a Operation,
    pub steps: &'a [Step],
    pub state: State,
    /// The operation whose answer showed that the transaction had committed: itself, or else the first read of one of
    /// its elements.
    pub proof: Option<&'a Operation>,
}

impl Txn<'_> {
    /// Returns whether the transaction is subject to real-time and session order. Reads at weaker
    /// levels are exempt.
    pub fn is_strict(&self) -> bool {
        self.operation.level.is_none_or(Level::is_linearizable)
    }

    /// Returns whether the transaction is one of the reads with which the recorder ends a history.
    pub fn is_final(&self) -> bool {
        self.operation.part.as_deref() == Some(FINAL_READS) && self.is_strict()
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
    /// The number of elements that the transaction had appended to the list before.
    pub nth: usize,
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
    /// The committed elements that are gone at the end.
    pub lost: HashSet<&'a str>,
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
    /// Transactions with a read that does not end with their own appends, each with the name of the list.
    pub internal: Vec<(usize, &'a str)>,
    /// Transactions that read a list twice and found different elements of others, each with the name of the list.
    pub non_repeatable: Vec<(usize, &'a str)>,
    /// Whether lists may have contained elements before the history began.
    pub has_past: bool,
}

impl<'a> Lists<'a> {
    pub fn new(history: &'a History) -> Lists<'a> {
        let excluded = keys_with_other_writes(history);
        let has_past = crate::index::past(history) > 0;
        let mut lists = Lists {
            txns: vec![],
            keys: vec![],
            ids: HashMap::new(),
            internal: vec![],
            non_repeatable: vec![],
            has_past,
        };

        for operation in &history.operations {
            let Action::Txn { steps, applied, .. } = &operation.action else { continue };
            let uses_list = steps.iter().filter_map(list_of).any(|key| !excluded.contains(key));
            if !uses_list {
                continue;
            }

            let state = match (&operation.outcome, applied) {
                (Outcome::Fail(_), _) | (Outcome::Ok, Some(false)) => State::Aborted,
                (Outcome::Ok, _) => State::Committed,
                (Outcome::Unknown(_), _) => State::Unknown,
            };
            let proof = (state == State::Committed).then_some(operation);
            lists.add(Txn { operation, steps, state, proof }, &excluded);
        }

        // In a correct history, every read of a list is a prefix of the longest one, which thus shows
        // the whole known order.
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
                    let writer = Writer { txn: at, nth: progress.own.len(), last: true };
                    progress.own.push(element);
                    key.repeated |= key.writers.insert(element, writer).is_some();
                }
                Step::List(_, Some(found)) if txn.state == State::Committed => {
                    if !progress.ends_with_own(found) {
                        self.internal.push((at, name));
                        continue;
                    }

                    let read = Read { txn: at, elements: found, own: progress.own.len() };
                    let previous = progress.external.replace(read.external());
                    if previous.is_some_and(|previous| previous != read.external()) {
                        self.non_repeatable.push((at, name));
                    }
                    key.reads.push(read);
                }
                _ => {}
            }
        }
        self.txns.push(txn);
    }

    fn id(&mut self, name: &'a str) -> usize {
        *self.ids.entry(name).or_insert_with(|| {
            self.keys.push(Key {
                name,
                writers: HashMap::new(),
                reads: vec![],
                repeated: false,
                longest: None,
                lost: HashSet::new(),
            });
            self.keys.len() - 1
        })
    }

    /// Marks transactions with unknown outcomes as committed if a read contains one of their
    /// elements.
    pub fn commit_observed(&mut self) {
        for key in self.keys.iter().filter(|key| !key.repeated) {
            // Most lists have no such writer, and their reads need not be scanned.
            if !key.writers.values().any(|writer| self.txns[writer.txn].operation.is_unknown()) {
                continue;
            }

            // The earliest read is the best proof, because the search for losses asks since when an
            // element was committed.
            for read in &key.reads {
                let reader = self.txns[read.txn].operation;
                for writer in read.elements.iter().filter_map(|element| key.writers.get(&**element)) {
                    let txn = &mut self.txns[writer.txn];
                    if txn.operation.is_unknown() && txn.proof.is_none_or(|proof| reader.ret < proof.ret) {
                        txn.state = State::Committed;
                        txn.proof = Some(reader);
                    }
                }
            }
        }
    }
}

/// What a transaction has read from and appended to one list so far.
#[derive(Default)]
struct Progress<'a> {
    /// The elements of other transactions in its last read.
    external: Option<&'a [Text]>,
    own: Vec<&'a str>,
}

impl Progress<'_> {
    /// Returns whether `found` ends with the transaction's own appends.
    fn ends_with_own(&self, found: &[Text]) -> bool {
        let Some(start) = found.len().checked_sub(self.own.len()) else { return false };
        found[start..].iter().map(|element| &**element).eq(self.own.iter().copied())
    }
}

/// Returns the list that a step reads or appends to.
fn list_of(step: &Step) -> Option<&str> {
    match step {
        Step::List(key, _) | Step::Append(key, _) => Some(key),
        Step::Read(..) | Step::Write(..) => None,
    }
}

/// Returns whether all transactions consist of steps on lists, and no other operation uses those lists.
pub fn covers_all_transactions(index: &Index<'_>) -> bool {
    let mut lists = BTreeSet::new();
    let mut others = Vec::new();
    for operation in &index.history.operations {
        match &operation.action {
            Action::Txn { when, steps, .. }
                if when.is_empty() && steps.iter().all(|step| list_of(step).is_some()) =>
            {
                lists.extend(steps.iter().filter_map(list_of).map(|list| index.key(list)));
            }
            Action::Txn { .. } => return false,
            other => others.push(other),
        }
    }

    let uses_list = |action: &Action| match action {
        Action::Range { prefix, .. } => lists.range(index.with_prefix(prefix)).next().is_some(),
        _ => {
            let mut is_list = false;
            effect::keys(action, |key| is_list |= lists.contains(&index.key(key)));
            is_list
        }
    };
    lists.is_empty() || !others.into_iter().any(uses_list)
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
