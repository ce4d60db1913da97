//! The changes that are known to have happened.

use quorate_types::Revision;

use super::broken;
use crate::{
    acked::Acked,
    history::{Action, DeliveryKind, History, Nanos, Operation, Step},
    promises::Promises,
};

#[derive(Clone, Debug)]
pub(super) struct Change<'a> {
    pub revision: Revision,
    pub key: &'a str,
    /// The new value, if known; `Some(None)` for a deletion.
    pub value: Option<Option<&'a str>>,
    /// Index of the operation that made the change, if known.
    pub operation: Option<u64>,
    /// The time at which that operation was acknowledged.
    pub acknowledged: Option<Nanos>,
    /// A watch that delivered the change, if any.
    pub watch: Option<u64>,
}

impl Change<'_> {
    pub fn source(&self) -> String {
        match (self.operation, self.watch) {
            (Some(index), _) => format!("operation {index} was acknowledged"),
            (None, Some(watch)) => format!("watch {watch} delivered it"),
            (None, None) => "source unknown".to_owned(),
        }
    }
}

/// All known changes, in order of revision and key.
pub(super) struct KnownChanges<'a> {
    changes: Vec<Change<'a>>,
    pub acked: Acked<'a>,
}

impl<'a> KnownChanges<'a> {
    /// Collects the changes from acknowledged writes and from watches. Reports contradictions
    /// between them.
    pub fn new(history: &'a History, promises: &mut Promises) -> KnownChanges<'a> {
        let mut changes: Vec<Change> = history.operations.iter().flat_map(changes_of).collect();

        // Watches also show the changes whose writes were never acknowledged.
        for delivery in &history.deliveries {
            let DeliveryKind::Events(events) = &delivery.kind else { continue };
            changes.extend(events.iter().map(|event| Change {
                revision: event.revision,
                key: &event.key,
                value: Some(event.value.as_deref()),
                operation: None,
                acknowledged: None,
                watch: Some(delivery.watch),
            }));
        }

        // Sort changes from operations before those from watches, so that merging keeps the operation's
        // index.
        changes.sort_by_key(|change| (change.revision, change.key, change.watch));
        promises.checked("consistent", changes.len() as u64);

        let mut kept: Vec<Change> = Vec::with_capacity(changes.len());
        for change in changes {
            match kept.last_mut().filter(|last| (last.revision, last.key) == (change.revision, change.key)) {
                Some(last) => merge(last, change, promises),
                None => kept.push(change),
            }
        }

        KnownChanges { changes: kept, acked: Acked::new(history) }
    }

    /// Returns the changes to keys with a prefix, from one revision to another, inclusive.
    pub fn between(
        &self,
        prefix: &'a str,
        from: Revision,
        to: Revision,
    ) -> impl Iterator<Item = &Change<'a>> {
        let start = self.changes.partition_point(|change| change.revision < from);
        let until = move |change: &&Change| change.revision <= to;
        self.changes[start..].iter().take_while(until).filter(move |change| change.key.starts_with(prefix))
    }
}

fn merge<'a>(last: &mut Change<'a>, change: Change<'a>, promises: &mut Promises) {
    if let (Some(one), Some(other)) = (last.value, change.value)
        && one != other
    {
        let shown =
            |value: Option<&str>| value.map_or("deleted".to_owned(), |value| format!("set to {value:?}"));
        let (revision, key) = (change.revision, change.key);
        let (one, other) = (shown(one), shown(other));
        let (first, second) = (last.source(), change.source());
        let why = format!("at revision {revision}, {key} was {one} ({first}) and {other} ({second})");

        let operations = last.operation.into_iter().chain(change.operation).collect();
        promises.broken("consistent", broken("watch-mismatch", why, operations));
    }

    // An append does not give the new value, but a watch may.
    last.value = last.value.or(change.value);
}

/// Returns the changes that the operation definitely made.
fn changes_of(operation: &Operation) -> Vec<Change<'_>> {
    if !operation.is_ok() || operation.revision() == 0 {
        return vec![];
    }

    let one = |key, value| vec![change(operation, key, value)];
    match &operation.action {
        Action::Write { key, value } | Action::Attach { key, value, .. } => one(key, Some(Some(&**value))),
        Action::Cas { key, new, swapped: Some(true), .. } => one(key, Some(Some(&**new))),
        Action::Guarded { key, value, done: Some(true), .. } => one(key, Some(Some(&**value))),
        Action::Delete { key, existed: Some(true) } => one(key, Some(None)),
        Action::Txn { steps, applied: Some(true), .. } => {
            steps.iter().filter_map(|step| step_change(operation, step)).collect()
        }
        _ => vec![],
    }
}

/// Returns the change made by a step. If a transaction writes a key several times, only the last
/// value counts.
fn step_change<'a>(operation: &'a Operation, step: &'a Step) -> Option<Change<'a>> {
    match step {
        Step::Write(key, _) => Some(change(operation, key, last_value(operation, key))),
        // The new value is unknown: the step contains only the appended element, not the whole list.
        Step::Append(key, _) => Some(change(operation, key, None)),
        Step::Read(..) | Step::List(..) => None,
    }
}

fn last_value<'a>(operation: &'a Operation, key: &str) -> Option<Option<&'a str>> {
    let Action::Txn { steps, .. } = &operation.action else { return None };
    let changes_key = |step: &&Step| matches!(step, Step::Write(changed, _) | Step::Append(changed, _) if **changed == *key);
    match steps.iter().rfind(changes_key)? {
        Step::Write(_, value) => Some(Some(value)),
        _ => None,
    }
}

fn change<'a>(operation: &Operation, key: &'a str, value: Option<Option<&'a str>>) -> Change<'a> {
    let (revision, acknowledged) = (operation.revision(), Some(operation.ret));
    Change { revision, key, value, operation: Some(operation.index), acknowledged, watch: None }
}
