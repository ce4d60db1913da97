//! Checks that the history is one that a correct recorder could have written.

use std::collections::{HashMap, HashSet};

use super::TIER;
use crate::{
    history::{Action, History, Operation, Step, Text},
    verdict::{Findings, Violation},
};

/// Reports contradictions within operations, range reads that returned a key twice, and processes
/// with overlapping operations.
pub fn check(history: &History, findings: &mut Findings) {
    let mut indices = HashSet::with_capacity(history.operations.len());
    for operation in &history.operations {
        if !indices.insert(operation.index) {
            report(findings, &[operation], "two operations have the same index");
        } else if let Some(why) = contradiction(operation) {
            report(findings, &[operation], why);
        }

        if let Some(key) = repeated_key(&operation.action) {
            let why = format!("one read returned {key:?} twice");
            let operations = vec![operation.index];
            let level = operation.level.map(|level| level.name());
            findings.violated(Violation {
                tier: TIER,
                anomaly: "duplicate-elements",
                level,
                why,
                operations,
            });
        }
    }

    one_at_a_time(history, findings);
}

fn report(findings: &mut Findings, operations: &[&Operation], why: &str) {
    let operations: Vec<u64> = operations.iter().map(|operation| operation.index).collect();
    let why = why.to_owned();
    findings.violated(Violation { tier: TIER, anomaly: "malformed", level: None, why, operations });
}

/// Returns what is wrong with a single operation.
fn contradiction(operation: &Operation) -> Option<&'static str> {
    if operation.ret < operation.call {
        return Some("the operation was answered before it was called");
    }
    match (operation.is_ok(), result(&operation.action)) {
        (true, Presence::Missing) => Some("the operation was answered, but its result is missing"),
        (false, Presence::Present) => Some("the operation was not answered, but has a result"),
        _ => has_wrong_keys(&operation.action)
            .then_some("the range contains keys that lack its prefix or are out of order"),
    }
}

/// Whether an operation contains its result.
enum Presence {
    Present,
    Missing,
    /// The action has no result, or may omit it.
    Optional,
}

fn result(action: &Action) -> Presence {
    let by = |present: bool| if present { Presence::Present } else { Presence::Missing };
    let optional = |present: bool| if present { Presence::Present } else { Presence::Optional };
    match action {
        Action::Read { found, .. } => by(found.is_some()),
        Action::Range { found, .. } => by(found.is_some()),
        Action::Cas { swapped, .. } => by(swapped.is_some()),
        Action::Txn { applied: None, steps, .. } => by(steps.iter().any(has_result)),
        Action::Txn { applied: Some(applied), steps, .. } => by(!applied || !steps.iter().any(lacks_result)),
        Action::Guarded { done, .. } => by(done.is_some()),
        Action::Delete { existed, .. } => optional(existed.is_some()),
        _ => Presence::Optional,
    }
}

/// Returns whether the step contains what it read.
fn has_result(step: &Step) -> bool {
    matches!(step, Step::Read(_, Some(_)) | Step::List(_, Some(_)))
}

/// Returns whether the step reads something, but does not contain what it read.
fn lacks_result(step: &Step) -> bool {
    matches!(step, Step::Read(_, None) | Step::List(_, None))
}

fn has_wrong_keys(action: &Action) -> bool {
    match action {
        Action::Range { prefix, found: Some(found) } => {
            found.iter().any(|(key, _)| !key.starts_with(&**prefix))
                || found.windows(2).any(|pair| pair[0].0 > pair[1].0)
        }
        _ => false,
    }
}

/// Returns a key that a range read returned twice.
fn repeated_key(action: &Action) -> Option<&Text> {
    let Action::Range { found: Some(found), .. } = action else { return None };
    found.windows(2).find(|pair| pair[0].0 == pair[1].0).map(|pair| &pair[0].0)
}

/// Reports processes that made a request before their previous one had completed.
fn one_at_a_time(history: &History, findings: &mut Findings) {
    let mut order: Vec<&Operation> = history.operations.iter().collect();
    order.sort_by_key(|operation| (operation.call, operation.ret));

    let mut last: HashMap<u64, &Operation> = HashMap::new();
    for operation in order {
        if let Some(before) = last.insert(operation.process, operation)
            && operation.call < before.ret
        {
            report(findings, &[before, operation], "one process ran two operations at the same time");
        }
    }
}
