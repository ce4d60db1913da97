//! Reads a history from Jepsen's EDN.

use std::{collections::HashMap, io::BufRead};

use super::{convert::Converter, nemesis::Nemesis, value::text_of};
use crate::{
    format::{
        Malformed, ReadError,
        edn::{Edn, Node, Reader},
        order::{self, LineNumbers},
        text::one_of,
    },
    history::{About, History, Nanos},
};

/// Reads a history.
///
/// # Errors
/// Fails if the input cannot be read, or is not a valid history.
pub fn read(input: impl BufRead) -> Result<History, ReadError> {
    let mut reader = Reader::new(input);
    let mut calls = Calls::default();
    let is_vector = reader.open()?;
    while !(is_vector && reader.close()?) {
        match reader.form()? {
            Some(form) => calls.row(form)?,
            None if is_vector => return Err(reader.error("expected \"]\", found the end of the input")),
            None => break,
        }
    }
    if reader.form()?.is_some() {
        return Err(reader.error("expected the end of the input after the vector"));
    }
    calls.end().map_err(ReadError::from)
}

/// A call and its completion, if any.
pub(super) struct Call {
    pub index: u64,
    pub process: u64,
    line: usize,
    pub call: Nanos,
    pub f: Node,
    pub value: Node,
    pub end: Option<End>,
}

pub(super) struct End {
    pub at: Nanos,
    pub is: EndType,
    pub value: Node,
    pub error: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum EndType {
    Ok,
    Fail,
    Info,
}

#[derive(Default)]
struct Calls {
    calls: Vec<Call>,
    /// Index of each process's last call.
    last: HashMap<u64, usize>,
    nemesis: Nemesis,
    rows: u64,
    now: Nanos,
}

const TYPES: [&str; 4] = ["invoke", "ok", "fail", "info"];

impl Calls {
    fn row(&mut self, form: Node) -> Result<(), Malformed> {
        let form = untagged(form);
        if !matches!(form.edn, Edn::Map(_)) {
            return Err(form.error("expected a map {:process … :type … :f … :value …}"));
        }
        let field = |name: &str| form.get(name).ok_or_else(|| form.error(format!("expected a key :{name}")));
        self.now = match form.get("time").map(|time| (&time.edn, time)) {
            None | Some((Edn::Nil, _)) => self.now + 1,
            Some((Edn::Int(time), node)) => {
                let time = Nanos::try_from(*time).map_err(|_| node.error("expected a non-negative time"))?;
                time.max(self.now.saturating_add(1))
            }
            Some((_, node)) => return Err(node.error("expected a time in nanoseconds")),
        };
        self.rows += 1;
        let process = field("process")?;
        let kind = field("type")?;
        let (line, column) = (form.line, form.column);
        let value = form.get("value").cloned().unwrap_or(Node { line, column, edn: Edn::Nil });
        match &process.edn {
            Edn::Keyword(name) if name == "nemesis" => {
                self.nemesis.add(text_of(&field("f")?.edn).trim_start_matches(':'), &value.edn, self.now);
                Ok(())
            }
            Edn::Int(number) => {
                let number = u64::try_from(*number)
                    .map_err(|_| process.error("expected a non-negative process number"))?;
                match kind.name()? {
                    "invoke" => self.invoke(&form, number, field("f")?, value),
                    "ok" => self.end_call(&form, number, EndType::Ok, value),
                    "fail" => self.end_call(&form, number, EndType::Fail, value),
                    "info" => self.end_call(&form, number, EndType::Info, value),
                    other => Err(kind.error(format!("expected {}, found \"{other}\"", one_of(&TYPES)))),
                }
            }
            _ => Err(process.error("expected a process: a number, or :nemesis")),
        }
    }

    fn invoke(&mut self, form: &Node, process: u64, f: &Node, value: Node) -> Result<(), Malformed> {
        if let Some(last) = self.last.get(&process).map(|last| &self.calls[*last]) {
            let line = last.line;
            let what = match &last.end {
                None => format!("its call on line {line} has not ended"),
                Some(End { is: EndType::Info, .. }) => {
                    format!("the outcome of its call on line {line} is unknown")
                }
                Some(_) => String::new(),
            };
            if !what.is_empty() {
                return Err(form.error(format!("process {process} cannot begin another call: {what}")));
            }
        }
        let index = match form.get("index").map(|index| (&index.edn, index)) {
            None | Some((Edn::Nil, _)) => self.rows - 1,
            Some((Edn::Int(index), node)) => {
                u64::try_from(*index).map_err(|_| node.error("expected a non-negative index"))?
            }
            Some((_, node)) => return Err(node.error("expected a numeric index")),
        };
        self.last.insert(process, self.calls.len());
        let (line, call, f) = (form.line, self.now, f.clone());
        self.calls.push(Call { index, process, line, call, f, value, end: None });
        Ok(())
    }

    fn end_call(&mut self, form: &Node, process: u64, is: EndType, value: Node) -> Result<(), Malformed> {
        let open = self.last.get(&process).map(|last| &mut self.calls[*last]);
        let Some(open) = open.filter(|call| call.end.is_none()) else {
            return Err(form.error(format!("expected an :invoke by process {process} before this row")));
        };
        if let Some(f) = form.get("f")
            && *f != open.f
        {
            let called = open.f.name()?;
            return Err(f.error(format!("expected :{called}, as in the :invoke on line {}", open.line)));
        }
        let error = form.get("error").filter(|error| error.edn != Edn::Nil);
        let error = error.map(|error| text_of(&error.edn)).unwrap_or_default();
        open.end = Some(End { at: self.now, is, value, error });
        Ok(())
    }

    fn end(self) -> Result<History, Malformed> {
        let mut converter = Converter::new(&self.calls, self.now);
        let mut lines = LineNumbers::default();
        let mut history = History { faults: self.nemesis.end(), ..History::default() };
        history.about = About {
            quorate_history: 1,
            title: "a Jepsen history".into(),
            complete: true,
            ..About::default()
        };
        for call in self.calls {
            lines.add(call.index, call.line);
            history.operations.push(converter.operation(call)?);
        }
        order::finish(&mut history, lines)?;
        Ok(history)
    }
}

fn untagged(form: Node) -> Node {
    match form.edn {
        Edn::Tagged(_, inner) => *inner,
        _ => form,
    }
}
