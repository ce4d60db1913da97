//! Tracks which revisions had been acknowledged to clients at each point in time.

use quorate_types::Revision;

use super::history::{History, Nanos, Operation};

/// A revision, and the operation whose answer contained it.
pub type Known<'a> = (Revision, &'a Operation);

/// The acknowledged revisions, ordered by time.
pub struct Acked<'a> {
    /// Return times in ascending order, each with the highest revision returned by then.
    highest: Vec<(Nanos, Known<'a>)>,
    /// Revisions in ascending order, each with the first time that an answer contained that revision or
    /// a higher one.
    first: Vec<(Revision, Nanos)>,
}

impl<'a> Acked<'a> {
    /// Collects the revisions of all answers. An operation with an unknown outcome has no revision.
    pub fn new(history: &'a History) -> Self {
        let has_revision = |operation: &&Operation| operation.is_ok() && operation.revision() > 0;
        let mut order: Vec<&Operation> = history.operations.iter().filter(has_revision).collect();
        order.sort_unstable_by_key(|operation| operation.ret);

        // Only an answer that raises the highest revision is kept, so both lists are sorted for binary searches.
        let mut highest: Vec<(Nanos, Known<'a>)> = Vec::new();
        let mut first = Vec::new();
        for operation in order {
            if highest.last().is_none_or(|(_, (known, _))| operation.revision() > *known) {
                highest.push((operation.ret, (operation.revision(), operation)));
                first.push((operation.revision(), operation.ret));
            }
        }
        Acked { highest, first }
    }

    /// Returns the highest revision that was acknowledged before `t`.
    pub fn before(&self, t: Nanos) -> Option<Known<'a>> {
        let count = self.highest.partition_point(|(ret, _)| *ret < t);
        Some(self.highest[..count].last()?.1)
    }

    /// Returns the time at which this revision or a later one was first returned.
    pub fn since(&self, revision: Revision) -> Option<Nanos> {
        let from = self.first.partition_point(|(known, _)| *known < revision);
        self.first.get(from).map(|(_, ret)| *ret)
    }
}
