//! Checks whether revision order respects real time.
//!
//! An operation must precede every operation that was called after it returned. To check this in
//! one pass, it suffices to track the latest call time so far.

use super::{
    TIER,
    revision_order::{Entry, Kind, RevisionOrder},
};
use crate::{
    history::{Nanos, Operation},
    index::Index,
    verdict::{Findings, Violation},
};

/// The latest call so far, and its operation.
#[derive(Clone, Copy, Default)]
struct Latest {
    call: Nanos,
    entry: Option<Entry>,
}

impl Latest {
    fn add(&mut self, operation: &Operation, entry: Entry) {
        if self.entry.is_none() || operation.call > self.call {
            *self = Latest { call: operation.call, entry: Some(entry) };
        }
    }
}

/// Reports pairs of operations in which A returned before B was called, yet B comes first in revision
/// order. Reads at levels without a real-time guarantee are compared only with writes: they must not
/// observe a write that had not yet been called.
pub fn check(index: &Index<'_>, order: &RevisionOrder<'_>, findings: &mut Findings) {
    let mut all = Latest::default();
    let mut writes = Latest::default();
    let mut blamed = None;

    for group in order.entries.chunk_by(|left, right| left.revision == right.revision) {
        // Reads of one revision may take effect in any order, so they count only for later revisions.
        let mut next = all;
        for entry in group {
            let operation = &index.history.operations[entry.at as usize];
            let is_real_time = index.is_real_time(operation);
            let before = if is_real_time { all } else { writes };

            // One stale read contradicts every operation that it missed, but is reported only once.
            if operation.is_ok() && before.entry.is_some() && before.call > operation.ret {
                if before.entry != blamed {
                    findings.violated(violation(index, before, *entry));
                }
                blamed = before.entry;
            }

            // The write of a revision precedes its reads, so it counts at once.
            if entry.kind == Kind::Created {
                writes.add(operation, *entry);
                all.add(operation, *entry);
            }
            if is_real_time {
                next.add(operation, *entry);
            }
        }
        all = next;
    }
}

fn violation(index: &Index<'_>, before: Latest, entry: Entry) -> Violation {
    let operations = &index.history.operations;
    let operation = &operations[entry.at as usize];
    let first = before.entry.unwrap_or(entry);
    let ms = (before.call - operation.ret) as f64 / 1e6;

    let (anomaly, why, reader) = match (first.kind, entry.kind) {
        (Kind::Observed, kind) => {
            let what = if kind == Kind::Created { "created" } else { "observed" };
            let why = format!(
                "the read returned revision {}, although revision {} had been {what} and acknowledged \
                 {ms:.3} ms before the read was called",
                first.revision, entry.revision
            );
            ("stale-read", why, first)
        }
        (Kind::Created, Kind::Observed) => {
            let why = format!(
                "the read returned revision {}, {ms:.3} ms before the write that created revision {} was \
                 called",
                entry.revision, first.revision
            );
            ("future-read", why, entry)
        }
        (Kind::Created, Kind::Created) => {
            let why = format!(
                "the write created revision {}, although the write that created revision {} was \
                 acknowledged {ms:.3} ms before this one was called",
                first.revision, entry.revision
            );
            ("write-order", why, first)
        }
    };

    // The operation that the explanation is about comes first, and gives the violation its level.
    let other = if reader == first { entry } else { first };
    let witness = [reader, other].map(|entry| operations[entry.at as usize].index).to_vec();
    let level = operations[reader.at as usize].level.map(|level| level.name());
    Violation { tier: TIER, anomaly, level, why, operations: witness }
}
