//! An index of the keys in a history.

use std::{collections::HashMap, ops::Range};

use quorate_types::{Level, Mechanism, Revision};

use super::{
    effect::{self, Change, Effect},
    history::{Action, DeliveryKind, Fault, Found, History, Operation, Text},
};

/// Position of a key in the sorted list of all keys. Keys with a common prefix are adjacent.
pub type Key = u32;

/// How long a fault's effects can outlast it, in nanoseconds. After this time, leases and staleness
/// bounds obtained during the fault have expired.
pub const GRACE: u64 = 5_000_000_000;

/// A history with its keys numbered in sorted order.
pub struct Index<'a> {
    pub history: &'a History,
    names: Vec<&'a str>,
    keys: HashMap<&'a str, Key>,
    /// For each key: whether the history writes it. Such a key is assumed to have no writers outside
    /// the history.
    pub owned: Vec<bool>,
    /// For each key: whether the history appends elements to it.
    pub lists: Vec<bool>,
    /// Whether the history acquires locks. Lock operations change keys that the history does not name.
    pub locks: bool,
    /// Whether any answer contains a revision.
    pub has_revisions: bool,
    /// The last revision that may predate the history, as [`past`] returns it.
    pub past: Revision,
}

/// Returns the last revision that may predate the history, or 0 if the store began empty. A revision that a recorded
/// write created is not part of the past. If answers contain no revisions, the store is assumed to have been empty.
pub fn past(history: &History) -> Revision {
    let answered = history.operations.iter().filter(|operation| operation.revision() > 0);
    let found = answered.map(|one| one.revision() - u64::from(effect::effect(one) == Effect::Applied));
    // The empty store is at revision 1.
    found.min().filter(|revision| *revision > 1 && !history.about.complete).unwrap_or(0)
}

impl<'a> Index<'a> {
    pub fn new(history: &'a History) -> Self {
        let mut keys: HashMap<&str, Key> = HashMap::new();
        let mut add = |key: &'a Text| {
            keys.insert(key, 0);
        };
        for operation in &history.operations {
            effect::keys(&operation.action, &mut add);
        }
        for delivery in &history.deliveries {
            if let DeliveryKind::Events(events) = &delivery.kind {
                for event in events {
                    add(&event.key);
                }
            }
        }

        // The keys are numbered in sorted order, so that those with one prefix form a range.
        let mut names: Vec<&str> = keys.keys().copied().collect();
        names.sort_unstable();
        keys.extend(names.iter().copied().zip(0..));

        let locks =
            history.operations.iter().any(|operation| matches!(operation.action, Action::Acquire { .. }));
        let mut index = Index {
            history,
            owned: vec![false; names.len()],
            lists: vec![false; names.len()],
            locks,
            has_revisions: history.operations.iter().any(|operation| operation.revision() > 0),
            past: past(history),
            names,
            keys,
        };
        index.mark_written();
        index
    }

    fn mark_written(&mut self) {
        for operation in &self.history.operations {
            effect::changes(&operation.action, |key, change| {
                let key = self.keys[&**key] as usize;
                self.owned[key] = true;
                self.lists[key] |= matches!(change, Change::Append(_));
            });
        }
    }

    /// Returns the position of a key.
    ///
    /// # Panics
    /// If the history does not name the key.
    pub fn key(&self, name: &str) -> Key {
        self.keys[name]
    }

    pub fn name(&self, key: Key) -> &'a str {
        self.names[key as usize]
    }

    pub fn len(&self) -> usize {
        self.names.len()
    }

    pub fn with_prefix(&self, prefix: &str) -> Range<Key> {
        let from = self.names.partition_point(|name| *name < prefix);
        let count = self.names[from..].partition_point(|name| name.starts_with(prefix));
        from as Key..(from + count) as Key
    }

    /// Returns each key with the prefix, together with what a range read found there. A key that the
    /// read returned twice appears once.
    pub fn in_range<'f>(
        &self,
        prefix: &str,
        found: &'f [(Text, Found)],
    ) -> impl Iterator<Item = (Key, Option<&'f Found>)> {
        let mut rest = found.iter().peekable();
        self.with_prefix(prefix).map(move |key| {
            let is_this = |(name, _): &&(Text, Found)| **name == *self.name(key);
            let found = rest.next_if(is_this).map(|(_, found)| found);
            while rest.next_if(is_this).is_some() {}
            (key, found)
        })
    }

    /// Returns whether the history contains every change to the key.
    pub fn is_known(&self, key: Key) -> bool {
        self.owned[key as usize] || (self.history.about.complete && !self.locks)
    }

    /// Returns whether the store may have contained data before the history began.
    pub fn has_past(&self) -> bool {
        self.past > 0
    }

    /// Returns whether a value with this modification revision may predate the history.
    pub fn is_older(&self, mod_revision: Revision) -> bool {
        (1..=self.past).contains(&mod_revision)
    }

    /// Returns a fault that broke an assumption during or shortly before the operation, preferably one on the member
    /// that answered.
    pub fn excusing_fault(&self, operation: &Operation) -> Option<&'a Fault> {
        let overlaps = |from: u64, to: Option<u64>| {
            from <= operation.ret && to.is_none_or(|to| operation.call <= to.saturating_add(GRACE))
        };
        let is_elsewhere =
            |fault: &&Fault| operation.seen.is_none_or(|seen| !fault.nodes.contains(&seen.node));

        let faults = self.history.faults.iter().filter(|fault| fault.breaks.is_some());
        faults.filter(|fault| overlaps(fault.from, fault.to)).min_by_key(is_elsewhere)
    }

    /// Returns whether the operation must take effect between its call and its answer.
    pub fn is_real_time(&self, operation: &Operation) -> bool {
        if !effect::is_read(operation) {
            // Lease and lock operations are exempt, because their answers contain only the current
            // revision of the answering member, which may lag behind.
            let is_txn = matches!(operation.action, Action::Txn { .. });
            return is_txn || effect::mutates(&operation.action);
        }

        // A lease read that relied on clocks is exempt while a fault breaks the bound on their drift.
        let by_clock = operation
            .seen
            .is_none_or(|seen| !matches!(seen.mechanism, Some(Mechanism::ReadIndex | Mechanism::LogEntry)));
        operation.level.is_none_or(|level| match level {
            Level::Lease | Level::LeaseOrIndex => !by_clock || self.excusing_fault(operation).is_none(),
            level => level.is_linearizable(),
        })
    }
}
