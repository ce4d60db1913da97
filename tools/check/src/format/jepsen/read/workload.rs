//! Infers what a history's calls operate on.
//!
//! Jepsen's function names are ambiguous: `:read` can read a register, a set, a counter or a bank's accounts.
//! The values decide. A workload that is recognized but not supported is refused by its name.

use super::calls::Call;
use crate::{
    Model,
    format::{
        Malformed,
        edn::{Edn, Node},
    },
    recording::Accumulator,
};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Function {
    Read,
    Write,
    Delete,
    Cas,
    Append,
    Add,
    Increment,
    Decrement,
    Txn,
    Acquire,
    Release,
}

impl Function {
    pub fn of(f: &Node, value: &Node) -> Result<Function, Malformed> {
        let refuse = |model| Err(unsupported(f, model));
        Ok(match f.name()? {
            "txn" => Function::Txn,
            "read" | "write" if is_txn(value) || is_txn(split(value).1) => Function::Txn,
            "read" | "get" | "final-read" => Function::Read,
            "write" | "put" => Function::Write,
            "delete" => Function::Delete,
            "cas" => Function::Cas,
            "append" => Function::Append,
            "add" => Function::Add,
            "inc" | "incr" | "increment" => Function::Increment,
            "dec" | "decr" | "decrement" => Function::Decrement,
            "acquire" => Function::Acquire,
            "release" => Function::Release,
            "transfer" => return refuse("bank"),
            "enqueue" | "dequeue" | "drain" => return refuse("queue"),
            "push" | "pop" => return refuse("stack or queue"),
            "send" | "poll" | "subscribe" | "assign" => return refuse("kafka"),
            "generate" => return refuse("unique-ids"),
            "read-init" => return refuse("causal"),
            "strong-read" => return refuse("dirty-read"),
            model @ ("broadcast" | "echo" | "watch") => return refuse(model),
            other => {
                return Err(f.error(format!(
                    "expected one of :read, :get, :write, :put, :delete, :cas, :append, :add, :incr, :decr, :txn, \
                     :acquire or :release, found :{}",
                    other.escape_debug()
                )));
            }
        })
    }
}

fn unsupported(node: &Node, model: &str) -> Malformed {
    node.error(format!(
        "found Jepsen's {model} workload, a model that is not supported; the supported ones are registers, \
         strings, counters, sets, lists and locks"
    ))
}

/// What the keys hold.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Data {
    Registers,
    Strings,
    Counters,
    Lists,
    /// Sets, with the function that adds an element.
    Sets(Function),
}

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub data: Data,
    /// Whether reads name their key in a tuple. If not, a pair that is added to a set is one element.
    pub reads_tuples: bool,
    /// Whether there are appends outside of transactions.
    pub appends_alone: bool,
    /// Whether every call has a string as its `:key`, so that `"7"` needs no quotes to differ from `7`.
    pub has_text_keys: bool,
}

impl Workload {
    pub fn infer(calls: &[Call], model: Option<Model>) -> Result<Workload, Malformed> {
        if calls.iter().any(|call| call.key.is_some())
            && let Some(call) = calls.iter().find(|call| call.key.is_none())
        {
            return Err(call.f.error("expected a :key in every call, or in none"));
        }

        let reads_tuples =
            with(calls, Function::Read).any(|call| call.key.is_none() && split(&call.value).0.is_some());
        let data = data(calls, model);
        if data == Data::Registers {
            refuse_lookalikes(calls)?;
        }

        let has_text_keys = calls.iter().all(|call| matches!(call.key, Some(Node { edn: Edn::Text(_), .. })));
        let appends_alone = with(calls, Function::Append).next().is_some();
        Ok(Workload { data, reads_tuples, has_text_keys, appends_alone })
    }

    /// Names what the keys hold, in the plural.
    pub fn model(self, calls: &[Call]) -> &'static str {
        match self.data {
            _ if with(calls, Function::Acquire).next().is_some() => "locks",
            Data::Registers => "registers",
            Data::Strings => "strings",
            Data::Counters => "counters",
            Data::Lists => "lists",
            Data::Sets(_) => "sets",
        }
    }

    pub fn accumulator(self) -> Option<Accumulator> {
        match self.data {
            Data::Strings => Some(Accumulator::String),
            Data::Counters => Some(Accumulator::Counter),
            _ => None,
        }
    }
}

fn data(calls: &[Call], model: Option<Model>) -> Data {
    let has = |function| with(calls, function).next().is_some();
    let results = || with(calls, Function::Read).filter_map(result);
    let reads_many = results().any(|result| result.seq().is_some());
    let reads_numbers = !reads_many && results().any(|result| matches!(result.edn, Edn::Int(_)));
    let takes_text = |call: &Call| matches!(argument(call).edn, Edn::Text(_) | Edn::Nil);

    // In Porcupine's model, a `:get` of a missing key returns the empty string.
    let gets_empty = |call: &Call| {
        call.f.word() == Some("get")
            && result(call).is_some_and(|result| result.edn == Edn::Text(String::new()))
    };

    let adds_to_counter = match model {
        Some(Model::Set) => false,
        // The name `counter` selects this model.
        Some(Model::Kv) => !reads_many,
        _ => reads_numbers,
    };
    let is_register = matches!(model, Some(Model::Register | Model::CasRegister));

    // The function names are the strongest evidence. Registers come last, because nothing but the lack
    // of other signs identifies them.
    if has(Function::Increment) || has(Function::Decrement) || has(Function::Add) && adds_to_counter {
        Data::Counters
    } else if has(Function::Add) {
        Data::Sets(Function::Add)
    } else if !reads_many
        && calls.iter().all(takes_text)
        && (has(Function::Append) || !is_register && calls.iter().any(gets_empty))
    {
        Data::Strings
    } else if has(Function::Append) || with(calls, Function::Txn).any(|call| has_append(&call.value)) {
        Data::Lists
    } else if reads_many && model == Some(Model::Set) {
        Data::Sets(Function::Write)
    } else {
        Data::Registers
    }
}

/// Refuses the workloads that use the functions of a register with other values.
fn refuse_lookalikes(calls: &[Call]) -> Result<(), Malformed> {
    let is_versioned = |value: &&Node| split(value).0.is_some_and(|version| version.edn == Edn::Nil);
    let written = with(calls, Function::Write).flat_map(|call| [&call.value, argument(call)]);
    let swapped =
        with(calls, Function::Cas).map(|call| &call.value).filter(|value| split(value).1.seq().is_some());
    if let Some(value) = written.chain(swapped).find(is_versioned) {
        return Err(unsupported(value, "etcd versioned register"));
    }

    // If collections are written, a read of one is no sign of another workload.
    if with(calls, Function::Write).any(|call| matches!(argument(call).edn, Edn::Seq(_) | Edn::Map(_))) {
        return Ok(());
    }

    with(calls, Function::Read).filter_map(result).try_for_each(|result| match &result.edn {
        Edn::Map(_) => Err(result.error(format!("{NO_REGISTER} a map, as in Jepsen's bank workload, which is not supported"))),
        Edn::Seq(pair) if matches!(&pair[..], [_, keys] if keys.seq().is_some()) => Err(unsupported(result, "sequential")),
        Edn::Seq(_) => Err(result.error(format!(
            "{NO_REGISTER} a collection, as in Jepsen's comments workload; if each :write adds an element to a \
             set, pass --model set"
        ))),
        _ => Ok(()),
    })
}

const NO_REGISTER: &str = "expected a register value, found";

fn with(calls: &[Call], function: Function) -> impl Iterator<Item = &Call> {
    calls.iter().filter(move |call| call.function == function)
}

/// Returns the value of a call without its key.
fn argument(call: &Call) -> &Node {
    if call.key.is_some() { &call.value } else { split(&call.value).1 }
}

/// Returns the result of a successful read without its key.
fn result(call: &Call) -> Option<&Node> {
    let is_tuple = call.key.is_none() && split(&call.value).0.is_some();
    call.answer().map(|answer| if is_tuple { split(answer).1 } else { answer })
}

/// Splits a tuple `[key value]`. Any other value is returned whole, without a key.
pub(super) fn split(node: &Node) -> (Option<&Node>, &Node) {
    match node.seq() {
        Some([key, value]) if key.seq().is_none() => (Some(key), value),
        _ => (None, node),
    }
}

/// Returns whether the value describes a transaction. Some Jepsen tests label transactions as `:read`
/// or `:write`.
pub(super) fn is_txn(value: &Node) -> bool {
    let is_step = |step: &Node| matches!(step_name(step), Some("append" | "r" | "w" | "read" | "write"));
    value.seq().is_some_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

fn has_append(value: &Node) -> bool {
    split(value).1.seq().is_some_and(|steps| steps.iter().any(|step| step_name(step) == Some("append")))
}

fn step_name(step: &Node) -> Option<&str> {
    step.seq()?.first()?.word()
}
