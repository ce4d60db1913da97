//! Finds committed elements that are gone at the end of the history.
//!
//! A read that lacks a committed element proves no loss, because all standards but the strictest allow a stale read.
//! The read must also be known to show the end of its list. There are two ways to know that, which [`Evidence`] lists.
//! A loss on a single server is left to [`crate::servers`].

use std::collections::{BTreeMap, HashSet};

use super::{
    TIER,
    lists::{Key, Lists, Read, Writer},
};
use crate::{
    Findings,
    history::{Operation, Text},
    verdict::Violation,
};

/// Reports each lost element, and records it in [`Key::lost`].
pub(super) fn check(lists: &mut Lists, findings: &mut Findings) {
    let mut losses = Vec::new();
    for (at, key) in lists.keys.iter().enumerate().filter(|(_, key)| !key.repeated) {
        let Some(end) = End::of(lists, key) else { continue };
        let is_lost =
            |(_, writer): &(&str, Writer)| !findings.servers.is_lagging(lists.txns[writer.txn].operation);
        for (element, writer) in end.missing(lists, key).into_iter().filter(is_lost) {
            losses.push((at, element, end.violation(lists, key.name, element, writer)));
        }
    }

    // Only some violations are shown, so each one states the size of the loss.
    let total = losses.len();
    for (at, element, mut violation) in losses {
        if total > 1 {
            violation.why += &format!("; {total} committed elements are lost in all");
        }
        findings.violated(violation);
        lists.keys[at].lost.insert(element);
    }

    // Strict serializability forbids stale reads too, so under it no loss can pass for one.
    if findings.isolation.is_relaxed() {
        report_blind_spots(lists, findings);
    }
}

/// Why a read is more than a stale one.
#[derive(Clone, Copy)]
enum Evidence<'a> {
    /// It is a final read, which the recorder makes once the store has settled. Another final read may refute it.
    FinalRead,
    /// It contains an element of this transaction, so it lacks nothing that was committed before that began.
    LaterAppend(&'a Operation),
}

/// What a list holds at the end of the history.
struct End<'a> {
    elements: HashSet<&'a str>,
    /// The read that must contain every element that was committed in time.
    reader: &'a Operation,
    evidence: Evidence<'a>,
}

impl<'a> End<'a> {
    /// Returns `None` if the reads of the list can prove no loss.
    fn of(lists: &Lists<'a>, key: &Key<'a>) -> Option<End<'a>> {
        let operation = |read: &Read| lists.txns[read.txn].operation;
        let is_final = |read: &Read| lists.txns[read.txn].is_final();

        // Besides the last read, those that overlap it may show the end. So may an earlier one, if the last read is an
        // ordinary one and merely a stale part of it.
        let last = key.reads.iter().max_by_key(|read| (is_final(read), operation(read).call))?;
        let is_at_end = |read: &&Read| {
            let is_fresher = !is_final(last) && read.elements.starts_with(last.elements);
            is_final(read) || is_fresher || operation(read).ret >= operation(last).call
        };
        let at_end: Vec<&Read> = key.reads.iter().filter(is_at_end).collect();
        let elements = elements_of(&at_end);
        if is_final(last) {
            return Some(End { elements, reader: operation(last), evidence: Evidence::FinalRead });
        }

        // Without a final read, the list is known only up to the latest append that these reads contain.
        let appends = elements.iter().filter_map(|element| Some((*element, key.writers.get(element)?.txn)));
        let (latest, txn) =
            appends.max_by_key(|(element, txn)| (lists.txns[*txn].operation.call, *element))?;
        let read = at_end.iter().rfind(|read| read.elements.iter().any(|element| **element == *latest))?;
        Some(End {
            elements,
            reader: operation(read),
            evidence: Evidence::LaterAppend(lists.txns[txn].operation),
        })
    }

    /// Returns the elements that the list must hold but does not, in the order of their transactions.
    fn missing(&self, lists: &Lists, key: &Key<'a>) -> Vec<(&'a str, Writer)> {
        let horizon = match self.evidence {
            Evidence::LaterAppend(append) => append.call,
            Evidence::FinalRead => self.reader.call,
        };
        let was_committed =
            |writer: &Writer| lists.txns[writer.txn].proof.is_some_and(|proof| proof.ret < horizon);

        let appended = key.writers.iter().map(|(element, writer)| (*element, *writer));
        let mut missing: Vec<_> = appended
            .filter(|(element, writer)| was_committed(writer) && !self.elements.contains(element))
            .collect();
        missing.sort_unstable_by_key(|(_, writer)| (writer.txn, writer.nth));
        missing
    }

    fn violation(&self, lists: &Lists, list: &str, element: &str, writer: Writer) -> Violation {
        let txn = &lists.txns[writer.txn];
        let (writer, reader) = (txn.operation.index, self.reader.index);

        let mut operations = vec![writer];
        let mut why = format!("operation {writer} appended {element} to {list} and committed");
        if let Some(observer) = txn.proof.map(|proof| proof.index).filter(|proof| *proof != writer) {
            operations.push(observer);
            why += &format!(", as operation {observer} observed");
        }

        match self.evidence {
            Evidence::FinalRead => {
                why += &format!(", but the final read, operation {reader}, lacks that element")
            }
            Evidence::LaterAppend(later) => {
                operations.push(later.index);
                why += &format!(
                    ", but that element is gone at the end: operation {reader} lacks it, although it found what operation \
                     {} appended later",
                    later.index
                );
            }
        }

        operations.push(reader);
        operations.dedup();
        Violation { tier: TIER, anomaly: "lost-write", level: None, why, operations }
    }
}

fn elements_of<'a>(reads: &[&Read<'a>]) -> HashSet<&'a str> {
    reads.iter().flat_map(|read| read.elements).map(|element| &**element).collect()
}

/// Returns what each session's last final read of the list has found.
fn final_states<'a>(lists: &Lists, key: &Key<'a>) -> HashSet<&'a [Text]> {
    let finals = key.reads.iter().filter(|read| lists.txns[read.txn].is_final());
    let by_session: BTreeMap<_, _> =
        finals.map(|read| (lists.txns[read.txn].operation.session, read.elements)).collect();
    by_session.into_values().collect()
}

/// Names the lists in which a loss would look like a stale read.
fn report_blind_spots(lists: &Lists, findings: &mut Findings) {
    let has_commit = |key: &&Key| key.writers.values().any(|writer| lists.txns[writer.txn].proof.is_some());
    let (mut unread, mut differing) = (0, 0);
    for key in lists.keys.iter().filter(|key| key.lost.is_empty()).filter(has_commit) {
        let ends = final_states(lists, key);
        unread += usize::from(ends.is_empty());
        differing += usize::from(ends.len() > 1);
    }

    let standard = findings.isolation.standard();
    if unread > 0 {
        findings.coverage.omit(format!(
            "retention: a loss of the latest elements of {unread} list(s): they have no final read (see `part` and \
             `:final?`), and {standard} allows stale reads"
        ));
    }
    if differing > 0 && findings.servers().is_empty() {
        findings.coverage.omit(format!(
            "retention: a loss on a single server: the final reads of {differing} list(s) differ and name no `node`, \
             but {standard} allows stale reads"
        ));
    }
}
