//! Finds anomalies that are evident from one or two reads, without searching for cycles.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{
    TIER,
    lists::{Key, Lists, Read, State, Writer},
};
use crate::{
    Findings,
    history::{Step, Text},
    verdict::Violation,
};

pub(super) fn check(lists: &Lists, findings: &mut Findings) {
    let mut found = Direct { lists, findings };

    for (txn, key) in &lists.internal {
        let why =
            format!("{} read a value from {key} that contradicts its own earlier steps", found.name(*txn));
        found.violated("internal", why, &[*txn]);
    }
    for (txn, key) in &lists.non_repeatable {
        let why = format!(
            "{} read {key} twice, and found different elements of other transactions",
            found.name(*txn)
        );
        found.violated("non-repeatable-read", why, &[*txn]);
    }

    // If an element was appended twice, a read does not identify its writer.
    for key in lists.keys.iter().filter(|key| !key.repeated) {
        found.check_elements(key);
        found.check_own_future(key);
        found.check_intermediate_reads(key);
        found.check_torn_writes(key);
        found.check_orders(key);
        found.check_lost_updates(key);
    }
}

struct Direct<'a, 'b> {
    lists: &'b Lists<'a>,
    findings: &'b mut Findings,
}

impl Direct<'_, '_> {
    fn name(&self, txn: usize) -> String {
        format!("operation {}", self.lists.txns[txn].operation.index)
    }

    fn violated(&mut self, anomaly: &'static str, why: String, txns: &[usize]) {
        let operations = txns.iter().map(|txn| self.lists.txns[*txn].operation.index).collect();
        self.findings.violated(Violation { tier: TIER, anomaly, level: None, why, operations });
    }

    /// Reports elements that occur twice, were never appended, or belong to an aborted transaction. A
    /// read that is a prefix of the longest read is skipped, because it has no additional elements.
    fn check_elements(&mut self, key: &Key) {
        let others = key.reads.iter().filter(|read| !key.agrees(read));
        for read in key.longest.iter().map(|at| &key.reads[*at]).chain(others) {
            let reader = self.name(read.txn);
            let mut seen: HashSet<&str> = HashSet::new();

            // If the store had older data, the list may begin with elements that have no recorded
            // writer. Origins are therefore checked starting at the first element with a recorded writer.
            let mut may_predate = self.lists.has_past;
            for element in read.elements {
                if !seen.insert(element) {
                    let why = format!("{reader} found {element} twice in {}", key.name);
                    self.violated("duplicate-elements", why, &[read.txn]);
                    break;
                }

                may_predate &= !key.writers.contains_key(&**element);
                if !may_predate {
                    self.check_origin(key, read, element);
                }
            }
        }
    }

    fn check_origin(&mut self, key: &Key, read: &Read, element: &Text) {
        let reader = self.name(read.txn);
        match key.writers.get(&**element) {
            None => {
                let why =
                    format!("{reader} found {element} in {}, but that element was never appended", key.name);
                self.violated("phantom", why, &[read.txn]);
            }
            Some(writer) if self.lists.txns[writer.txn].state == State::Aborted => {
                let aborted = self.name(writer.txn);
                let why =
                    format!("{reader} found {element} in {}, but its writer, {aborted}, aborted", key.name);
                self.violated("G1a", why, &[writer.txn, read.txn]);
            }
            Some(_) => {}
        }
    }

    /// Returns whether the reading transaction also appends to the list.
    fn also_appends(&self, key: &Key, read: &Read) -> bool {
        let appends = |step: &Step| matches!(step, Step::Append(name, _) if **name == *key.name);
        self.lists.txns[read.txn].steps.iter().any(appends)
    }

    /// Reports reads that contain an element which their own transaction appends only later.
    fn check_own_future(&mut self, key: &Key) {
        for read in &key.reads {
            if !self.also_appends(key, read) {
                continue;
            }

            let is_own =
                |element: &&Text| key.writers.get(&***element).is_some_and(|writer| writer.txn == read.txn);
            if let Some(element) = read.external().iter().find(is_own) {
                let why =
                    format!("{} found {element} in {} before appending it", self.name(read.txn), key.name);
                self.violated("internal", why, &[read.txn]);
            }
        }
    }

    /// Reports reads that saw only some of another transaction's appends.
    fn check_intermediate_reads(&mut self, key: &Key) {
        for read in &key.reads {
            let Some(last) = read.external().last() else { continue };
            let Some(writer) = key.writers.get(&**last).filter(|writer| !writer.last) else { continue };

            if writer.txn != read.txn {
                let reader = self.name(read.txn);
                let writer_name = self.name(writer.txn);
                let why = format!(
                    "{reader} found {last} at the end of {}, but {writer_name} went on to append more",
                    key.name
                );
                self.violated("G1b", why, &[writer.txn, read.txn]);
            }
        }
    }

    /// Reports transactions whose appends to a list appear only in part, or out of order. The list may end amid the
    /// appends of a transaction: that is an intermediate read, or the transaction's own.
    fn check_torn_writes(&mut self, key: &Key) {
        let Some(longest) = key.longest.map(|at| &key.reads[at]) else { return };

        // An element that occurs twice is reported as a duplicate.
        let mut seen = HashSet::new();
        let elements = longest.elements.iter().filter(|element| seen.insert(*element));
        let writers: Vec<&Writer> = elements.filter_map(|element| key.writers.get(&**element)).collect();

        let mut by_txn: BTreeMap<usize, Vec<&Writer>> = BTreeMap::new();
        for writer in &writers {
            by_txn.entry(writer.txn).or_default().push(writer);
        }

        for (txn, appends) in by_txn {
            let is_in_order = appends.iter().enumerate().all(|(nth, append)| append.nth == nth);
            let is_at_end = writers.last().is_some_and(|writer| writer.txn == txn);
            let is_whole = appends.iter().any(|append| append.last) || is_at_end;

            if !is_in_order || !is_whole {
                let (reader, writer) = (self.name(longest.txn), self.name(txn));
                let fault = if is_in_order { "only in part" } else { "in part or out of order" };
                let why = format!("{reader} found the appends of {writer} to {} {fault}", key.name);
                self.violated("torn-write", why, &[txn, longest.txn]);
            }
        }
    }

    fn check_orders(&mut self, key: &Key) {
        let Some(longest) = key.longest.map(|at| &key.reads[at]) else { return };
        for read in key.reads.iter().filter(|read| !key.agrees(read)) {
            let (one, other) = (self.name(read.txn), self.name(longest.txn));
            let why = format!("{one} and {other} found the elements of {} in different orders", key.name);
            self.violated("incompatible-order", why, &[read.txn, longest.txn]);
        }
    }

    /// Reports transactions that read the same state of a list and then both appended to it. One of
    /// them missed the other's update.
    fn check_lost_updates(&mut self, key: &Key) {
        // All these reads are prefixes of the longest one, so the length identifies the state that they saw.
        let mut first: HashMap<usize, usize> = HashMap::new();
        for read in key.reads.iter().filter(|read| read.own == 0 && key.agrees(read)) {
            if !self.also_appends(key, read) {
                continue;
            }

            let other = *first.entry(read.elements.len()).or_insert(read.txn);
            if other != read.txn {
                let (one, two) = (self.name(other), self.name(read.txn));
                let state =
                    read.elements.last().map_or("empty".to_owned(), |last| format!("with {last} at its end"));
                let why = format!("{one} and {two} both found {} {state}, and both appended to it", key.name);
                self.violated("lost-update", why, &[other, read.txn]);
            }
        }
    }
}
