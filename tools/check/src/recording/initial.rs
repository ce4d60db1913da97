//! The values that keys had before a history began.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{Accumulator, INITIAL, Recording};
use crate::{
    effect::{self, Change, Effect, Observed},
    history::{Action, History, Nanos, Operation, Outcome, Step, Text},
};

/// Maximum number of keys that a message lists.
const LISTED_MAX: usize = 8;

impl Recording {
    /// Gives keys an initial value, as a write before the first operation. Each setting is `KEY=VALUE`, or a
    /// `VALUE` for all other keys.
    ///
    /// # Errors
    /// Fails if a key is unknown or has two values, or if the data model has no such value.
    pub fn set_initial(&mut self, settings: &[String]) -> Result<(), String> {
        if settings.is_empty() {
            return Ok(());
        }
        if !self.takes_initial() {
            return Err("only registers, counters and strings without revisions have initial values".into());
        }

        // The user may spell keys and values differently from the history, so they are looked up among
        // those that occur.
        let mut keys = BTreeSet::new();
        let mut read = BTreeSet::new();
        for operation in &self.history.operations {
            effect::keys(&operation.action, |key| keys.extend([&**key]));
            effect::observed(operation, |_, observed| read.extend([value_of(observed)]));
        }

        let mut values = HashMap::new();
        for setting in settings {
            let (key, value) = match setting.split_once('=') {
                Some((key, value)) => (Some(find(key, &keys).ok_or_else(|| unknown(key, &keys))?), value),
                None => (None, &**setting),
            };
            if values.insert(key, self.value(value, &read)?).is_some() {
                return Err(format!("{setting:?} is the second value for {}", key.unwrap_or("all keys")));
            }
        }

        let write = |key: &str| {
            let value = values.get(&Some(key)).or(values.get(&None))?.clone()?;
            Some(Action::Write { key: key.into(), value })
        };
        let writes = keys.iter().copied().filter_map(write).collect();
        prepend(&mut self.history, writes);
        Ok(())
    }

    /// Converts a value as the user typed it. `None` means that the key is missing.
    fn value(&self, typed: &str, read: &BTreeSet<&str>) -> Result<Option<Text>, String> {
        match self.accumulator {
            Some(Accumulator::Counter) if typed.parse::<i64>().is_err() => {
                Err(format!("a counter begins at an integer, not at {typed:?}"))
            }
            Some(_) => Ok(Some(typed.into())),
            None if matches!(typed, "nil" | "null") && !read.contains(typed) => Ok(None),
            None => Ok(Some(find(typed, read).unwrap_or(typed).into())),
        }
    }

    fn takes_initial(&self) -> bool {
        let is_plain = |step: &Step| matches!(step, Step::Read(..) | Step::Write(..));
        let takes = |operation: &Operation| match &operation.action {
            _ if operation.revision() > 0 => false,
            Action::Read { .. } | Action::Write { .. } | Action::Delete { .. } | Action::Cas { .. } => true,
            Action::Txn { steps, .. } => self.accumulator.is_some() || steps.iter().all(is_plain),
            _ => false,
        };
        self.history.deliveries.is_empty() && self.history.operations.iter().all(takes)
    }

    /// Returns the `--initial` flags that would explain the values that were read before any write of them.
    pub(super) fn likely_initial(&self) -> Option<String> {
        if !self.takes_initial() {
            return None;
        }

        // A key has only one initial value, so none explains two different results.
        let keys = beginnings(&self.history, self.accumulator);
        if keys.values().any(|key| key.candidates.len() > 1) {
            return None;
        }

        let likely: Vec<(&str, &str)> =
            keys.iter().filter_map(|(key, one)| Some((*key, one.likely()?))).collect();
        let (_, first) = likely.first()?;

        // One flag without a key is enough if all keys agree. A value with `=` would be parsed as `KEY=VALUE`.
        let is_shared = keys.values().all(|key| key.candidates.iter().all(|value| *value == Some(first)));
        if is_shared && !first.contains('=') {
            return Some(flag(first));
        }

        let flags = likely.iter().take(LISTED_MAX).map(|(key, value)| flag(&format!("{key}={value}")));
        let more = (likely.len() > LISTED_MAX).then(|| "…".to_owned());
        Some(flags.chain(more).collect::<Vec<_>>().join(" "))
    }
}

/// Finds a key or a value in the history's spelling. The user may leave out a colon or quotes.
fn find<'a>(typed: &str, known: &BTreeSet<&'a str>) -> Option<&'a str> {
    let spellings = [typed, &format!(":{typed}"), &format!("\"{typed}\""), typed.trim_matches('"')];
    spellings.into_iter().find_map(|spelling| known.get(spelling).copied())
}

fn unknown(key: &str, keys: &BTreeSet<&str>) -> String {
    let some: Vec<&str> = keys.iter().copied().take(LISTED_MAX).collect();
    format!("the history has no key {key:?}; its keys include {}", some.join(", "))
}

/// Formats a flag so that it can be pasted into a shell.
fn flag(setting: &str) -> String {
    let needs_no_quotes =
        !setting.is_empty() && setting.chars().all(|one| one.is_alphanumeric() || "=:/._-".contains(one));
    if needs_no_quotes {
        format!("--initial {setting}")
    } else {
        format!("--initial '{}'", setting.replace('\'', "'\\''"))
    }
}

pub(super) fn value_of(observed: Observed<'_>) -> &str {
    match observed {
        Observed::Found(found) => &found.value,
        Observed::Value(value) | Observed::Element(value) => value,
    }
}

/// Inserts writes by a new process, which end before the first operation begins.
fn prepend(history: &mut History, writes: Vec<Action>) {
    let operations = &mut history.operations;

    // Operations whose intervals touch count as concurrent, so the writes need an earlier instant of their own.
    if operations.first().is_some_and(|first| first.call == 0) {
        for operation in operations.iter_mut() {
            operation.call = operation.call.saturating_add(1);
            operation.ret = operation.ret.saturating_add(1);
        }
    }
    let call = operations.first().map_or(0, |first| first.call - 1);

    let processes = operations.iter().flat_map(|one| [one.process, one.session]).collect();
    let process = unused(processes).next().unwrap_or(0);
    let indices = unused(operations.iter().map(|operation| operation.index).collect());

    let write = |(index, action)| Operation {
        index,
        process,
        session: process,
        part: Some(INITIAL.into()),
        call,
        ret: call,
        action,
        outcome: Outcome::Ok,
        level: None,
        seen: None,
    };
    operations.splice(..0, indices.zip(writes).map(write));
}

/// Returns the numbers that are not in `used`, beginning with those above it.
fn unused(used: HashSet<u64>) -> impl Iterator<Item = u64> {
    let highest = used.iter().copied().max().unwrap_or(0);
    (highest..u64::MAX).chain(0..highest).filter(move |number| !used.contains(number))
}

/// What a history shows about the beginning of one key.
#[derive(Default)]
struct Beginning<'a> {
    /// The first call that tried to write each value. `None` stands for a deletion.
    written: HashMap<Option<&'a str>, Nanos>,
    /// The first call that tried to add to the value.
    appended: Option<Nanos>,
    /// The first acknowledgement of a change.
    changed: Option<Nanos>,
    /// The results that only an initial value can explain. `None` stands for a missing key.
    candidates: BTreeSet<Option<&'a str>>,
}

impl<'a> Beginning<'a> {
    fn change(&mut self, operation: &Operation, change: Change<'a>) {
        if effect::effect(operation) == Effect::None {
            return;
        }
        match change {
            Change::Set(value) => self.written.entry(Some(value)).or_insert(operation.call),
            Change::Delete => self.written.entry(None).or_insert(operation.call),
            Change::Append(_) => self.appended.get_or_insert(operation.call),
        };
        self.changed = self.changed.into_iter().chain(operation.is_ok().then_some(operation.ret)).min();
    }

    fn read(&mut self, operation: &Operation, value: Option<&'a str>) {
        let mut sources = self.written.get(&value).into_iter().chain(&self.appended);
        if sources.all(|call| *call > operation.ret) && self.changed.is_none_or(|at| at >= operation.call) {
            self.candidates.insert(value);
        }
    }

    fn likely(&self) -> Option<&'a str> {
        self.candidates.first().copied().flatten()
    }
}

fn beginnings<'a>(
    history: &'a History,
    accumulator: Option<Accumulator>,
) -> BTreeMap<&'a str, Beginning<'a>> {
    // Changes come first, because a write that was called after a read can still explain it.
    let mut keys: BTreeMap<&str, Beginning<'_>> = BTreeMap::new();
    for operation in &history.operations {
        effect::changes(&operation.action, |key, change| {
            keys.entry(key).or_default().change(operation, change)
        });
    }

    let is_missing = |value: &str| accumulator == Some(Accumulator::Counter) && value == "0";
    for operation in &history.operations {
        let mut read = |key: &'a str, value| keys.entry(key).or_default().read(operation, value);
        effect::observed(operation, |key, seen| {
            read(key, Some(value_of(seen)).filter(|value| !is_missing(value)))
        });

        // A read of a missing key observes no value, but it rules out an initial one.
        match &operation.action {
            Action::Read { key, found: Some(None) } => read(key, None),
            Action::Txn { steps, .. } => {
                for step in steps {
                    if let Step::Read(key, Some(None)) = step {
                        read(key, None);
                    }
                }
            }
            _ => {}
        }
    }
    keys
}
