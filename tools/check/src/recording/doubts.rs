//! What a verdict on a user's recording must add: whether it proves anything, and whether the recorder is to blame.

use std::collections::BTreeSet;

use super::{INITIAL, initial::value_of};
use crate::{
    History,
    effect::{self, Change, Effect},
    history::{Action, Operation, Outcome},
    verdict::Violation,
};

/// Parts of errors after which a write may still have been applied.
const INDEFINITE: [&str; 5] = ["timeout", "timed", "deadline", "unknown", "reset"];

/// Whether the history is about keys, and shows no change of any.
pub(super) fn shows_no_write(history: &History) -> bool {
    let initial =
        history.operations.iter().take_while(|operation| operation.part.as_deref() == Some(INITIAL));
    let mut initial_values = BTreeSet::new();
    for operation in initial {
        if let Action::Write { value, .. } = &operation.action {
            initial_values.insert(&**value);
        }
    }

    let mut may_have_written = false;
    let mut has_read_a_value = false;
    let recorded = history.operations.iter().filter(|operation| operation.part.as_deref() != Some(INITIAL));
    for operation in recorded {
        let is_grant =
            operation.is_ok() && matches!(operation.action, Action::Acquire { .. } | Action::Grant { .. });
        let has_written = operation.is_ok() && effect::effect(operation) != Effect::None;
        if is_grant || has_written {
            return false;
        }

        may_have_written |= effect::effect(operation) == Effect::Unknown;
        effect::observed(operation, |_, seen| has_read_a_value |= !initial_values.contains(value_of(seen)));
    }

    // No write was acknowledged. A new value still shows one, if it can stem from a write with an unknown outcome or
    // from a client outside the history.
    let has_seen_write = has_read_a_value && (may_have_written || !history.about.complete);
    history.deliveries.is_empty() && !has_seen_write
}

/// Looks for a write that would explain a value in the violation, if it had been recorded differently.
pub(super) fn likely_cause(history: &History, violation: &Violation) -> Option<String> {
    let witness =
        history.operations.iter().filter(|operation| violation.operations.contains(&operation.index));
    let mut reads = Vec::new();
    for operation in witness {
        effect::observed(operation, |key, seen| reads.push((key, value_of(seen), operation.ret)));
    }

    history.operations.iter().rev().find_map(|write| {
        let mut cause = None;
        effect::changes(&write.action, |written_key, change| {
            let (Change::Set(written) | Change::Append(written)) = change else { return };
            let mut later = reads.iter().filter(|(key, _, at)| *key == written_key && write.call <= *at);
            cause = cause.take().or_else(|| later.find_map(|(_, read, _)| explain(write, written, read)));
        });
        cause
    })
}

fn explain(write: &Operation, written: &str, read: &str) -> Option<String> {
    let index = write.index;
    match &write.outcome {
        Outcome::Fail(error) => {
            let is_likely =
                written == read && INDEFINITE.iter().any(|word| error.to_lowercase().contains(word));
            is_likely.then(|| format!("Operation {index} wrote {written}, and failed with {error}: record an unknown outcome as info"))
        }
        _ => (written != read && written.trim_matches('"') == read.trim_matches('"')).then(|| {
            format!(
                "Operation {index} wrote {written}, not {read}: record writes and reads with the same type"
            )
        }),
    }
}
