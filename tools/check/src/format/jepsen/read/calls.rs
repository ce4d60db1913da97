//! Pairs each `:invoke` with its completion.

use std::collections::HashMap;

use super::{
    nemesis::Nemesis,
    row::{EndType, Process, Row},
    workload::{Function, is_txn},
};
use crate::{
    format::{
        Malformed,
        edn::{Edn, Node},
        jepsen::value::text_of,
    },
    history::Nanos,
    recording::Timing,
};

/// A call and its completion, if any.
pub(super) struct Call {
    pub index: u64,
    pub process: u64,
    pub line: usize,
    pub call: Nanos,
    stamp: Stamp,
    pub f: Node,
    pub function: Function,
    /// The field `:key`.
    pub key: Option<Node>,
    pub value: Node,
    /// Whether this is one of the reads with which the test ends.
    pub is_final: bool,
    pub end: Option<End>,
}

pub(super) struct End {
    pub at: Nanos,
    stamp: Stamp,
    pub is: EndType,
    pub value: Node,
    pub error: String,
}

/// A row's `:time` as the file states it, and the number of the row. Stamps sort in the order of time.
type Stamp = (u64, u64);

impl Call {
    /// Returns the value of the completion, if the call succeeded.
    pub fn answer(&self) -> Option<&Node> {
        self.end.as_ref().filter(|end| end.is == EndType::Ok).map(|end| &end.value)
    }

    /// Rejects a completion that names another function or key.
    fn check_completion(&self, row: &Row) -> Result<(), Malformed> {
        let line = self.line;
        if let Some(f) = row.get("f").filter(|f| **f != self.f) {
            return Err(f.error(format!("expected :{}, as in the :invoke on line {line}", self.f.name()?)));
        }
        match row.get("key").filter(|key| Some(*key) != self.key.as_ref()) {
            Some(key) => Err(key.error(format!("expected the same :key as in the :invoke on line {line}"))),
            None => Ok(()),
        }
    }
}

/// The time between two rows in a file without times.
const ROW_NANOS: Nanos = 1_000_000;

/// A first time above this, about three years, counts from 1970 and not from the start of the test.
const EPOCH_MIN: Nanos = 100_000_000_000_000_000;

/// Maximum number of calls without a process that are in progress. Each completion is compared with them all.
const UNNAMED_MAX: usize = 1_000;

/// A file whose times contradict the order of its rows by more than this is rejected. Threads write their rows slightly
/// out of order, so other files are checked in both orders ([`Timing::DisorderedRows`]).
const DISORDER_MAX: Nanos = 100_000_000;

#[derive(Default)]
pub(super) struct Calls {
    /// Whether the order of the rows counts even where the times contradict it.
    ignores_times: bool,
    pub calls: Vec<Call>,
    pub nemesis: Nemesis,
    /// Time of the last row.
    pub now: Nanos,
    /// The `:time` at which the history begins, once a row has had one.
    origin: Option<Nanos>,
    rows: u64,
    /// The `:time` of the last row that had one.
    stated: u64,
    /// Whether a `:time` was lower than the one before it.
    is_disordered: bool,
    /// Whether the rows of clients name their process.
    is_named: Option<bool>,
    /// Position of each process's last call.
    last: HashMap<u64, usize>,
    /// The calls without a process that are in progress: the position, and the number of earlier completions.
    unnamed: Vec<(usize, usize)>,
    completions: usize,
    has_invokes: bool,
    /// The error for the first completion without a call. It applies only if other rows are calls.
    orphan: Option<Malformed>,
}

impl Calls {
    pub fn new(ignores_times: bool) -> Calls {
        Calls { ignores_times, ..Calls::default() }
    }

    pub fn add(&mut self, row: Row) -> Result<(), Malformed> {
        self.advance(row.number("time")?);

        if row.process == Process::Nemesis {
            let f = row.get("f").ok_or_else(|| row.form.error("expected a key :f"))?;
            self.nemesis.add(text_of(&f.edn).trim_start_matches(':'), &row.value().edn, self.now);
            return Ok(());
        }

        let is_named = row.process != Process::Unnamed;
        if *self.is_named.get_or_insert(is_named) != is_named {
            return Err(row.form.error("expected a :process in every row, or in none"));
        }

        match row.end {
            None => self.invoke(&row),
            Some(is) => self.complete(&row, is),
        }
    }

    pub fn timing(&self) -> Result<Timing, Malformed> {
        match (&self.orphan, self.origin) {
            (Some(orphan), _) if self.has_invokes => Err(orphan.clone()),
            (Some(_), _) => Ok(Timing::CompletionsOnly),
            (None, Some(_)) if self.ignores_times => Ok(Timing::IgnoredTimes),
            (None, Some(_)) if self.is_disordered => Ok(Timing::DisorderedRows(self.places_by_time())),
            (None, Some(_)) => Ok(Timing::TimedRows),
            (None, None) => Ok(Timing::RowOrder),
        }
    }

    /// Returns the places of each call and its completion among all rows, sorted by time. The rows of one process keep
    /// their order.
    fn places_by_time(&self) -> HashMap<u64, (Nanos, Nanos)> {
        let mut rows = Vec::new();
        let mut latest = HashMap::new();
        for call in &self.calls {
            let end = call.end.as_ref().map_or((u64::MAX, u64::MAX), |end| end.stamp);
            let latest: &mut u64 = latest.entry(call.process).or_default();
            for (time, row) in [call.stamp, end] {
                *latest = time.max(*latest);
                rows.push((*latest, row, call.index));
            }
        }
        rows.sort_unstable();

        // A call sorts before its completion, so an operation's first row sets both places, and its
        // second corrects the end.
        let mut places = HashMap::new();
        for (place, (.., index)) in (1..).zip(rows) {
            places.entry(index).or_insert((place, place)).1 = place;
        }
        places
    }

    fn stamp(&self) -> Stamp {
        (self.stated, self.rows)
    }

    /// Moves on to the next row. Its time is later than that of the previous row, whatever the file says.
    fn advance(&mut self, time: Option<Nanos>) {
        self.is_disordered |= time.is_some_and(|time| time < self.stated);
        self.stated = time.unwrap_or(self.stated);

        let time = match time {
            Some(time) => {
                let origin = *self.origin.get_or_insert(if time > EPOCH_MIN { time } else { 0 });
                time.saturating_sub(origin)
            }
            None if self.origin.is_none() => self.now + ROW_NANOS,
            None => 0,
        };

        // The upper limit leaves room for each later row to be one nanosecond later.
        self.now = time.min(Nanos::MAX / 2).max(self.now + 1);
        self.rows += 1;
    }

    fn invoke(&mut self, row: &Row) -> Result<(), Malformed> {
        self.has_invokes = true;
        let at = self.calls.len();

        // Without a process, each call counts as a client of its own.
        let Process::Client(process) = row.process else {
            if self.unnamed.len() == UNNAMED_MAX {
                let what = format!("expected a :process, with over {UNNAMED_MAX} open calls");
                return Err(row.form.error(what));
            }
            self.unnamed.push((at, self.completions));
            return self.push(row, at as u64, self.now);
        };

        // A call with an unknown outcome may still be running, so its process cannot begin another one either.
        let what = match self.last.insert(process, at).map(|last| &self.calls[last]) {
            Some(Call { line, end: None, .. }) => format!("its call on line {line} has not ended"),
            Some(Call { line, end: Some(End { is: EndType::Info, .. }), .. }) => {
                format!("the outcome of its call on line {line} is unknown")
            }
            _ => return self.push(row, process, self.now),
        };
        Err(row.form.error(format!("process {process} cannot begin another call: {what}")))
    }

    fn push(&mut self, row: &Row, process: u64, call: Nanos) -> Result<(), Malformed> {
        let index = row.number("index")?.unwrap_or(self.rows - 1);
        let line = row.form.line;
        let key = row.get("key").cloned();
        let value = row.value();

        let f = match row.get("f") {
            Some(f) => f.clone(),
            None if value.seq().is_some() => row.form.with(Edn::Keyword("txn".into())),
            None => return Err(row.form.error("expected a key :f, or a transaction as the :value")),
        };
        let function = Function::of(&f, &value)?;
        let is_final = f.word() == Some("final-read")
            || row.get("final?").is_some_and(|flag| flag.edn == Edn::Bool(true));

        let stamp = self.stamp();
        self.calls.push(Call {
            index,
            process,
            line,
            call,
            stamp,
            f,
            function,
            key,
            value,
            is_final,
            end: None,
        });
        Ok(())
    }

    fn complete(&mut self, row: &Row, is: EndType) -> Result<(), Malformed> {
        let value = row.value();
        let open = match row.process {
            Process::Client(process) => {
                self.last.get(&process).copied().filter(|at| self.calls[*at].end.is_none())
            }
            _ => self.take_unnamed(row, &value)?,
        };
        let at = match open {
            Some(at) => at,
            None => self.push_orphan(row, &value)?,
        };

        self.calls[at].check_completion(row)?;
        self.check_order(&self.calls[at], row)?;

        // Old versions of Jepsen put the error in the place of the value.
        let in_value = matches!(value.edn, Edn::Keyword(_)) && value != self.calls[at].value;
        let error = row.get("error").or(in_value.then_some(&value));
        let error = error.map(|error| text_of(&error.edn)).unwrap_or_default();

        self.calls[at].end = Some(End { at: self.now, stamp: self.stamp(), is, value, error });
        self.completions += 1;
        Ok(())
    }

    /// Rejects a call that ended before the rows above its `:invoke`, as in the joined logs of several clients.
    fn check_order(&self, call: &Call, completion: &Row) -> Result<(), Malformed> {
        let (Some(time), Some(origin)) = (completion.number("time")?, self.origin) else { return Ok(()) };
        if self.ignores_times || time.saturating_add(DISORDER_MAX) >= origin.saturating_add(call.call) {
            return Ok(());
        }
        Err(completion.form.error(
            "this row's :time is before that of earlier rows: sort the rows by :time, or pass --ignore-field time \
             if their order is right",
        ))
    }

    /// Finds the call that a row without a process completes. If several fit, the choice must not matter: they
    /// must be equal, and no call may have completed between them.
    fn take_unnamed(&mut self, row: &Row, value: &Node) -> Result<Option<usize>, Malformed> {
        let fits = |call: &Call| {
            call.check_completion(row).is_ok() && (value.edn == Edn::Nil || answers(value, &call.value))
        };
        let mut fitting =
            self.unnamed.iter().copied().filter(|(at, _)| self.unnamed.len() == 1 || fits(&self.calls[*at]));
        let Some((first, completions)) = fitting.next() else { return Ok(None) };

        let request = |at: usize| (&self.calls[at].f, &self.calls[at].key, &self.calls[at].value);
        let differing = fitting.find(|(at, since)| *since != completions || request(*at) != request(first));
        if let Some((other, _)) = differing {
            let (one, other) = (self.calls[first].line, self.calls[other].line);
            let what =
                format!("expected a :process: this row could complete the call on line {one} or {other}");
            return Err(row.form.error(what));
        }

        self.unnamed.retain(|(at, _)| *at != first);
        Ok(Some(first))
    }

    /// Adds the call of a transaction that has only a completion, as Elle allows. It may have begun at any time.
    fn push_orphan(&mut self, row: &Row, value: &Node) -> Result<usize, Malformed> {
        let error = row.form.error(match row.process {
            Process::Client(process) => format!("expected an :invoke by process {process} before this row"),
            _ => "expected a matching :invoke before this row".to_owned(),
        });

        if self.has_invokes || !is_txn(value) {
            return Err(error);
        }

        self.orphan.get_or_insert(error);
        let at = self.calls.len();
        self.push(row, at as u64, 0).map(|()| at)
    }
}

/// Returns whether `answer` is `asked` with results in the places of `nil`.
fn answers(answer: &Node, asked: &Node) -> bool {
    match (answer.seq(), asked.seq()) {
        (Some(answer), Some(asked)) => {
            answer.len() == asked.len()
                && answer.iter().zip(asked).all(|(answer, asked)| answers(answer, asked))
        }
        _ => asked.edn == Edn::Nil || answer == asked,
    }
}
