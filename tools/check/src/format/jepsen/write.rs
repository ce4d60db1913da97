//! Exports a history in Jepsen's EDN format, for the Knossos and Elle checkers.

use std::{
    collections::HashMap,
    fmt,
    io::{self, Write},
};

use quorate_types::Level;

use super::value::value_of;
use crate::history::{Action, History, Nanos, Operation, Outcome, Step};

/// An error from exporting a history.
#[derive(Debug)]
pub enum ExportError {
    /// Writing the output failed.
    Io(io::Error),
    /// An operation cannot be represented, and the verdict could change without it.
    NoForm {
        /// Index of the operation.
        operation: u64,
        /// Description of the operation.
        what: &'static str,
    },
}

impl fmt::Display for ExportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExportError::Io(error) => error.fmt(f),
            ExportError::NoForm { operation, what } => {
                write!(f, "operation {operation} cannot be exported in this format: it is {what}")
            }
        }
    }
}

impl std::error::Error for ExportError {}

impl From<io::Error> for ExportError {
    fn from(error: io::Error) -> ExportError {
        ExportError::Io(error)
    }
}

/// The value of a missing key. `nil` cannot be used: in Knossos, a read of `nil` matches any value.
const ABSENT: &str = ":absent";

/// An operation, which becomes two EDN maps: one for its call and one for its completion.
struct Call {
    process: u64,
    call: Nanos,
    ret: Nanos,
    f: &'static str,
    asked: String,
    answered: String,
    outcome: Outcome,
}

/// Writes the operations on one key as a register, for Knossos.
///
/// `:absent` represents a missing key. The output begins with a write of `:absent`, because the key
/// does not exist initially. Range reads and reads at levels weaker than linearizable are omitted.
///
/// # Errors
/// Fails if `out` returns an error, or if the key was written by an operation that a register does
/// not support.
pub fn write_register(history: &History, key: &str, out: impl Write) -> Result<(), ExportError> {
    let mut calls = vec![];
    for operation in &history.operations {
        if let Some((f, asked, answered, outcome)) = register(operation, key)? {
            calls.push(call(operation, f, asked, answered, outcome));
        }
    }

    let mut writer = EdnWriter { out, index: 0 };
    let first = Call {
        process: 0,
        call: 0,
        ret: 0,
        f: "write",
        asked: ABSENT.into(),
        answered: ABSENT.into(),
        outcome: Outcome::Ok,
    };
    writer.row(&first, 0, "invoke")?;
    writer.row(&first, 0, "ok")?;

    writer.all(calls)
}

/// Writes list-append transactions in Elle's format. Comparisons are omitted: if they did not
/// hold, the transaction is exported as failed.
///
/// # Errors
/// Fails if `out` returns an error, or if a transaction also has steps on keys that are not lists.
pub fn write_lists(history: &History, out: impl Write) -> Result<(), ExportError> {
    let mut calls = vec![];
    for operation in history.operations.iter().filter(|operation| is_strict(operation)) {
        let Action::Txn { steps, applied, .. } = &operation.action else { continue };
        let is_list = |step: &Step| matches!(step, Step::List(..) | Step::Append(..));
        if !steps.iter().any(is_list) {
            continue;
        }

        let texts = micro_ops(steps, false).zip(micro_ops(steps, true));
        let Some((asked, answered)) = texts else {
            let what = "a transaction that mixes lists and plain values";
            return Err(ExportError::NoForm { operation: operation.index, what });
        };

        let outcome = done(&operation.outcome, *applied);
        calls.push(call(operation, "txn", asked, answered, outcome));
    }
    EdnWriter { out, index: 0 }.all(calls)
}

type Form = (&'static str, String, String, Outcome);

/// Converts an operation on `key` to a register operation. Returns `None` if the export omits it.
fn register(operation: &Operation, key: &str) -> Result<Option<Form>, ExportError> {
    let value = |value: Option<&str>| value.map_or(ABSENT.to_owned(), value_of);
    let outcome = || operation.outcome.clone();
    let write = |to: String, done| Ok(Some(("write", to.clone(), to, done)));
    let refuse = |what| Err(ExportError::NoForm { operation: operation.index, what });

    match &operation.action {
        Action::Read { key: read, found } if **read == *key && is_strict(operation) => {
            let found = found.as_ref().map(|found| value(found.as_ref().map(|found| &*found.value)));
            Ok(Some(("read", "nil".into(), found.unwrap_or("nil".into()), outcome())))
        }
        Action::Write { key: written, value: to } if **written == *key => write(value(Some(to)), outcome()),
        Action::Delete { key: written, .. } if **written == *key => write(value(None), outcome()),
        Action::Guarded { key: written, value: to, done: is_done, .. } if **written == *key => {
            write(value(Some(to)), done(&operation.outcome, *is_done))
        }
        Action::Cas { key: written, old, new, swapped } if **written == *key => {
            let pair = format!("[{} {}]", value(old.as_deref()), value(Some(new)));
            Ok(Some(("cas", pair.clone(), pair, done(&operation.outcome, *swapped))))
        }
        Action::Attach { key: written, .. } if **written == *key && !is_fail(operation) => {
            refuse("a write attached to a lease")
        }
        Action::Txn { steps, .. } if !is_fail(operation) => {
            let writes = |step: &Step| match step {
                Step::Write(written, _) | Step::Append(written, _) => **written == *key,
                Step::Read(..) | Step::List(..) => false,
            };
            if steps.iter().any(writes) { refuse("a transaction that writes the key") } else { Ok(None) }
        }
        _ => Ok(None),
    }
}

fn is_fail(operation: &Operation) -> bool {
    matches!(operation.outcome, Outcome::Fail(_))
}

/// Returns whether the operation must be linearizable even if clocks drift.
fn is_strict(operation: &Operation) -> bool {
    operation.level.is_none_or(Level::is_linearizable)
}

/// Returns the outcome, with `Fail` for an operation that was answered but not applied.
fn done(outcome: &Outcome, is_done: Option<bool>) -> Outcome {
    match (outcome, is_done) {
        (Outcome::Ok, Some(false)) => Outcome::Fail("not applied".into()),
        (outcome, _) => outcome.clone(),
    }
}

/// Converts the steps of a transaction. Returns `None` if a step does not use a list.
fn micro_ops(steps: &[Step], with_answers: bool) -> Option<String> {
    let steps: Option<Vec<String>> = steps.iter().map(|step| micro_op(step, with_answers)).collect();
    Some(format!("[{}]", steps?.join(" ")))
}

fn micro_op(step: &Step, with_answers: bool) -> Option<String> {
    Some(match step {
        Step::Append(key, element) => format!("[:append {} {}]", value_of(key), value_of(element)),
        Step::List(key, Some(elements)) if with_answers => {
            let elements: Vec<String> = elements.iter().map(|element| value_of(element)).collect();
            format!("[:r {} [{}]]", value_of(key), elements.join(" "))
        }
        Step::List(key, _) => format!("[:r {} nil]", value_of(key)),
        Step::Read(..) | Step::Write(..) => return None,
    })
}

fn call(operation: &Operation, f: &'static str, asked: String, answered: String, outcome: Outcome) -> Call {
    let (process, call, ret) = (operation.process, operation.call, operation.ret);
    Call { process, call, ret, f, asked, answered, outcome }
}

struct EdnWriter<W> {
    out: W,
    index: u64,
}

impl<W: Write> EdnWriter<W> {
    /// Writes calls and completions in chronological order. At equal times, calls come first,
    /// because operations whose intervals touch count as concurrent.
    fn all(&mut self, mut calls: Vec<Call>) -> Result<(), ExportError> {
        assign_processes(&mut calls);
        let starts = (0..calls.len()).map(|at| (calls[at].call, false, at));
        let ends = (0..calls.len()).map(|at| (calls[at].ret, true, at));
        let mut events: Vec<(Nanos, bool, usize)> = starts.chain(ends).collect();
        events.sort_unstable();

        for (time, is_end, at) in events {
            let kind = match &calls[at].outcome {
                _ if !is_end => "invoke",
                Outcome::Ok => "ok",
                Outcome::Fail(_) => "fail",
                Outcome::Unknown(_) => "info",
            };
            self.row(&calls[at], time, kind)?;
        }

        self.out.flush()?;
        Ok(())
    }

    fn row(&mut self, call: &Call, time: Nanos, kind: &str) -> io::Result<()> {
        let value = if kind == "ok" { &call.answered } else { &call.asked };
        let (index, process, f) = (self.index, call.process, call.f);
        write!(
            self.out,
            "{{:index {index}, :time {time}, :process {process}, :type :{kind}, :f :{f}, :value {value}"
        )?;

        match &call.outcome {
            Outcome::Fail(why) | Outcome::Unknown(why) if kind != "invoke" && !why.is_empty() => {
                write!(self.out, ", :error {}", value_of(why))?;
            }
            _ => {}
        }

        self.index += 1;
        writeln!(self.out, "}}")
    }
}

/// Assigns process ids so that each process runs one operation at a time. A client gets a new id after
/// an unknown outcome. It also gets a new id if a call starts exactly when its previous call ended: the
/// new call is written before the old completion, so the two would appear to overlap. Process 0 writes
/// the initial value.
fn assign_processes(calls: &mut [Call]) {
    let mut processes: HashMap<u64, (u64, Nanos)> = HashMap::new();
    let mut next = 1;
    calls.sort_by_key(|call| call.call);

    for call in calls {
        let free = processes.get(&call.process).filter(|(_, ret)| *ret < call.call);
        let free = free.map(|(process, _)| *process);
        let process = free.unwrap_or(next);
        next += u64::from(free.is_none());

        let until = if matches!(call.outcome, Outcome::Unknown(_)) { Nanos::MAX } else { call.ret };
        processes.insert(call.process, (process, until));
        call.process = process;
    }
}
