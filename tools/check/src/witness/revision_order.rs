//! The order of all operations by revision.

use std::collections::{HashMap, HashSet};

use quorate_types::Revision;

use super::TIER;
use crate::{
    acked::Acked,
    effect::{self, Change, Effect, Observed},
    history::{Action, DeliveryKind, Nanos, Operation},
    index::{Index, Key},
    verdict::{Findings, Violation},
};

/// All operations with a known revision, in order, along with the writes and revisions that could not
/// be matched to each other.
#[derive(Default)]
pub struct RevisionOrder<'a> {
    /// Operations by revision, writes first.
    pub entries: Vec<Entry>,
    /// Observed changes without a known writer, in revision order.
    pub unattributed: Vec<(Revision, Key, Option<&'a str>)>,
    /// History positions of writes that may have been applied but were never observed, sorted by call time.
    pub unobserved: Vec<u32>,
    /// Unobserved writes to each key.
    pub unobserved_by_key: HashMap<Key, Vec<u32>>,
    /// Revisions without a known writer, in ascending order.
    pub gaps: Vec<Gap>,
    /// Whether leases may have deleted keys, at revisions that no answer contains.
    pub has_leases: bool,
}

/// A range of revisions without a known writer. Gaps are split at every revision that an answer reports, so
/// an answer can report only a gap's last revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub from: Revision,
    /// Last revision, inclusive.
    pub to: Revision,
    /// Return time of the first operation whose answer contains the last revision or a later one.
    /// The gap's writers must have been called by then.
    pub deadline: Nanos,
}

/// An operation in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The revision that the operation created or observed.
    pub revision: Revision,
    /// Whether it created or observed the revision.
    pub kind: Kind,
    /// Position of the operation in the history.
    pub at: u32,
}

/// Relation of an operation to its revision. The variants are in sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The operation created the revision.
    Created,
    /// The operation observed the revision.
    Observed,
}

impl<'a> RevisionOrder<'a> {
    /// Orders the operations, and reports revisions with several writers.
    pub fn new(index: &Index<'a>, findings: &mut Findings) -> Self {
        // Writers are assigned from the strongest evidence to the weakest: their own answers, then the reads of their
        // values, and last the answers that do not say whether anything changed.
        let mut attribution = Attribution {
            index,
            findings,
            writers: acknowledged_writers(index),
            unattributed: HashSet::new(),
        };
        let changes = attribution.observed_changes();
        attribution.assign_writers(changes);
        let Attribution { mut writers, unattributed, .. } = attribution;
        writers.add_uncertain(index);

        let mut unattributed: Vec<_> =
            unattributed.into_iter().filter(|(revision, ..)| !writers.has(*revision)).collect();
        unattributed.sort_unstable();

        // An operation without a revision matters only if it may have changed something, because it
        // can then fill a gap.
        let operations = &index.history.operations;
        let mut entries = Vec::with_capacity(operations.len());
        let mut unobserved = Vec::new();
        for (at, operation) in (0..).zip(operations) {
            match (writers.revisions.get(&at), operation.revision()) {
                (Some(revision), _) => entries.push(Entry { revision: *revision, kind: Kind::Created, at }),
                (None, revision) if operation.is_ok() && revision > 0 => {
                    entries.push(Entry { revision, kind: Kind::Observed, at });
                }
                _ if effect::effect(operation) != Effect::None => unobserved.push(at),
                _ => {}
            }
        }
        entries.sort_unstable();
        unobserved.sort_by_key(|at| operations[*at as usize].call);

        let mut order = RevisionOrder {
            entries,
            unattributed,
            unobserved,
            unobserved_by_key: HashMap::new(),
            gaps: vec![],
            has_leases: false,
        };
        order.index_unobserved(index);
        order.find_gaps(index, &writers);
        order
    }

    fn index_unobserved(&mut self, index: &Index<'a>) {
        for at in &self.unobserved {
            effect::changes(&index.history.operations[*at as usize].action, |key, _| {
                let of = self.unobserved_by_key.entry(index.key(key)).or_default();
                if of.last() != Some(at) {
                    of.push(*at);
                }
            });
        }
    }

    fn find_gaps(&mut self, index: &Index<'a>, writers: &Writers) {
        let operations = &index.history.operations;
        self.has_leases = operations.iter().any(|operation| ends_leases(&operation.action));
        let Some(first) = self.entries.first() else { return };

        // The empty store is at revision 1. If the history is incomplete, earlier revisions are not
        // checked.
        let mut before = if index.history.about.complete { 1 } else { first.revision };

        let mut points: Vec<Revision> = self.entries.iter().map(|entry| entry.revision).collect();
        points.extend(writers.positions.keys());
        points.sort_unstable();
        points.dedup();
        for point in points {
            // A revision that was only observed has no known writer, so it belongs to the gap.
            let to = if writers.has(point) { point - 1 } else { point };
            if before < to {
                self.gaps.push(Gap { from: before + 1, to, deadline: Nanos::MAX });
            }
            before = before.max(point);
        }

        // An answer proves that all earlier revisions existed by then. So a deadline depends on all later entries, and
        // the pass runs backwards.
        let mut earliest = Nanos::MAX;
        let mut from_last = self.entries.iter().rev().peekable();
        for gap in self.gaps.iter_mut().rev() {
            while let Some(entry) = from_last.next_if(|entry| entry.revision >= gap.to) {
                let operation = &operations[entry.at as usize];
                if operation.is_ok() {
                    earliest = earliest.min(operation.ret);
                }
            }
            gap.deadline = earliest;
        }
    }

    /// Returns the last gap that overlaps the revisions `(from, to]`.
    pub fn gap_within(&self, from: Revision, to: Revision) -> Option<&Gap> {
        let end = self.gaps.partition_point(|gap| gap.from <= to);
        let last = &self.gaps[end.checked_sub(1)?];
        (last.to.min(to) > from).then_some(last)
    }
}

/// Returns whether the action involves a lease that may end during the history. When a lease ends, its
/// keys are deleted in a separate revision.
fn ends_leases(action: &Action) -> bool {
    use Action::{Acquire, Attach, Grant, Release, Revoke};
    matches!(action, Acquire { .. } | Attach { .. } | Grant { .. } | Release { .. } | Revoke { .. })
}

/// Revisions and their writers.
struct Writers {
    /// Revision created by each write, by the write's position in the history.
    revisions: HashMap<u32, Revision>,
    /// Position of the writer of each revision; `None` for changes made by lock operations.
    positions: HashMap<Revision, Option<u32>>,
}

impl Writers {
    fn has(&self, revision: Revision) -> bool {
        self.positions.contains_key(&revision)
    }

    /// Adds acknowledged writes whose responses do not say whether anything changed. Such a write created the
    /// revision in its answer, unless that revision has another writer or had been acknowledged before the
    /// call.
    fn add_uncertain(&mut self, index: &Index<'_>) {
        let is_uncertain =
            |operation: &Operation| operation.is_ok() && effect::effect(operation) == Effect::Unknown;
        let all = (0..).zip(&index.history.operations);
        let uncertain: Vec<_> = all.filter(|(_, operation)| is_uncertain(operation)).collect();
        if uncertain.is_empty() {
            return;
        }

        let acked = Acked::new(index.history);
        for (at, operation) in uncertain {
            let revision = operation.revision();
            let known = acked.before(operation.call).map_or(0, |(known, _)| known);
            if revision > known && !self.has(revision) {
                self.revisions.insert(at, revision);
                self.positions.insert(revision, Some(at));
            }
        }
    }
}

/// Returns the revisions created by acknowledged writes, according to their responses.
fn acknowledged_writers(index: &Index<'_>) -> Writers {
    let operations = &index.history.operations;
    let mut writers = Writers { revisions: HashMap::new(), positions: HashMap::new() };
    for (at, operation) in (0..).zip(operations) {
        let revision = operation.revision();
        if operation.is_ok() && revision > 0 && effect::effect(operation) == Effect::Applied {
            writers.revisions.insert(at, revision);
            writers.positions.entry(revision).or_insert(Some(at));
        }
    }

    for operation in operations.iter().filter(|operation| operation.is_ok() && operation.revision() > 0) {
        // Acquiring or releasing a lock creates a revision too. Revocations are left out: revoking a
        // lease without keys creates no revision, so the answer may contain another operation's
        // revision.
        match &operation.action {
            Action::Acquire { token: Some(token), .. } => {
                writers.positions.entry(*token).or_insert(None);
            }
            Action::Release { .. } => {
                writers.positions.entry(operation.revision()).or_insert(None);
            }
            _ => {}
        }
    }
    writers
}

/// Finds the writers of observed changes.
struct Attribution<'a, 'b> {
    index: &'b Index<'a>,
    findings: &'b mut Findings,
    writers: Writers,
    unattributed: HashSet<(Revision, Key, Option<&'a str>)>,
}

/// An observed change: key, value and revision.
type ObservedChange<'a> = (Key, &'a str, Revision);

impl<'a> Attribution<'a, '_> {
    /// Returns the changes observed at revisions with no acknowledged writer, each with the position of a
    /// read that observed it. Changes observed only by watches have no position.
    fn observed_changes(&mut self) -> HashMap<ObservedChange<'a>, Option<u32>> {
        let mut changes = HashMap::new();
        let index = self.index;
        for (at, operation) in (0..).zip(&index.history.operations) {
            effect::observed(operation, |key, observed| {
                if let Observed::Found(found) = observed
                    && found.mod_revision > 0
                    && !self.writers.has(found.mod_revision)
                {
                    changes.entry((index.key(key), &*found.value, found.mod_revision)).or_insert(Some(at));
                }
            });
        }

        // A deletion has no value that could identify its writer, so it stays unattributed.
        for delivery in &index.history.deliveries {
            let DeliveryKind::Events(events) = &delivery.kind else { continue };
            for event in events.iter().filter(|event| !self.writers.has(event.revision)) {
                let key = index.key(&event.key);
                match &event.value {
                    Some(value) => {
                        changes.entry((key, &**value, event.revision)).or_insert(None);
                    }
                    None => {
                        self.unattributed.insert((event.revision, key, None));
                    }
                }
            }
        }
        changes
    }

    /// Assigns each change to its writer, if exactly one operation could have made it. All other changes stay
    /// unattributed.
    fn assign_writers(&mut self, changes: HashMap<ObservedChange<'a>, Option<u32>>) {
        let mut writers: HashMap<(Key, &str), Vec<u32>> =
            changes.keys().map(|(key, value, _)| ((*key, self.identifying(*key, value)), vec![])).collect();

        let index = self.index;
        for (at, operation) in (0..).zip(&index.history.operations) {
            if effect::effect(operation) == Effect::None {
                continue;
            }
            effect::changes(&operation.action, |key, change| {
                let (Change::Set(value) | Change::Append(value)) = change else { return };
                let key = index.key(key);
                if let Some(writers) = writers.get_mut(&(key, self.identifying(key, value)))
                    && writers.last() != Some(&at)
                {
                    writers.push(at);
                }
            });
        }

        // A writer keeps the first revision that it is assigned, so the order must not be that of a hash map.
        let mut changes: Vec<_> = changes.into_iter().collect();
        changes.sort_unstable_by_key(|((key, _, revision), _)| (*revision, *key));
        for ((key, value, revision), reader) in changes {
            match writers[&(key, self.identifying(key, value))][..] {
                [writer] => self.assign(writer, key, value, revision, reader),
                _ => {
                    self.unattributed.insert((revision, key, Some(value)));
                }
            }
        }
    }

    /// Returns the part of a value that identifies its writer: the last element of a list,
    /// otherwise the whole value.
    fn identifying<'v>(&self, key: Key, value: &'v str) -> &'v str {
        if self.index.lists[key as usize] { effect::elements(value).last().unwrap_or(value) } else { value }
    }

    fn assign(&mut self, at: u32, key: Key, value: &'a str, revision: Revision, reader: Option<u32>) {
        let known = self.writers.revisions.get(&at).copied();
        let other = self.writers.positions.get(&revision).copied().flatten();

        match (known, other) {
            (Some(known), _) if known == revision => {}
            // The same value may have been written before the history began.
            _ if self.index.is_older(revision) => {
                self.unattributed.insert((revision, key, Some(value)));
            }
            (Some(known), _) => {
                let name = self.index.name(key);
                let why = format!(
                    "{value:?} was written to {name:?} once, at revision {known}, but was also observed as a \
                     change at revision {revision}"
                );
                self.report("applied-twice", why, [Some(at), reader]);
                self.unattributed.insert((revision, key, Some(value)));
            }
            (None, Some(other)) => {
                let why = format!("two writes created revision {revision}");
                self.report("duplicate-revision", why, [Some(at), Some(other)]);
            }
            (None, None) => {
                self.writers.revisions.insert(at, revision);
                self.writers.positions.insert(revision, Some(at));
            }
        }
    }

    fn report(&mut self, anomaly: &'static str, why: String, positions: [Option<u32>; 2]) {
        let index = |at: u32| self.index.history.operations[at as usize].index;
        let operations = positions.into_iter().flatten().map(index).collect();
        self.findings.violated(Violation { tier: TIER, anomaly, level: None, why, operations });
    }
}
