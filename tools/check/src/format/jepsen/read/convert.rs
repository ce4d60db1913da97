//! Converts Jepsen's calls to operations.
//!
//! A value that does not fit the workload is rejected, because a wrong guess would lead to a wrong verdict.

use super::{
    calls::Call,
    row::EndType,
    workload::{Data, Function, Workload, split},
};
use crate::{
    format::{
        Malformed,
        edn::{Edn, Node},
        jepsen::{REGISTER, SET, value::text_of},
        text::Interner,
    },
    history::{Action, FINAL_READS, Found, Nanos, Operation, Outcome, Step, Text},
};

pub(super) struct Converter {
    texts: Interner,
    workload: Workload,
    /// Whether the calls so far named a key.
    has_keys: Option<bool>,
    /// Time of the last row. Calls that never completed are treated as abandoned at this time.
    now: Nanos,
}

/// A call whose key is separated from its values.
#[derive(Clone, Copy)]
struct Request<'a> {
    key: Option<&'a Node>,
    asked: &'a Node,
    /// Set only if the call succeeded.
    answer: Option<&'a Node>,
}

impl<'a> Request<'a> {
    fn new(call: &'a Call, workload: Workload) -> Result<Self, Malformed> {
        let whole = Request { key: call.key.as_ref(), asked: &call.value, answer: call.answer() };
        let (None, (Some(key), asked)) = (whole.key, split(whole.asked)) else { return Ok(whole) };

        // A pair is not always a key with its value, so the function and the workload decide.
        let is_tuple = match call.function {
            // The value of a `:cas` is itself a pair, so there is a key only if the pair is nested.
            Function::Cas => asked.seq().is_some(),
            function if workload.data == Data::Sets(function) => workload.reads_tuples,
            _ => true,
        };
        if !is_tuple {
            return Ok(whole);
        }

        let reads_set = matches!((workload.data, call.function), (Data::Sets(_), Function::Read));
        let is_element = |node: &Node| is_single(node) && node.edn != Edn::Nil;
        let answer = whole.answer.map(|answer| match split(answer) {
            // Some clients return the elements of a set without its key.
            _ if reads_set && answer.seq().is_some_and(|all| all.iter().all(is_element)) => Ok(answer),
            (Some(answered), value) if answered == key => Ok(value),
            _ if answer.edn == Edn::Nil && call.function != Function::Read => Ok(answer),
            _ => Err(answer.error("expected a tuple [key value] with the invoked key")),
        });
        Ok(Request { key: Some(key), asked, answer: answer.transpose()? })
    }

    /// Returns the value of a change. Rejects an answer with another value.
    fn argument(self) -> Result<&'a Node, Malformed> {
        match self.answer.filter(|answer| answer.edn != Edn::Nil && *answer != self.asked) {
            Some(answer) => Err(answer.error("expected the same value as in the :invoke")),
            None => Ok(self.asked),
        }
    }

    /// Rejects a call or an answer that has a value.
    fn expect_nil(self, what: &str) -> Result<(), Malformed> {
        let value = [self.asked].into_iter().chain(self.answer).find(|node| node.edn != Edn::Nil);
        value.map_or(Ok(()), |value| Err(value.error(what)))
    }
}

impl Converter {
    pub fn new(workload: Workload, now: Nanos) -> Converter {
        Converter { texts: Interner::default(), workload, has_keys: None, now }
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

        let action = self.action(&call)?;
        let part = call.is_final.then(|| self.texts.get(FINAL_READS));
        let Call { index, process, call, .. } = call;
        Ok(Operation {
            index,
            process,
            session: process,
            part,
            call,
            ret,
            action,
            outcome,
            level: None,
            seen: None,
        })
    }

    fn action(&mut self, call: &Call) -> Result<Action, Malformed> {
        use {Data::*, Function::*};

        let request = Request::new(call, self.workload)?;
        self.check_key(call, request)?;
        let key = self.name(request.key)?;

        let update =
            |step| Action::Txn { when: vec![], steps: vec![step], applied: request.answer.map(|_| true) };
        let expected = |functions: &str| {
            let f = call.f.name()?;
            Err(call.f.error(format!("expected {functions}, as in the rest of the file, found :{f}")))
        };

        match (self.workload.data, call.function) {
            (Counters, Add | Increment | Decrement) => {
                Ok(update(Step::Append(key, self.amount(call, request)?)))
            }
            (Strings | Lists, Append) => Ok(update(Step::Append(key, self.element(request.argument()?)?))),
            (Sets(adds), function) if function == adds => self.add(request),
            (Sets(_), Read) => self.set(request),
            (Lists, Read) if self.workload.appends_alone => {
                Ok(update(Step::List(key, request.answer.map(|answer| self.list(answer)).transpose()?)))
            }
            (_, Read) => self.read(key, request),
            (Counters, _) | (Sets(_), Write | Delete | Cas | Append) => expected(":add or :read"),
            (_, Write) => Ok(match self.value(request.argument()?)? {
                Some(value) => Action::Write { key, value },
                None => Action::Delete { key, existed: None },
            }),
            (_, Delete) => {
                request.expect_nil("a :delete takes no value").map(|()| Action::Delete { key, existed: None })
            }
            (Strings, _) | (_, Append | Add | Increment | Decrement) => expected(":get, :put or :append"),
            (_, Cas) => self.cas(key, request),
            (_, Txn) => self.txn(request),
            (_, Acquire) => request.expect_nil(LOCK).map(|()| Action::Acquire {
                lock: key,
                token: None,
                sure_until: None,
            }),
            (_, Release) => request.expect_nil(LOCK).map(|()| Action::Release { lock: key, token: 0 }),
        }
    }

    /// Rejects a file in which only some reads and changes name a key. The others would not meet them.
    fn check_key(&mut self, call: &Call, request: Request<'_>) -> Result<(), Malformed> {
        let is_exempt = matches!(call.function, Function::Txn | Function::Acquire | Function::Release);
        if is_exempt {
            return Ok(());
        }

        let has_key = request.key.is_some();
        if *self.has_keys.get_or_insert(has_key) != has_key {
            return Err(call.value.error("expected a tuple [key value] in every call, or in none"));
        }
        Ok(())
    }

    fn text(&mut self, node: &Node) -> Text {
        self.texts.get(&text_of(&node.edn))
    }

    /// Returns the name of a register or a lock.
    fn name(&mut self, key: Option<&Node>) -> Result<Text, Malformed> {
        let Some(key) = key else { return Ok(self.texts.get(REGISTER)) };
        match &key.edn {
            Edn::Text(name) if self.workload.has_text_keys => Ok(self.texts.get(name)),
            edn if is_single(key) && *edn != Edn::Nil => Ok(self.text(key)),
            _ => Err(key.error("expected a key: a number, a string or a keyword")),
        }
    }

    /// Returns the value of a key, or `None` if it has none.
    fn value(&mut self, node: &Node) -> Result<Option<Text>, Malformed> {
        match (self.workload.data, &node.edn) {
            (_, Edn::Nil) => Ok(None),
            (Data::Strings, Edn::Text(text)) => Ok((!text.is_empty()).then(|| self.texts.get(text))),
            (Data::Strings, _) => Err(node.error("expected a string")),
            (Data::Counters, Edn::Int(_)) => Ok(Some(self.text(node))),
            (Data::Counters, _) => Err(node.error(COUNTER)),
            _ if is_single(node) => Ok(Some(self.text(node))),
            _ => Err(node.error("expected a register value: a number, a string or a keyword")),
        }
    }

    fn found(&mut self, node: &Node) -> Result<Option<Found>, Malformed> {
        Ok(self.value(node)?.map(|value| Found { value, ..Found::default() }))
    }

    /// Returns what is appended to a string or a list. Spaces in a list's element are escaped, because they
    /// separate the elements in a history.
    fn element(&mut self, node: &Node) -> Result<Text, Malformed> {
        let text = match (self.workload.data, &node.edn) {
            (Data::Strings, Edn::Text(text)) => return Ok(self.texts.get(text)),
            (Data::Strings, _) => return Err(node.error("expected a string")),
            (_, other) => text_of(other),
        };

        let escaped = if text.contains(' ') { format!("{text:?}").replace(' ', "\\u0020") } else { text };
        Ok(self.texts.get(&escaped))
    }

    fn list(&mut self, node: &Node) -> Result<Vec<Text>, Malformed> {
        elements(node, "list")?.iter().map(|element| self.element(element)).collect()
    }

    /// Returns what a call adds to a counter.
    fn amount(&mut self, call: &Call, request: Request<'_>) -> Result<Text, Malformed> {
        let amount = match request.argument()?.edn {
            Edn::Int(amount) => i128::from(amount),
            Edn::Nil if call.function != Function::Add => 1,
            _ => return Err(request.asked.error(COUNTER)),
        };
        let sign = if call.function == Function::Decrement { -1 } else { 1 };
        Ok(self.texts.get(&(sign * amount).to_string()))
    }

    fn read(&mut self, key: Text, request: Request<'_>) -> Result<Action, Malformed> {
        self.value(request.asked)?;
        Ok(Action::Read { key, found: request.answer.map(|answer| self.found(answer)).transpose()? })
    }

    fn cas(&mut self, key: Text, request: Request<'_>) -> Result<Action, Malformed> {
        let Some([old, new]) = request.argument()?.seq() else {
            return Err(request.asked.error("expected a pair [old new] for :cas"));
        };
        let old = self.value(old)?;
        let new = self.value(new)?.ok_or_else(|| new.error("expected a new value for :cas, found nil"))?;
        Ok(Action::Cas { key, old, new, swapped: request.answer.map(|_| true) })
    }

    fn add(&mut self, request: Request<'_>) -> Result<Action, Malformed> {
        let (scope, value) = (scope(request.key)?, self.text(request.argument()?));
        Ok(Action::Write { key: self.texts.get(&format!("{SET}{scope}{value}")), value })
    }

    /// Converts a read of a whole set.
    fn set(&mut self, request: Request<'_>) -> Result<Action, Malformed> {
        if request.asked.edn != Edn::Nil {
            return Err(request.asked.error("a set read must be invoked with nil"));
        }

        let prefix = self.texts.get(&format!("{SET}{}", scope(request.key)?));
        let Some(answer) = request.answer else { return Ok(Action::Range { prefix, found: None }) };

        let mut found: Vec<(Text, Found)> = vec![];
        for element in elements(answer, "set")? {
            let value = self.text(element);
            found.push((self.texts.get(&format!("{prefix}{value}")), Found { value, ..Found::default() }));
        }

        // The checks take the keys of a range read to be sorted, but a set has no order.
        found.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(Action::Range { prefix, found: Some(found) })
    }

    fn txn(&mut self, request: Request<'_>) -> Result<Action, Malformed> {
        let scope = scope(request.key)?;
        let Request { asked, answer, .. } = request;

        let called =
            asked.seq().ok_or_else(|| asked.error("expected a vector of [:append k v], [:r k v], …"))?;
        let steps = match answer {
            None => called,
            Some(node) => match node.seq().filter(|steps| steps.len() == called.len()) {
                Some(steps) => steps,
                None => return Err(node.error("expected the invoked transaction with its read results")),
            },
        };

        // A completion repeats the steps with their results. Any other difference means that it
        // belongs to another call.
        let mut done = vec![];
        for (step, called) in steps.iter().zip(called) {
            let this = self.step(&scope, step, answer.is_some())?;
            let is_same = match (&this, self.step(&scope, called, false)?) {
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

    fn step(&mut self, scope: &str, step: &Node, is_done: bool) -> Result<Step, Malformed> {
        let wrong = || step.error("expected a step: [:append k v], [:w k v] or [:r k v]");
        let Some([f, key, value]) = step.seq() else { return Err(wrong()) };
        let key = self.texts.get(&format!("{scope}{}", text_of(&key.edn)));

        let has_lists = self.workload.data == Data::Lists;
        match f.word() {
            Some("append") if has_lists => Ok(Step::Append(key, self.element(value)?)),
            Some("w" | "write") => match self.value(value)? {
                Some(_) if has_lists => Err(step.error("[:w k v] cannot be mixed with :append")),
                Some(value) => Ok(Step::Write(key, value)),
                None => Err(value.error("expected a value to write, found nil")),
            },
            Some("r" | "read") if has_lists => Ok(Step::List(key, is_done.then_some(self.list(value)?))),
            Some("r" | "read") => Ok(Step::Read(key, is_done.then_some(self.found(value)?))),
            _ => Err(wrong()),
        }
    }
}

const COUNTER: &str = "expected a 64-bit integer for a counter";
const LOCK: &str = "a lock takes no value: owners, permits and tokens are not supported";

/// Returns the prefix that keeps apart the sets, or the transactions, of different keys.
fn scope(key: Option<&Node>) -> Result<String, Malformed> {
    let Some(key) = key else { return Ok(String::new()) };
    match text_of(&key.edn) {
        name if name.contains('/') => {
            Err(key.error("the key of a set or a transaction must not contain \"/\""))
        }
        name => Ok(name + "/"),
    }
}

fn elements<'a>(node: &'a Node, of: &str) -> Result<&'a [Node], Malformed> {
    match &node.edn {
        Edn::Seq(elements) => Ok(elements),
        Edn::Nil => Ok(&[]),
        _ => Err(node.error(format!("expected the elements of a {of}"))),
    }
}

fn is_single(node: &Node) -> bool {
    match &node.edn {
        Edn::Seq(_) | Edn::Map(_) => false,
        Edn::Tagged(_, inner) => is_single(inner),
        _ => true,
    }
}
