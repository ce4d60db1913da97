//! Converts Jepsen's calls to operations.
//!
//! Jepsen's operation names are ambiguous: `:read` can read a register, a set or a bank's accounts.
//! The converter infers the data model from the values. It rejects values that do not match the
//! model, because a wrong guess would lead to a wrong verdict.

use super::{
    REGISTER, SET,
    read::{Call, EndType},
    value::text_of,
};
use crate::{
    format::{
        Malformed,
        edn::{Edn, Node},
        text::{Interner, one_of},
    },
    history::{Action, Found, Nanos, Operation, Outcome, Step, Text},
};

pub(super) struct Converter {
    texts: Interner,
    /// Whether the file adds elements to a set.
    is_set: bool,
    /// Whether the file uses several sets, each identified by a key.
    is_keyed_set: bool,
    /// Whether the file appends to lists.
    has_lists: bool,
    /// Time of the last row. Calls that never completed are treated as abandoned at this time.
    now: Nanos,
}

const FUNCTIONS: [&str; 7] = [":read", ":write", ":cas", ":txn", ":add", ":acquire", ":release"];

impl Converter {
    pub fn new(calls: &[Call], now: Nanos) -> Converter {
        let is_f = |call: &Call, name: &str| call.f.name().is_ok_and(|f| f == name);
        let is_keyed = |call: &Call| matches!(call.value.seq(), Some([_, value]) if value.edn == Edn::Nil);
        Converter {
            texts: Interner::default(),
            is_set: calls.iter().any(|call| is_f(call, "add")),
            is_keyed_set: calls.iter().any(|call| is_f(call, "read") && is_keyed(call)),
            has_lists: calls.iter().any(|call| has_append(&call.value)),
            now,
        }
    }

    pub fn operation(&mut self, call: Call) -> Result<Operation, Malformed> {
        let (outcome, ret) = match &call.end {
            None => (Outcome::Unknown(self.texts.get("no end")), self.now),
            Some(end) => {
                let error = self.texts.get(&end.error);
                let outcome = match end.is {
                    EndType::Ok => Outcome::Ok,
                    EndType::Fail => Outcome::Fail(error),
                    EndType::Info => Outcome::Unknown(error),
                };
                (outcome, end.at)
            }
        };
        let answer = call.end.as_ref().filter(|end| end.is == EndType::Ok).map(|end| &end.value);
        let action = self.action(&call, answer)?;
        let Call { index, process, call, .. } = call;
        let (session, part, level, seen) = (process, None, None, None);
        Ok(Operation { index, process, session, part, call, ret, action, outcome, level, seen })
    }

    /// Converts a call to an action. `answer` is set only if the call succeeded.
    fn action(&mut self, call: &Call, answer: Option<&Node>) -> Result<Action, Malformed> {
        let (f, asked) = (call.f.name()?, &call.value);
        match f {
            "txn" => self.txn(asked, answer),
            "read" | "write" if is_txn(asked) => self.txn(asked, answer),
            "add" => self.add(asked, answer),
            "read" if self.is_set => self.set(asked, answer),
            "write" | "cas" if self.is_set => {
                Err(call.f.error(format!("expected :add or :read, as in the rest of the file, found :{f}")))
            }
            "read" => self.read(asked, answer),
            "write" => self.write(asked, answer),
            "cas" => self.cas(asked, answer),
            "acquire" => {
                let lock = self.lock(asked, answer)?;
                Ok(Action::Acquire { lock, token: None, sure_until: None })
            }
            "release" => Ok(Action::Release { lock: self.lock(asked, answer)?, token: 0 }),
            other => Err(call.f.error(format!("expected {}, found :{other}", one_of(&FUNCTIONS)))),
        }
    }

    fn text(&mut self, node: &Node) -> Text {
        self.texts.get(&text_of(&node.edn))
    }

    /// Returns the name of a register or a lock.
    fn name(&mut self, key: Option<&Node>) -> Result<Text, Malformed> {
        let Some(key) = key else { return Ok(self.texts.get(REGISTER)) };
        match is_single(key) && key.edn != Edn::Nil {
            true => Ok(self.text(key)),
            false => Err(key.error("expected a key: a number, a string or a keyword")),
        }
    }

    /// Returns the value of a register, or `None` if it has none.
    fn value(&mut self, node: &Node) -> Result<Option<Text>, Malformed> {
        match is_single(node) {
            true => Ok(Some(self.text(node)).filter(|_| node.edn != Edn::Nil)),
            false => Err(node.error("expected a register value: a number, a string or a keyword")),
        }
    }

    fn read(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        let (key, value) = split(asked);
        self.value(value)?;
        let key_text = self.name(key)?;
        let found = match answer {
            None => None,
            Some(answer) => {
                let value = value_of(answer, key)?;
                Some(self.value(value)?.map(|value| Found { value, ..Found::default() }))
            }
        };
        Ok(Action::Read { key: key_text, found })
    }

    fn write(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        let (key, value) = split(asked);
        let (key, value) = (self.name(key)?, self.value(value)?);
        check_same(asked, answer)?;
        Ok(match value {
            Some(value) => Action::Write { key, value },
            None => Action::Delete { key, existed: None },
        })
    }

    fn cas(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        // The value of a `:cas` is itself a pair, so there is a key only if the pair is nested.
        let (key, pair) = match split(asked) {
            (Some(key), pair) if pair.seq().is_some() => (Some(key), pair),
            _ => (None, asked),
        };
        let Some([old, new]) = pair.seq() else {
            return Err(pair.error("expected a pair [old new] for :cas"));
        };
        let (key, old) = (self.name(key)?, self.value(old)?);
        let new = self.value(new)?.ok_or_else(|| new.error("expected a new value for :cas, found nil"))?;
        check_same(asked, answer)?;
        Ok(Action::Cas { key, old, new, swapped: answer.map(|_| true) })
    }

    fn add(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        check_same(asked, answer)?;
        let (key, element) = match self.is_keyed_set {
            false => (None, asked),
            true => match split(asked) {
                (None, _) => return Err(asked.error(KEYED_SET)),
                keyed => keyed,
            },
        };
        let (prefix, value) = (self.prefix(key)?, self.text(element));
        Ok(Action::Write { key: self.texts.get(&format!("{prefix}{value}")), value })
    }

    /// Returns the key prefix under which a set's elements are stored.
    fn prefix(&mut self, key: Option<&Node>) -> Result<Text, Malformed> {
        let Some(key) = key else { return Ok(self.texts.get(SET)) };
        let name = self.name(Some(key))?;
        match name.contains('/') {
            true => Err(key.error("the key of a set must not contain \"/\"")),
            false => Ok(self.texts.get(&format!("{SET}{name}/"))),
        }
    }

    /// Converts a read of a whole set.
    fn set(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        let (key, nothing) = split(asked);
        if nothing.edn != Edn::Nil || key.is_some() != self.is_keyed_set {
            let what = if self.is_keyed_set { KEYED_SET } else { "a set read must be invoked with nil" };
            return Err(asked.error(what));
        }
        let prefix = self.prefix(key)?;
        let Some(answer) = answer else { return Ok(Action::Range { prefix, found: None }) };
        let answer = if key.is_some() { value_of(answer, key)? } else { answer };
        let elements = match (answer.seq(), &answer.edn) {
            (Some(elements), _) => elements,
            (None, Edn::Nil) => &[],
            _ => return Err(answer.error("expected the elements of a set")),
        };
        let mut found: Vec<(Text, Found)> = vec![];
        for element in elements {
            let value = self.text(element);
            found.push((self.texts.get(&format!("{prefix}{value}")), Found { value, ..Found::default() }));
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Action::Range { prefix, found: Some(found) })
    }

    fn lock(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Text, Malformed> {
        let (key, _) = split(asked);
        for node in [Some(asked), answer].into_iter().flatten().filter(|node| node.edn != Edn::Nil) {
            if value_of(node, key)?.edn != Edn::Nil {
                let what = "a lock takes no value: owners, permits and tokens are not supported";
                return Err(node.error(what));
            }
        }
        self.name(key)
    }

    fn txn(&mut self, asked: &Node, answer: Option<&Node>) -> Result<Action, Malformed> {
        let called =
            asked.seq().ok_or_else(|| asked.error("expected a vector of [:append k v], [:r k v], …"))?;
        let steps = match answer {
            None => called,
            Some(node) => match node.seq().filter(|steps| steps.len() == called.len()) {
                Some(steps) => steps,
                None => return Err(node.error("expected the invoked transaction with its read results")),
            },
        };
        let mut done = vec![];
        for (step, called) in steps.iter().zip(called) {
            let this = self.step(step, answer.is_some())?;
            let is_same = match (&this, self.step(called, false)?) {
                (Step::Read(key, _), Step::Read(called, _)) => *key == called,
                (Step::List(key, _), Step::List(called, _)) => *key == called,
                (this, called) => *this == called,
            };
            if !is_same {
                return Err(step.error("expected the same step as in the :invoke"));
            }
            done.push(this);
        }
        Ok(Action::Txn { when: vec![], steps: done, applied: answer.map(|_| true) })
    }

    fn step(&mut self, step: &Node, is_done: bool) -> Result<Step, Malformed> {
        let wrong = || step.error("expected a step: [:append k v], [:w k v] or [:r k v]");
        let Some([f, key, value]) = step.seq() else { return Err(wrong()) };
        let key = self.text(key);
        match &f.edn {
            Edn::Keyword(name) if name == "append" => Ok(Step::Append(key, self.text(value))),
            Edn::Keyword(name) if name == "w" => match self.value(value)? {
                Some(_) if self.has_lists => Err(step.error("[:w k v] cannot be mixed with :append")),
                Some(value) => Ok(Step::Write(key, value)),
                None => Err(value.error("expected a value to write, found nil")),
            },
            Edn::Keyword(name) if name == "r" && self.has_lists => {
                let elements = match (value.seq(), &value.edn) {
                    (Some(elements), _) => elements.iter().map(|element| self.text(element)).collect(),
                    (None, Edn::Nil) => vec![],
                    _ => return Err(value.error("expected the elements of a list")),
                };
                Ok(Step::List(key, Some(elements).filter(|_| is_done)))
            }
            Edn::Keyword(name) if name == "r" => {
                let found = self.value(value)?.map(|value| Found { value, ..Found::default() });
                Ok(Step::Read(key, Some(found).filter(|_| is_done)))
            }
            _ => Err(wrong()),
        }
    }
}

const KEYED_SET: &str = "expected a tuple [key value], as in other operations on sets";

/// Returns whether the value describes a transaction. Some Jepsen tests label transactions as `:read`
/// or `:write`.
fn is_txn(value: &Node) -> bool {
    let is_step = |step: &Node| matches!(step_name(step), Some("append" | "r" | "w"));
    value.seq().is_some_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

fn has_append(value: &Node) -> bool {
    value.seq().is_some_and(|steps| steps.iter().any(|step| step_name(step) == Some("append")))
}

fn step_name(step: &Node) -> Option<&str> {
    match &step.seq()?.first()?.edn {
        Edn::Keyword(name) => Some(name),
        _ => None,
    }
}

fn is_single(node: &Node) -> bool {
    match &node.edn {
        Edn::Seq(_) | Edn::Map(_) => false,
        Edn::Tagged(_, inner) => is_single(inner),
        _ => true,
    }
}

/// Splits a tuple `[key value]`. Any other value is returned whole, without a key.
fn split(node: &Node) -> (Option<&Node>, &Node) {
    match node.seq() {
        Some([key, value]) => (Some(key), value),
        _ => (None, node),
    }
}

/// Returns the value in an answer. The answer must have the same key as the call.
fn value_of<'n>(answer: &'n Node, key: Option<&Node>) -> Result<&'n Node, Malformed> {
    match split(answer) {
        (answered, value) if answered == key => Ok(value),
        _ if key.is_none() => Ok(answer),
        _ => Err(answer.error("expected a tuple [key value] with the invoked key")),
    }
}

/// Rejects an answer whose value differs from the call's.
fn check_same(asked: &Node, answer: Option<&Node>) -> Result<(), Malformed> {
    match answer.filter(|answer| answer.edn != Edn::Nil && *answer != asked) {
        Some(answer) => Err(answer.error("expected the same value as in the :invoke")),
        None => Ok(()),
    }
}
