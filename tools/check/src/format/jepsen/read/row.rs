//! The fields of a row.

use crate::format::{
    Malformed,
    edn::{Edn, Node},
    text::one_of,
};

pub(super) struct Row {
    pub form: Node,
    pub process: Process,
    /// `None` for an `:invoke`.
    pub end: Option<EndType>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Process {
    Client(u64),
    Unnamed,
    Nemesis,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum EndType {
    Ok,
    Fail,
    Info,
}

pub(super) const TYPES: [&str; 4] = ["invoke", "ok", "fail", "info"];

impl Row {
    pub fn new(form: Node) -> Result<Row, Malformed> {
        let form = match form.edn {
            Edn::Tagged(_, inner) => *inner,
            _ => form,
        };
        if !matches!(form.edn, Edn::Map(_)) {
            return Err(form.error("expected a map {:process … :type … :f … :value …}"));
        }

        let kind = form.get("type").ok_or_else(|| form.error(without_type(&form)))?;
        let process = match form.get("process").filter(|process| process.edn != Edn::Nil) {
            None => Process::Unnamed,
            Some(process) if process.word() == Some("nemesis") => Process::Nemesis,
            Some(process) => Process::Client(
                natural(process).ok_or_else(|| process.error("expected a process: a number, or :nemesis"))?,
            ),
        };

        let end = match kind.name()? {
            _ if process == Process::Nemesis => Some(EndType::Info),
            "invoke" => None,
            "ok" => Some(EndType::Ok),
            "fail" => Some(EndType::Fail),
            "info" => Some(EndType::Info),
            other => return Err(kind.error(format!("expected {}, found {other:?}", one_of(&TYPES)))),
        };
        Ok(Row { form, process, end })
    }

    /// Returns a field, unless it is missing or `nil`.
    pub fn get(&self, name: &str) -> Option<&Node> {
        self.form.get(name).filter(|node| node.edn != Edn::Nil)
    }

    pub fn value(&self) -> Node {
        self.form.get("value").cloned().unwrap_or_else(|| self.form.with(Edn::Nil))
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>, Malformed> {
        let wrong = |node: &Node| node.error(format!("expected a non-negative integer as the {name}"));
        self.get(name).map(|node| natural(node).ok_or_else(|| wrong(node))).transpose()
    }
}

/// Returns a non-negative integer. JSON writers often put large ones in quotes.
fn natural(node: &Node) -> Option<u64> {
    match &node.edn {
        Edn::Int(number) => u64::try_from(*number).ok(),
        Edn::Text(digits) => digits.parse().ok(),
        _ => None,
    }
}

/// Explains a row without `:type`. It usually belongs to another kind of file.
fn without_type(form: &Node) -> &'static str {
    let has = |name| form.get(name).is_some();
    let is_etcd = form.get("Input").is_some_and(|input| input.get("Txn").or(input.get("Type")).is_some());

    if is_etcd || has("IsProgressNotify") || has("Request") && has("Responses") {
        "found a report of etcd's robustness tests, a model that is not supported: validate it with etcd's own tests"
    } else if has("Input") && has("Call") {
        "found Porcupine's operations, whose model is Go code: write them as rows with type, f, key and value"
    } else if has("valid?") {
        "found Jepsen's results: use history.edn from the same run"
    } else {
        "expected a key :type, as in Jepsen's rows, or a first line with \"quorate_history\": 1"
    }
}
