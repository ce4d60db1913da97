//! What the checker takes for granted, because a history does not say it.

use crate::{
    Findings, History,
    history::{Action, Operation},
    index::{Index, Key},
    recording::INITIAL,
    wellformed::{self, phantom},
};

/// Maximum number of keys that an assumption lists.
const LISTED_MAX: usize = 8;

pub(crate) const NANOSECONDS: &str = "times are nanoseconds on one clock";

/// Returns what the findings of [`check`](crate::check) rely on, as one phrase for each assumption.
pub fn assumptions(history: &History, findings: &Findings) -> Vec<String> {
    [vec![NANOSECONDS.to_owned()], apart_from_time(history, findings)].concat()
}

/// Returns those of the [`assumptions`] under which a part of the history passes without being checked.
pub fn lenient_assumptions(history: &History) -> Vec<String> {
    lenient(&Index::new(history))
}

fn lenient(index: &Index<'_>) -> Vec<String> {
    [initial_values(index), foreign_keys(index), split_operations(index)].into_iter().flatten().collect()
}

pub(crate) fn apart_from_time(history: &History, findings: &Findings) -> Vec<String> {
    let index = Index::new(history);
    let broken = findings.excuses.broken.iter();
    let excuses =
        broken.map(|broken| format!("violations are excused while a fault breaks the condition {broken:?}"));
    [start(&index)].into_iter().chain(lenient(&index)).chain(excuses).collect()
}

/// Makes the verdict unknown if violations are excused by a fault that may never have happened.
pub(crate) fn check_excuses(history: &History, findings: &mut Findings) {
    let is_observed = |broken: &String| {
        history.faults.iter().any(|fault| fault.landed && fault.breaks.as_ref() == Some(broken))
    };
    if !findings.excuses.broken.iter().all(is_observed) {
        let why = "violations are excused only by a fault that is not recorded as `landed`";
        findings.tier(wellformed::TIER).undecided(why);
    }
}

fn start(index: &Index<'_>) -> String {
    let is_given = |first: &Operation| first.part.as_deref() == Some(INITIAL);
    if index.has_past() {
        format!("the store may have held any data up to revision {}, before the history began", index.past)
    } else if index.history.operations.first().is_some_and(is_given) {
        "the store held only the values given with --initial at the start".to_owned()
    } else {
        "the store was empty at the start".to_owned()
    }
}

fn initial_values(index: &Index<'_>) -> Option<String> {
    let values = phantom::predating(index);
    let values = values.iter().map(|(key, value)| format!("{:?} = {value:?}", index.name(*key)));
    Some(format!("these are initial values, as no earlier write explains them: {}", list(values)?))
}

fn foreign_keys(index: &Index<'_>) -> Option<String> {
    let keys = (0..index.len() as Key).filter(|key| !index.is_known(*key));
    let keys = list(keys.map(|key| format!("{:?}", index.name(key))))?;
    Some(format!(
        "other clients may write the keys that this history only reads, so any value passes: {keys}"
    ))
}

/// If any answer has a revision, operations on several keys are checked together only by their revisions.
pub(crate) fn split_operations(index: &Index<'_>) -> Option<String> {
    let is_split = |operation: &&Operation| {
        matches!(operation.action, Action::Txn { .. } | Action::Range { .. })
            && operation.is_ok()
            && operation.revision() == 0
    };
    let count = index.history.operations.iter().filter(is_split).count();
    (index.has_revisions && count > 0).then(|| {
        format!("{count} transactions or range reads were atomic: they lack a revision, so each key was checked alone")
    })
}

/// Joins the first items, and counts the others. Returns `None` if there are none.
fn list(mut items: impl Iterator<Item = String>) -> Option<String> {
    let first: Vec<String> = items.by_ref().take(LISTED_MAX).collect();
    match items.count() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}
