//! Reads a Jepsen history: parses its rows, pairs them to calls, infers the workload, and converts each call.

mod calls;
mod convert;
mod fields;
mod log;
mod nemesis;
mod row;
mod workload;

use std::io::BufRead;

use self::{calls::Calls, convert::Converter, workload::Workload};
use crate::{
    Recording,
    format::{
        Hints, Malformed, ReadError,
        edn::{Node, Reader},
        order::{self, LineNumbers},
    },
    history::{About, History},
    recording::{Caveats, Timing},
};

/// The notations in which people keep Jepsen's rows.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::format) enum Syntax {
    Edn,
    Json,
    Log,
}

/// Reads a history from EDN.
///
/// # Errors
/// Fails if the input cannot be read, or is not a valid history.
pub fn read(input: impl BufRead) -> Result<History, ReadError> {
    crate::format::plain(load(input, Syntax::Edn, &Hints::default())?)
}

pub(in crate::format) fn load(
    input: impl BufRead,
    syntax: Syntax,
    hints: &Hints,
) -> Result<Recording, ReadError> {
    let mut calls = Calls::new(hints.ignores("time"));
    let mut fields = fields::Fields::default();
    let mut caveats = Caveats::default();

    let add = |form: Node| {
        let row = row::Row::new(form)?;
        fields.add(&row, hints);
        calls.add(row)
    };
    match syntax {
        Syntax::Edn => forms(Reader::new(input), add)?,
        Syntax::Json => forms(Reader::json(input), add)?,
        Syntax::Log => caveats = log::rows(input, add)?,
    }

    // An unsupported workload is reported first, because it explains the unknown fields.
    let workload = Workload::infer(&calls.calls, hints.model)?;
    let skipped_fields = fields.skip(calls.calls.len())?;

    let open_calls = calls.calls.iter().filter(|call| call.end.is_none()).count();
    Ok(convert(calls, workload, Caveats { skipped_fields, open_calls, ..caveats })?)
}

/// Passes on each form at the top level, or in one enclosing vector.
fn forms(
    mut reader: Reader<impl BufRead>,
    mut add: impl FnMut(Node) -> Result<(), Malformed>,
) -> Result<(), ReadError> {
    let is_vector = reader.open()?;
    while !(is_vector && reader.close()?) {
        match reader.form()? {
            Some(form) => add(form)?,
            None if is_vector => return Err(reader.error("expected \"]\", found the end of the input")),
            None => break,
        }
    }

    match reader.form()? {
        Some(_) => Err(reader.error("expected the end of the input after the vector")),
        None => Ok(()),
    }
}

fn convert(calls: Calls, workload: Workload, caveats: Caveats) -> Result<Recording, Malformed> {
    let timing = calls.timing()?;

    let title =
        if timing == Timing::RowOrder { "a Jepsen history, at 1 ms per row" } else { "a Jepsen history" };
    let about = About { quorate_history: 1, title: title.into(), complete: true, ..About::default() };
    let mut history = History { about, faults: calls.nemesis.end(), ..History::default() };

    let model = Some(workload.model(&calls.calls));
    let mut converter = Converter::new(workload, calls.now);
    let mut lines = LineNumbers::default();
    for call in calls.calls {
        lines.add(call.index, call.line);
        history.operations.push(converter.operation(call)?);
    }

    // Marking the faults needs the operations in call order, so the history is sorted first.
    order::finish(&mut history, lines)?;
    nemesis::mark_landed(&mut history);
    Ok(Recording { history, accumulator: workload.accumulator(), model, timing, caveats })
}
