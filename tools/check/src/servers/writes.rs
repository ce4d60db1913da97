//! The committed writes of a history, and whether a read lacks one.

use std::collections::{HashMap, HashSet};

use crate::{
    effect::{self, Change, Effect, Observed},
    history::{Action, History, Nanos, Operation, Text},
};

/// A value of a register, or an element of a list.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    pub key: &'a Text,
    pub value: &'a str,
    pub operation: &'a Operation,
    /// When it was known to be committed, by its own answer or by a read.
    pub since: Nanos,
    is_element: bool,
}

/// The committed writes, by key and value. A key is left out if its reads cannot show what they lack: if it is deleted,
/// gets a value twice, or is both a register and a list.
pub struct Writes<'a>(HashMap<&'a str, HashMap<&'a str, Write<'a>>>);

impl<'a> Writes<'a> {
    pub fn new(history: &'a History) -> Writes<'a> {
        let mut writes = Writes::possible(history);

        // An operation of unknown outcome has committed once a read has seen any of its writes.
        let mut seen: HashMap<u64, Nanos> = HashMap::new();
        for read in &history.operations {
            for write in writes.found_by(read) {
                let first = seen.entry(write.operation.index).or_insert(read.ret);
                *first = read.ret.min(*first);
            }
        }

        for of_key in writes.0.values_mut() {
            of_key.retain(|_, write| {
                write.since = seen.get(&write.operation.index).map_or(write.since, |at| write.since.min(*at));
                write.since < Nanos::MAX
            });
        }
        writes
    }

    /// Collects the writes that may have been applied.
    fn possible(history: &'a History) -> Writes<'a> {
        let mut by_key: HashMap<&str, HashMap<&str, Write<'a>>> = HashMap::new();
        let mut unfit = HashSet::new();

        for operation in history.operations.iter().filter(|one| effect::effect(one) != Effect::None) {
            let is_applied = effect::effect(operation) == Effect::Applied;
            let since = if is_applied { operation.ret } else { Nanos::MAX };
            let may_expire = matches!(operation.action, Action::Attach { .. });

            effect::changes(&operation.action, |key, change| {
                let (Change::Set(value) | Change::Append(value)) = change else {
                    unfit.insert(&**key);
                    return;
                };
                let is_element = matches!(change, Change::Append(_));
                let of_key = by_key.entry(key).or_default();

                let is_mixed = of_key.values().next().is_some_and(|other| other.is_element != is_element);
                let is_repeated =
                    of_key.insert(value, Write { key, value, operation, since, is_element }).is_some();
                if is_mixed || is_repeated || may_expire {
                    unfit.insert(&**key);
                }
            });
        }

        by_key.retain(|key, _| !unfit.contains(key));
        Writes(by_key)
    }

    pub fn len(&self) -> usize {
        self.0.values().map(HashMap::len).sum()
    }

    /// Returns the writes whose values a read has returned.
    pub fn found_by(&self, read: &Operation) -> Vec<Write<'a>> {
        let mut found = Vec::new();
        effect::observed(read, |key, observed| {
            let Some(of_key) = self.0.get(&**key) else { return };
            let value: &str = match observed {
                Observed::Found(found) => &found.value,
                Observed::Value(value) | Observed::Element(value) => value,
            };

            // A plain read returns a list as one value.
            match of_key.get(value) {
                Some(write) => found.push(*write),
                None => found.extend(effect::elements(value).filter_map(|element| of_key.get(element))),
            }
        });
        found
    }

    /// Returns the writes to a key that were committed before the read began, and that it lacks. A register lacks a write
    /// if it is missing, or holds a value that is certainly older.
    pub fn lacked_by(&self, read: &Operation, key: &str) -> Vec<Write<'a>> {
        let found = self.found_by(read).into_iter().filter(|write| **write.key == *key);
        let found: HashMap<&str, Nanos> = found.map(|write| (write.value, write.since)).collect();
        let is_lacking = |write: &&Write<'a>| {
            let may_be_replaced =
                !write.is_element && found.values().any(|since| *since >= write.operation.call);
            write.since < read.call && !found.contains_key(write.value) && !may_be_replaced
        };

        self.0.get(key).into_iter().flat_map(HashMap::values).filter(is_lacking).copied().collect()
    }
}
