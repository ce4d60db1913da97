//! Compares the modification revision in a read with the writes that created the revisions.
//!
//! Tier T1 does this for a read that has a revision of its own, and whose key the history writes. Other reads are
//! compared here.

use quorate_types::Revision;

use super::TIER;
use crate::{
    effect::{self, Change, Effect},
    history::Operation,
    index::{Index, Key},
    verdict::Violation,
};

/// The acknowledged writes whose answers contain a revision.
pub struct Creators<'a, 'b> {
    index: &'b Index<'a>,
    /// Each write in revision order, paired with the last write to be called among it and those before it.
    writes: Vec<(&'a Operation, &'a Operation)>,
}

impl<'a, 'b> Creators<'a, 'b> {
    pub fn new(index: &'b Index<'a>) -> Self {
        let creates = |write: &&Operation| write.revision() > 0 && effect::effect(write) == Effect::Applied;
        let mut writes: Vec<_> =
            index.history.operations.iter().filter(creates).map(|one| (one, one)).collect();
        writes.sort_by_key(|(write, _)| write.revision());

        // A revision implies all earlier ones, so a read that shows it must not end before any of their writes began.
        for at in 1..writes.len() {
            if writes[at - 1].1.call > writes[at].1.call {
                writes[at].1 = writes[at - 1].1;
            }
        }

        Creators { index, writes }
    }

    /// Returns a violation if `read` cannot have found that `key` was set to `value` at `revision`.
    pub fn judge(&self, read: &Operation, key: Key, value: &str, revision: Revision) -> Option<Violation> {
        // Tier T1 compares such a read, and would report it a second time.
        if read.revision() > 0 && self.index.is_known(key) {
            return None;
        }

        let count = self.writes.partition_point(|(write, _)| write.revision() <= revision);
        let (write, last_called) = *self.writes[..count].last()?;

        let name = self.index.name(key);
        let (anomaly, but, other) = if last_called.call > read.ret {
            let (created, early) = (last_called.revision(), (last_called.call - read.ret) as f64 / 1e6);
            let but = format!("the write that created revision {created} began {early:.3} ms after the read");
            ("future-read", but, last_called)
        } else if write.revision() == revision && !sets(write, name, value) {
            ("inconsistent-read", "another change created that revision".to_owned(), write)
        } else {
            return None;
        };

        let why = format!("{value:?} in {name:?} was read as a change at revision {revision}, but {but}");
        let level = read.level.map(|level| level.name());
        Some(Violation { tier: TIER, anomaly, level, why, operations: vec![read.index, other.index] })
    }
}

fn sets(write: &Operation, key: &str, value: &str) -> bool {
    let mut sets = false;
    effect::changes(&write.action, |changed, change| {
        sets |= **changed == *key && matches!(change, Change::Set(written) if **written == *value);
    });
    sets
}
