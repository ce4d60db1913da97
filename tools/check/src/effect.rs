//! The effect of operations on single keys, and the values that their answers reveal.

use std::collections::HashMap;

use super::history::{Action, Expected, Found, Operation, Outcome, Step, Text};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    Set(&'a Text),
    Append(&'a Text),
    Delete,
}

/// Whether an operation changed the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Applied,
    Unknown,
    None,
}

/// Returns whether the operation changed a key.
pub fn effect(operation: &Operation) -> Effect {
    if !mutates(&operation.action) || matches!(operation.outcome, Outcome::Fail(_)) {
        return Effect::None;
    }
    if operation.is_unknown() {
        return Effect::Unknown;
    }

    let applied = match &operation.action {
        Action::Delete { existed, .. } => *existed,
        Action::Cas { swapped, .. } => *swapped,
        Action::Txn { applied, .. } => *applied,
        Action::Guarded { done, .. } => *done,
        _ => Some(true),
    };
    match applied {
        Some(true) => Effect::Applied,
        Some(false) => Effect::None,
        None => Effect::Unknown,
    }
}

/// Returns whether the action changes a key if it is applied.
pub fn mutates(action: &Action) -> bool {
    let mut changed = false;
    changes(action, |_, _| changed = true);
    changed
}

/// Calls `visit` for each change that the action makes if it is applied, in order.
pub fn changes<'a>(action: &'a Action, mut visit: impl FnMut(&'a Text, Change<'a>)) {
    match action {
        Action::Write { key, value }
        | Action::Guarded { key, value, .. }
        | Action::Attach { key, value, .. } => {
            visit(key, Change::Set(value));
        }
        Action::Delete { key, .. } => visit(key, Change::Delete),
        Action::Cas { key, new, .. } => visit(key, Change::Set(new)),
        Action::Txn { steps, .. } => steps.iter().for_each(|step| match step {
            Step::Write(key, value) => visit(key, Change::Set(value)),
            Step::Append(key, element) => visit(key, Change::Append(element)),
            Step::Read(..) | Step::List(..) => {}
        }),
        _ => {}
    }
}

/// Calls `visit` for each value that the action writes to a key and then replaces itself, so that no other operation may
/// see it.
pub fn intermediate<'a>(action: &'a Action, mut visit: impl FnMut(&'a Text, &'a Text)) {
    let Action::Txn { steps, .. } = action else { return };

    let mut last: HashMap<&Text, &Text> = HashMap::new();
    for step in steps.iter().rev() {
        if let Step::Write(key, value) = step
            && *last.entry(key).or_insert(value) != value
        {
            visit(key, value);
        }
    }
}

/// Returns whether the operation is an answered read. Consistency levels apply only to such
/// operations.
pub fn is_read(operation: &Operation) -> bool {
    let reads = match &operation.action {
        Action::Read { .. } | Action::Range { .. } => true,
        Action::Txn { .. } => !mutates(&operation.action),
        _ => false,
    };
    operation.is_ok() && reads
}

/// What an answer reveals about a key that existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed<'a> {
    /// The key was read.
    Found(&'a Found),
    /// A comparison with this value succeeded.
    Value(&'a Text),
    /// The list contained this element.
    Element(&'a Text),
}

/// Calls `visit` for each value that the answer proves to have existed. Missing keys are skipped.
pub fn observed<'a>(operation: &'a Operation, mut visit: impl FnMut(&'a Text, Observed<'a>)) {
    if !operation.is_ok() {
        return;
    }

    match &operation.action {
        Action::Read { key, found: Some(Some(found)) } => visit(key, Observed::Found(found)),
        Action::Range { found: Some(found), .. } => {
            found.iter().for_each(|(key, found)| visit(key, Observed::Found(found)));
        }
        Action::Cas { key, old: Some(old), swapped: Some(true), .. } => visit(key, Observed::Value(old)),
        Action::Txn { when, steps, applied: Some(true) } => {
            for condition in when {
                if let Expected::Value(Some(value)) = &condition.expected {
                    visit(&condition.key, Observed::Value(value));
                }
            }

            for step in steps {
                match step {
                    Step::Read(key, Some(Some(found))) => visit(key, Observed::Found(found)),
                    Step::List(key, Some(list)) => {
                        list.iter().for_each(|element| visit(key, Observed::Element(element)));
                    }
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

/// Calls `visit` for each key in the action and its answer.
pub fn keys<'a>(action: &'a Action, mut visit: impl FnMut(&'a Text)) {
    match action {
        Action::Read { key, .. } => visit(key),
        Action::Range { found: Some(found), .. } => found.iter().for_each(|(key, _)| visit(key)),
        Action::Txn { when, steps, .. } => {
            when.iter().for_each(|condition| visit(&condition.key));
            for step in steps {
                let (Step::Read(key, _) | Step::Write(key, _) | Step::List(key, _) | Step::Append(key, _)) =
                    step;
                visit(key);
            }
        }
        other => changes(other, |key, _| visit(key)),
    }
}

/// Splits a stored list into its elements.
pub fn elements(text: &str) -> impl Iterator<Item = &str> {
    text.split(' ').filter(|element| !element.is_empty())
}
