//! Converts rows of JSON Lines to operations.

use std::time::Duration;

use quorate_types::Level;

use super::{FieldError, action, required};
use crate::{
    format::{
        jsonl::row::{End, Name, OperationRow},
        text::Interner,
    },
    history::{Operation, Outcome, Seen},
};

/// Converts a row to an operation.
pub(super) fn operation(mut row: OperationRow, texts: &mut Interner) -> Result<Operation, FieldError> {
    let index = required(row.index, "index")?;
    let process = required(row.process, "process")?;
    let call = required(row.call, "call")?;
    let ret = required(row.ret, "ret")?;
    if ret < call {
        return Err(FieldError::new("ret", format!("expected {call} (the call time) or later, found {ret}")));
    }

    let outcome = outcome(&row, texts)?;
    let level = level(&mut row)?;
    let seen = seen(&row, level);
    let part = row.part.take().map(|part| texts.get(&part.0));
    let session = row.session.unwrap_or(process);

    let action = action::action(&mut row, outcome == Outcome::Ok, texts)?;
    Ok(Operation { index, process, session, part, call, ret, action, outcome, level, seen })
}

fn outcome(row: &OperationRow, texts: &mut Interner) -> Result<Outcome, FieldError> {
    let error = row.error.as_ref().map(|error| texts.get(&error.0));
    match (required(row.outcome, "outcome")?, error) {
        (Name(End::Ok), None) => Ok(Outcome::Ok),
        (Name(End::Ok), Some(_)) => {
            Err(FieldError::new("error", "\"error\" is not allowed if the outcome is \"ok\""))
        }
        (Name(End::Fail), error) => Ok(Outcome::Fail(error.unwrap_or_default())),
        (Name(End::Info), error) => Ok(Outcome::Unknown(error.unwrap_or_default())),
    }
}

fn level(row: &mut OperationRow) -> Result<Option<Level>, FieldError> {
    let age = row.max_age_ms.take();
    let revision = row.min_revision.take();
    let level = row.level.map(|Name(level)| level);

    let is_bounded = matches!(level, Some(Level::Bounded { .. }));
    let is_session = matches!(level, Some(Level::Session { .. }));
    if age.is_some() && !is_bounded {
        return Err(FieldError::new("max_age_ms", "\"max_age_ms\" requires the level \"bounded\""));
    }
    if revision.is_some() && !is_session {
        return Err(FieldError::new("min_revision", "\"min_revision\" requires the level \"session\""));
    }

    Ok(match level {
        Some(Level::Bounded { .. }) => {
            let Some(ms) = age else {
                return Err(FieldError::new("level", "the level \"bounded\" requires \"max_age_ms\""));
            };
            let max_age = Duration::try_from_secs_f64(ms / 1e3);
            let error = || FieldError::new("max_age_ms", "expected a non-negative number of milliseconds");
            Some(Level::Bounded { max_age: max_age.map_err(|_| error())? })
        }
        Some(Level::Session { .. }) => Some(Level::Session { min_revision: revision.unwrap_or(0) }),
        other => other,
    })
}

/// Returns the header of the answer, if the row contains any of its fields.
fn seen(row: &OperationRow, asked: Option<Level>) -> Option<Seen> {
    let numbers = [row.node, row.term, row.revision, row.applied, row.staleness_bound];
    let words = row.role.is_some() || row.mechanism.is_some() || row.served.is_some() || row.stored.is_some();
    if numbers.iter().all(Option::is_none) && !words {
        return None;
    }

    // The row contains only the name of the level that was served. Its parameter is taken from the
    // requested level.
    let served =
        row.served.map(|Name(served)| asked.filter(|asked| asked.name() == served.name()).unwrap_or(served));

    Some(Seen {
        node: row.node.unwrap_or(0),
        term: row.term.unwrap_or(0),
        revision: row.revision.unwrap_or(0),
        applied: row.applied.unwrap_or(0),
        role: row.role.map(|Name(role)| role),
        mechanism: row.mechanism.map(|Name(mechanism)| mechanism),
        served,
        staleness_bound: row.staleness_bound,
        stored: row.stored.unwrap_or(false),
    })
}
