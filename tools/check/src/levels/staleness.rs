//! Finds the changes that a read missed.

use quorate_types::Revision;

use super::Judge;
use crate::{
    effect,
    history::{Action, Nanos, Operation},
    index::Key,
};

/// Changes to a read's keys that were acknowledged, but that the read did not see.
pub struct Missed {
    /// Time from the acknowledgement of the first missed change to the call of the read.
    pub stale: Nanos,
    /// Time of that acknowledgement.
    pub acked: Nanos,
    pub revisions: u64,
    /// Index of the operation that made the first missed change, if known.
    pub writer: Option<u64>,
    /// Description of the first missed change.
    pub change: String,
}

/// Returns the changes to the read's keys that came after its revision and were acknowledged before
/// `until`.
pub fn missed(judge: &Judge<'_, '_>, read: &Operation, until: Nanos) -> Option<Missed> {
    let from = read.revision();
    let (to, _) = judge.acked.before(until).filter(|(to, _)| *to > from)?;

    let log = &judge.replay.log;
    let start = log.partition_point(|change| change.revision <= from);
    let (revisions, first) = match &read.action {
        Action::Read { key, .. } => changes_between(judge, judge.index.key(key), from, to),
        Action::Range { prefix, .. } => {
            let keys = judge.index.with_prefix(prefix);
            let within = log[start..].iter().take_while(|change| change.revision <= to);
            let mut within = within.filter(|change| keys.contains(&change.key)).map(|change| change.revision);
            let first = within.next();
            (u64::from(first.is_some()) + within.count() as u64, first)
        }
        _ => (0, None),
    };

    // The read has been stale since the first change that it missed was acknowledged.
    let first = first?;
    let acked = judge.acked.since(first)?;

    let writer = writer(judge, first);
    let description = writer.map_or_else(|| "a change".to_owned(), describe);
    let change = format!("{description} (revision {first})");
    let stale = read.call.saturating_sub(acked);
    Some(Missed { stale, acked, revisions, writer: writer.map(|writer| writer.index), change })
}

/// Returns the number of changes to a key in the revisions `(from, to]`, and the revision of the first
/// such change.
fn changes_between(judge: &Judge<'_, '_>, key: Key, from: Revision, to: Revision) -> (u64, Option<Revision>) {
    let changes = &judge.replay.changes[key as usize];
    let start = changes.partition_point(|revision| *revision <= from);
    let end = changes.partition_point(|revision| *revision <= to);
    ((end - start) as u64, changes[start..end].first().copied())
}

fn writer<'a>(judge: &Judge<'a, '_>, revision: Revision) -> Option<&'a Operation> {
    let log = &judge.replay.log;
    let at = log.partition_point(|change| change.revision < revision);
    let writer = log.get(at).filter(|change| change.revision == revision)?.writer?;
    Some(&judge.index.history.operations[writer as usize])
}

fn describe(writer: &Operation) -> String {
    let mut changes = Vec::new();
    effect::changes(&writer.action, |key, change| {
        changes.push(match change {
            effect::Change::Set(value) => format!("the write of {value:?} to {key:?}"),
            effect::Change::Append(element) => format!("the append of {element:?} to {key:?}"),
            effect::Change::Delete => format!("the deletion of {key:?}"),
        });
    });
    changes.join(" and ")
}

pub fn result(read: &Operation) -> String {
    match &read.action {
        Action::Read { found: Some(Some(found)), .. } => format!("{:?}", found.value),
        Action::Read { .. } => "nothing".to_owned(),
        Action::Range { found: Some(found), .. } if found.len() == 1 => "1 key".to_owned(),
        Action::Range { found: Some(found), .. } => format!("{} keys", found.len()),
        _ => "several values".to_owned(),
    }
}
