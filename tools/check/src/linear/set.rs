//! Checks keys that are written once and then only read, such as the elements of a set.
//!
//! Such keys need no search: a key appears once and never disappears. A read takes effect after the
//! writes of the keys that it found, and before the writes of the keys that it missed. A valid order exists
//! if and only if each read can take effect this way between its call and its return, and the results are
//! nested: for any two reads, one result is a subset of the other. The check takes `O(n log n)` time, even if
//! each read returns many keys.
//!
//! Under a weaker standard, the reads of a set may be stale. Only the final reads then prove a loss.

use std::collections::{BTreeMap, HashMap};

use super::TIER;
use crate::{
    Standard,
    coverage::Guarantee,
    effect::{self, Effect},
    history::{Action, FINAL_READS, Found, Nanos, Operation, Outcome, Text},
    index::{Index, Key},
    verdict::{Findings, Violation},
};

const NO_FINAL_READ: &str =
    "the last reads of a set lack an element, and only a final read can tell a loss from a stale read";

/// A key that is written once, or always with the same value.
#[derive(Clone, Copy)]
struct Element<'a> {
    /// The write that was called first.
    writer: &'a Operation,
    value: &'a str,
    /// Earliest time at which the key is known to exist, or `Nanos::MAX` if nothing proves that it
    /// was written.
    since: Nanos,
    /// The operation that proves that the key existed at `since`: the write itself, or a read.
    proof: &'a Operation,
    /// Latest call time among the reads that found the key.
    last_seen: Nanos,
    /// Whether any final read found the key. `None` if none looked for it.
    is_at_end: Option<bool>,
}

/// The keys of a history that are written once.
pub struct Elements<'a, 'b> {
    index: &'b Index<'a>,
    by_key: HashMap<Key, Element<'a>>,
}

impl<'a> Element<'a> {
    /// Describes what happened at `since`.
    fn event(&self) -> &'static str {
        match self.proof.action {
            Action::Write { .. } => "its write was acknowledged",
            _ => "another read had returned it",
        }
    }

    /// Adds another write of the key. Returns `None` if it writes a different value.
    fn and(self, other: Element<'a>) -> Option<Element<'a>> {
        let writer = if other.writer.call < self.writer.call { other.writer } else { self.writer };
        let first = if other.since < self.since { other } else { self };
        (self.value == other.value).then_some(Element { writer, ..first })
    }
}

impl<'a, 'b> Elements<'a, 'b> {
    pub fn new(index: &'b Index<'a>) -> Self {
        // `None` marks a key that is used in some other way. No later write can make it an element again.
        let mut by_key: HashMap<Key, Option<Element<'a>>> = HashMap::new();
        let operations = index.history.operations.iter();
        for operation in operations.filter(|operation| !matches!(operation.outcome, Outcome::Fail(_))) {
            match &operation.action {
                Action::Write { key, value } => {
                    let since = if operation.is_ok() { operation.ret } else { Nanos::MAX };
                    let this = Element {
                        writer: operation,
                        value,
                        since,
                        proof: operation,
                        last_seen: 0,
                        is_at_end: None,
                    };
                    let add =
                        |known: &mut Option<Element<'a>>| *known = known.and_then(|known| known.and(this));
                    by_key.entry(index.key(key)).and_modify(add).or_insert(Some(this));
                }
                Action::Read { .. } | Action::Range { .. } => {}
                other => effect::keys(other, |key| {
                    by_key.insert(index.key(key), None);
                }),
            }
        }

        let by_key = by_key.into_iter().filter_map(|(key, element)| Some((key, element?))).collect();
        let mut elements = Elements { index, by_key };
        elements.collect_reads();
        elements.collect_final_reads();
        elements
    }

    pub fn has(&self, key: Key) -> bool {
        self.by_key.contains_key(&key)
    }

    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    fn reads(&self) -> impl Iterator<Item = &'a Operation> + use<'a, 'b> {
        let index = self.index;
        let reads = index.history.operations.iter();
        reads.filter(move |operation| effect::is_read(operation) && index.is_real_time(operation))
    }

    /// Records when reads found each key. Leaves out a key if a read returned a value that no operation
    /// wrote. If the store may contain older data, a key that was read before its first write is left
    /// out, too.
    fn collect_reads(&mut self) {
        for read in self.reads() {
            visit_found(&read.action, |key, found| {
                let key = self.index.key(key);
                let Some(element) = self.by_key.get_mut(&key) else { return };

                let is_early = read.ret < element.writer.call && self.index.has_past();
                if *element.value != *found.value || is_early {
                    self.by_key.remove(&key);
                    return;
                }

                // A read proves that the key exists even if its write is not acknowledged yet, or never will be.
                element.last_seen = element.last_seen.max(read.call);
                if read.ret < element.since {
                    element.since = read.ret;
                    element.proof = read;
                }
            });
        }
    }

    /// Records which keys the final reads looked for, and which of those they found.
    fn collect_final_reads(&mut self) {
        let index = self.index;
        for read in self.reads().filter(|read| is_final(read)) {
            let answers = match &read.action {
                Action::Read { key, found: Some(found) } => vec![(index.key(key), found.as_ref())],
                Action::Range { prefix, found: Some(found) } => index.in_range(prefix, found).collect(),
                _ => continue,
            };

            for (key, found) in answers {
                if let Some(element) = self.by_key.get_mut(&key) {
                    element.is_at_end = element.is_at_end.max(Some(found.is_some()));
                }
            }
        }
    }

    /// Reports reads that returned a key before it was written, or missed an existing key, and reads
    /// that contradict each other.
    pub fn check(&self, findings: &mut Findings) {
        let mut ranges: BTreeMap<&str, Vec<Range<'a>>> = BTreeMap::new();
        for read in self.reads() {
            let mut keys = vec![];
            visit_found(&read.action, |key, _| {
                let Some((position, element)) = self.get(key) else { return };
                keys.push(position);
                if read.ret < element.writer.call {
                    findings.violated(future_read(key, element, read));
                }
            });

            // What a range read missed follows only from all keys with its prefix, so range reads are
            // checked together below.
            match &read.action {
                Action::Read { key, found: Some(None) } => {
                    if let Some((key, element)) = self.get(key).filter(|(_, one)| one.since < read.call) {
                        self.report_missing(key, element, read, findings);
                    }
                }
                Action::Range { prefix, .. } => {
                    keys.dedup();
                    ranges.entry(prefix).or_default().push(Range { read, keys });
                }
                _ => {}
            }
        }

        for (prefix, mut ranges) in ranges {
            self.check_presence(prefix, &ranges, findings);
            self.check_order(&mut ranges, findings);
        }

        if findings.isolation.has_lax_set() {
            let is_sought = |element: &&Element<'_>| element.writer.is_ok() && element.is_at_end.is_some();
            let sought = self.by_key.values().filter(is_sought).count();
            findings.coverage.add(Guarantee::Retention, sought as u64);

            // Only `part` tells a final read from a stale one.
            let is_unsought = |element: &&Element<'_>| element.writer.is_ok() && element.is_at_end.is_none();
            let unsought = self.by_key.values().filter(is_unsought).count();
            findings.coverage.lacks(&[Guarantee::Retention], unsought, "element with only reads", "part");
        }
    }

    fn get(&self, key: &str) -> Option<(Key, &Element<'a>)> {
        let key = self.index.key(key);
        Some((key, self.by_key.get(&key)?))
    }

    /// Reports keys that range reads missed although they existed.
    fn check_presence(&self, prefix: &str, ranges: &[Range<'a>], findings: &mut Findings) {
        let keys = || self.index.with_prefix(prefix).filter_map(|key| Some((key, self.by_key.get(&key)?)));
        let mut since: Vec<Nanos> = keys().map(|(_, element)| element.since).collect();
        since.sort_unstable();

        for Range { read, keys: found } in ranges {
            // The read took effect after its call, and after the call of each write that it found.
            let latest = found.iter().max_by_key(|key| self.by_key[key].writer.call);
            let latest = latest.filter(|key| self.by_key[key].writer.call > read.call);
            let from = latest.map_or(read.call, |key| self.by_key[key].writer.call);

            // Comparing counts shows whether a key is missing. That spares a correct read the pass over all keys.
            let present = found.iter().filter(|key| self.by_key[key].since < from).count();
            if since.partition_point(|since| *since < from) <= present {
                continue;
            }

            for (key, element) in keys().filter(|(key, _)| found.binary_search(key).is_err()) {
                match latest {
                    _ if element.since < read.call => self.report_missing(key, element, read, findings),
                    Some(later) if element.since < from => {
                        report(self.missing_predecessor(key, *later, read), read, findings);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Reports a read that did not find a key that existed before its call.
    fn report_missing(&self, key: Key, element: &Element<'_>, read: &Operation, findings: &mut Findings) {
        let name = self.index.name(key);
        if findings.servers.has_reported(read, name) {
            return;
        }

        let may_be_stale = findings.isolation.is_on_lax_set(read);
        let (anomaly, later) = if element.last_seen > read.call {
            ("stale-read", "a later read found it again")
        } else if findings.servers.is_lagging(element.writer) {
            ("stale-read", "a server was still behind at the end")
        } else if !may_be_stale || (is_final(read) && element.is_at_end == Some(false)) {
            ("lost-write", "no later read found it")
        } else if element.is_at_end.is_some() {
            ("stale-read", "the final reads show whether it is lost")
        } else {
            return findings.tier(TIER).undecided_once(NO_FINAL_READ);
        };

        let ms = (read.call - element.since) as f64 / 1e6;
        let why = format!("{name:?} was not found {ms:.3} ms after {}; {later}", element.event());
        report(violation(anomaly, why, read, &[element.writer, element.proof]), read, findings);
    }

    /// Describes a read that found the key `later` but missed `key`, which existed before `later` was
    /// written.
    fn missing_predecessor(&self, key: Key, later: Key, read: &Operation) -> Violation {
        let (element, writer) = (&self.by_key[&key], self.by_key[&later].writer);
        let ms = (writer.call - element.since) as f64 / 1e6;
        let (name, later, event) = (self.index.name(key), self.index.name(later), element.event());
        let why = format!(
            "{later:?} was found but {name:?} was not, although {event} {ms:.3} ms before the write of \
             {later:?} began"
        );
        violation("causal-reverse", why, read, &[element.writer, element.proof, writer])
    }

    /// Reports pairs of range reads in which each read found a key that the other missed.
    fn check_order(&self, ranges: &mut [Range<'a>], findings: &mut Findings) {
        // The results are nested if each is a subset of the next larger one, so only neighbours need comparing.
        ranges.sort_by_key(|range| range.keys.len());
        for pair in ranges.windows(2) {
            let (one, other) = (&pair[0], &pair[1]);
            let (Some(first), Some(second)) = (one.only(other), other.only(one)) else { continue };

            let [first_name, second_name] = [first, second].map(|key| self.index.name(key));
            let why = format!(
                "operation {} found {first_name:?} but not {second_name:?}, and operation {} the reverse",
                one.read.index, other.read.index
            );
            let writers = [first, second].map(|key| self.by_key[&key].writer);
            let fork = violation("long-fork", why, one.read, &[other.read, writers[0], writers[1]]);
            report(fork, one.read, findings);
        }
    }

    /// Returns a note for the report if some keys were written too late for any read to check them.
    pub fn note(&self) -> Option<String> {
        let never_read = self.never_read();
        (never_read > 0).then(|| {
            format!("{never_read} keys were written after the last read, so their presence was not checked")
        })
    }

    /// Returns the number of keys whose write was acknowledged after the last read began. Their presence was
    /// not tested.
    fn never_read(&self) -> usize {
        let last = self.reads().map(|read| read.call).max().unwrap_or(0);
        let acknowledged = |element: &&Element<'_>| effect::effect(element.writer) == Effect::Applied;
        self.by_key.values().filter(acknowledged).filter(|element| element.writer.ret >= last).count()
    }
}

/// A range read and the write-once keys that it found.
struct Range<'a> {
    read: &'a Operation,
    /// The keys in ascending order.
    keys: Vec<Key>,
}

impl Range<'_> {
    /// Returns a key that this read found and `other` did not.
    fn only(&self, other: &Range<'_>) -> Option<Key> {
        let mut rest = other.keys.iter().peekable();
        self.keys.iter().copied().find(|key| {
            while rest.next_if(|other| *other < key).is_some() {}
            rest.peek() != Some(&key)
        })
    }
}

fn is_final(read: &Operation) -> bool {
    read.part.as_deref() == Some(FINAL_READS)
}

/// Reports an anomaly of a read as a violation, unless the read is of a set and the standard allows it.
fn report(violation: Violation, read: &Operation, findings: &mut Findings) {
    let is_allowed = match violation.anomaly {
        "stale-read" | "causal-reverse" => true,
        anomaly => Standard::forbidding(anomaly) > findings.isolation.standard(),
    };

    if is_allowed && findings.isolation.is_on_lax_set(read) {
        findings.isolation.allow(violation);
    } else {
        findings.violated(violation);
    }
}

/// Calls `visit` for each key that a read returned.
fn visit_found<'a>(action: &'a Action, mut visit: impl FnMut(&'a Text, &'a Found)) {
    match action {
        Action::Read { key, found: Some(Some(found)) } => visit(key, found),
        Action::Range { found: Some(found), .. } => found.iter().for_each(|(key, found)| visit(key, found)),
        _ => {}
    }
}

fn future_read(key: &Text, element: &Element<'_>, read: &Operation) -> Violation {
    let ms = (element.writer.call - read.ret) as f64 / 1e6;
    violation(
        "future-read",
        format!("{key:?} was read {ms:.3} ms before its write began"),
        read,
        &[element.writer],
    )
}

/// Creates a violation for a read, with the other operations that prove it.
fn violation(anomaly: &'static str, why: String, read: &Operation, others: &[&Operation]) -> Violation {
    let mut operations: Vec<u64> = [read].iter().chain(others).map(|operation| operation.index).collect();
    operations.dedup();
    let level = read.level.map(|level| level.name());
    Violation { tier: TIER, anomaly, level, why, operations }
}
