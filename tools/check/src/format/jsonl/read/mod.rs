//! Reads a history from JSON lines.

use std::io::{BufRead, Read};

use serde::Deserialize;

use super::{
    VERSION,
    position::{fields, token_start, value_start},
    row::{DeliveryRow, EventRow, FaultRow, FinalRow, LeaderRow, OperationRow},
};
use crate::{
    format::{
        Malformed, ROW_BYTES_MAX, ReadError,
        order::{self, LineNumbers},
        start::is_blank_or_comment,
        text::Interner,
    },
    history::{About, Delivery, DeliveryKind, Event, History},
};

mod action;
mod operation;

/// An error in the fields of a row that is valid JSON.
struct FieldError {
    /// The offending field, which may be missing from the row.
    field: &'static str,
    what: String,
}

impl FieldError {
    fn new(field: &'static str, what: impl Into<String>) -> FieldError {
        FieldError { field, what: what.into() }
    }
}

/// Reads a history.
///
/// # Errors
/// Fails if the input cannot be read, or is not a valid history.
pub fn read(mut input: impl BufRead) -> Result<History, ReadError> {
    let mut reader = Reader::default();
    let mut line = Vec::new();
    let mut number = 0;
    let mut has_begun = false;

    loop {
        line.clear();
        number += 1;

        // One byte beyond the limit shows that a line is too long, without reading all of it.
        let limit = u64::try_from(ROW_BYTES_MAX).unwrap_or(u64::MAX).saturating_add(1);
        if input.by_ref().take(limit).read_until(b'\n', &mut line)? == 0 {
            break;
        }
        if line.len() > ROW_BYTES_MAX {
            let what = format!("expected a line of at most {ROW_BYTES_MAX} bytes");
            return Err(Malformed::new(number, ROW_BYTES_MAX, what).into());
        }

        let line = line.trim_ascii_end();
        if is_blank_or_comment(line) {
            continue;
        }
        let found = if has_begun { reader.row(line, number) } else { reader.about(line) };
        has_begun = true;
        found.map_err(|(column, what)| Malformed::new(number, column, what))?;
    }

    if !has_begun {
        return Err(Malformed::new(1, 1, format!("expected {EXPECTED_FIRST}, found nothing")).into());
    }

    let Reader { mut history, lines, .. } = reader;
    order::finish(&mut history, lines)?;
    Ok(history)
}

const EXPECTED_FIRST: &str = "a first line with \"quorate_history\": 1";

/// Column of an error, starting at 1, and what was expected.
type ErrorAt = (usize, String);

#[derive(Default)]
struct Reader {
    history: History,
    texts: Interner,
    lines: LineNumbers,
}

impl Reader {
    fn about(&mut self, line: &[u8]) -> Result<(), ErrorAt> {
        if value_start(line, "quorate_history") == 1 {
            return Err((1, format!("expected {EXPECTED_FIRST}")));
        }
        self.history.about = parse::<About>(line)?;
        let version = self.history.about.quorate_history;
        if version == VERSION {
            return Ok(());
        }
        Err((value_start(line, "quorate_history"), format!("expected version {VERSION}, found {version}")))
    }

    fn row(&mut self, line: &[u8], number: usize) -> Result<(), ErrorAt> {
        match kind(line) {
            Kind::Operation => {
                let row: OperationRow = parse(line)?;
                let operation =
                    operation::operation(row, &mut self.texts).map_err(|error| locate(&error, line))?;
                self.lines.add(operation.index, number);
                self.history.operations.push(operation);
            }
            Kind::Delivery => {
                let row: DeliveryRow = parse(line)?;
                let delivery =
                    convert_delivery(row, &mut self.texts).map_err(|error| locate(&error, line))?;
                self.history.deliveries.push(delivery);
            }
            Kind::Fault => {
                let fault = parse::<FaultRow>(line)?.fault;
                if fault.to.is_some_and(|to| to < fault.from) {
                    let what = "expected \"to\" at or after \"from\"";
                    return Err((value_start(line, "fault"), what.to_owned()));
                }
                self.history.faults.push(fault);
            }
            Kind::Leader => self.history.leaders.push(parse::<LeaderRow>(line)?.leader),
            Kind::Final => self.history.finals.push(parse::<FinalRow>(line)?.state),
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Operation,
    Delivery,
    Fault,
    Leader,
    Final,
}

/// Returns the kind of a row, based on the names of its fields.
fn kind(line: &[u8]) -> Kind {
    // The writer begins each operation like this, so most rows need no scan of their fields.
    if line.starts_with(b"{\"index\":") {
        return Kind::Operation;
    }

    let kind = |(name, _): (&[u8], usize)| match name {
        b"watch" => Some(Kind::Delivery),
        b"fault" => Some(Kind::Fault),
        b"leader" => Some(Kind::Leader),
        b"final" => Some(Kind::Final),
        _ => None,
    };
    fields(line).find_map(kind).unwrap_or(Kind::Operation)
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, ErrorAt> {
    serde_json::from_slice(line).map_err(|error| {
        let message = error.to_string();
        let what = message.rsplit_once(" at line ").map_or(message.as_str(), |(what, _)| what);
        let column = if error.is_data() { token_start(line, error.column()) } else { error.column().max(1) };
        (column, what.replace('`', "\""))
    })
}

fn locate(error: &FieldError, line: &[u8]) -> ErrorAt {
    (value_start(line, error.field), error.what.clone())
}

/// Converts a row to a watch message.
fn convert_delivery(row: DeliveryRow, texts: &mut Interner) -> Result<Delivery, FieldError> {
    let DeliveryRow { watch, prefix, at, node, opened, events, progress, cancelled } = row;
    let kind = match (opened, events, progress, cancelled) {
        (Some(opened), None, None, None) => DeliveryKind::Opened { from: opened.from },
        (None, Some(events), None, None) => {
            DeliveryKind::Events(events.into_iter().map(|row| convert_event(row, texts)).collect())
        }
        (None, None, Some(progress), None) => DeliveryKind::Progress { revision: progress.revision },
        (None, None, None, Some(cancelled)) => {
            DeliveryKind::Cancelled { why: texts.get(&cancelled.why.0), compacted: cancelled.compacted }
        }
        _ => {
            let what = "expected exactly one of \"opened\", \"events\", \"progress\" or \"cancelled\"";
            return Err(FieldError::new("watch", what));
        }
    };
    Ok(Delivery { watch, prefix: texts.get(&prefix.0), at, node, kind })
}

fn convert_event(row: EventRow, texts: &mut Interner) -> Event {
    let EventRow { key, value, revision, create_revision, version, previous } = row;
    Event {
        key: texts.get(&key.0),
        value: value.map(|value| texts.get(&value.0)),
        revision,
        create_revision,
        version,
        previous: previous.map(|previous| previous.map(|value| texts.get(&value.0))),
    }
}

/// Returns a field that must be present.
fn required<T>(field: Option<T>, name: &'static str) -> Result<T, FieldError> {
    field.ok_or_else(|| FieldError::new(name, format!("expected a field \"{name}\", found none")))
}
