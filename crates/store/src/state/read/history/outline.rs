//! Lets a read of the history skip the changes of other keys.
//!
//! The index has every change, but ordered by key. An *outline* lists those that pass one filter in the order of the
//! history. Building it takes a visit to each key of the range, which for a large prefix can cost more than the scan that it
//! saves. So each read adds only a bounded amount of work to the outline, and scans the history while the outline is
//! incomplete. A watch therefore pays at most about twice the cheaper of the two, and watches with the same filter share
//! the work.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::{KeyRange, Revision};

use super::EventFilter;
use crate::state::{core::Core, format::block::RecordId, index::Index};

/// The number of keys and changes that are visited each time the index is locked. Tests use small bounds, to reach
/// them with little data.
const CHUNK_STEPS: usize = if cfg!(test) { 4 } else { 1024 };

/// The number of chunks that one read adds. They take about as long as a read that scans the history.
const CHUNKS_PER_READ: usize = 8;

/// Maximum number of changes in an outline. If there are more, the outline ends at an earlier revision.
const IDS_MAX: usize = if cfg!(test) { 16 } else { 4096 };

/// Maximum size of all kept outlines. At this size they are discarded, and those that are still needed are built again.
const OUTLINES_BYTES_MAX: usize = 8 << 20;

/// The changes that pass a filter, in the revisions `from..end`.
pub(super) struct Outline {
    filter: EventFilter,
    from: Revision,
    end: Revision,
    /// The changes that have been found so far, in order.
    ids: Vec<RecordId>,
    /// Where the walk over the index continues, or `None` once the outline is complete.
    next: Option<Position>,
    /// The number of chunks that have been visited.
    chunks: usize,
}

/// A place in the index: a key, and the first of its changes that has not been visited.
struct Position {
    key: Bytes,
    change: RecordId,
}

impl Outline {
    /// Begins an outline. All revisions before `end` must have been committed.
    pub fn new(filter: &EventFilter, from: Revision, end: Revision) -> Outline {
        let next = Position { key: filter.keys.start.clone(), change: RecordId { main: from, sub: 0 } };
        Outline { filter: filter.clone(), from, end, ids: Vec::new(), next: Some(next), chunks: 0 }
    }

    /// Does one read's share of the work.
    pub fn advance(&mut self, core: &Core) {
        for _ in 0..CHUNKS_PER_READ {
            let Some(position) = self.next.take() else { break };
            self.next = self.visit_chunk(&core.published.read().index, &position);
            self.chunks += 1;
            self.sort_and_trim();
        }
        self.ids.shrink_to_fit();
    }

    /// Returns the changes from `first` on, and the first revision that they do not cover. Returns `None` if the
    /// outline is incomplete, or ends too early.
    pub fn since(&self, first: RecordId) -> Option<(&[RecordId], Revision)> {
        let is_usable = self.next.is_none() && first.main < self.end;
        is_usable.then(|| (&self.ids[self.ids.partition_point(|id| *id < first)..], self.end))
    }

    /// Collects changes from `start` on. Returns where to continue, or `None` after the last key.
    fn visit_chunk(&mut self, index: &Index, start: &Position) -> Option<Position> {
        let keys = KeyRange { start: start.key.clone(), end: self.filter.keys.end.clone() };
        let oldest = RecordId { main: self.from, sub: 0 };
        let mut steps = 0;

        for (key, entry) in index.entries_since(&keys, self.from) {
            let first = if start.key == key { start.change } else { oldest };
            let stop_at = |change| Some(Position { key: Bytes::copy_from_slice(key), change });
            if steps >= CHUNK_STEPS {
                return stop_at(first);
            }
            steps += 1;

            for change in index.changes_from(entry, first).take_while(|change| change.main < self.end) {
                if steps >= CHUNK_STEPS {
                    return stop_at(change.id());
                }
                steps += 1;

                if self.filter.wants_kind(change.tombstone) {
                    self.ids.push(change.id());
                }
            }
        }
        None
    }

    /// Sorts the changes, and drops the newest revisions if there are too many.
    fn sort_and_trim(&mut self) {
        // Only the last chunk is out of order, and the stable sort takes advantage of that.
        self.ids.sort();

        if let Some(excess) = self.ids.get(IDS_MAX) {
            self.end = excess.main;
            self.ids.truncate(self.ids.partition_point(|id| id.main < self.end));
        }

        // The first revision alone has too many changes, so the rest of the walk would find nothing.
        if self.end == self.from {
            self.next = None;
        }
    }

    fn bytes(&self) -> usize {
        let KeyRange { start, end } = &self.filter.keys;
        let next_key = self.next.as_ref().map_or(0, |next| next.key.len());
        let keys = start.len() + end.as_ref().map_or(0, Bytes::len) + next_key;
        size_of::<(Name, Outline)>() + keys + size_of_val(&self.ids[..])
    }
}

/// Orders outlines by their filter, and then by their first revision.
type Name = (Bytes, Option<Bytes>, bool, bool, Revision);

fn name(EventFilter { keys, no_put, no_delete }: &EventFilter, from: Revision) -> Name {
    (keys.start.clone(), keys.end.clone(), *no_put, *no_delete, from)
}

/// The outlines that later reads may continue or use. Writes never outdate one, because it covers only past revisions.
#[derive(Default)]
pub(crate) struct Outlines {
    by_name: BTreeMap<Name, Outline>,
    bytes: usize,
}

impl Outlines {
    /// Removes and returns an outline for `filter` that covers `revision`, or that has found it too large. Otherwise every
    /// part of a large revision would have to find that out again.
    pub(super) fn take(&mut self, filter: &EventFilter, revision: Revision) -> Option<Outline> {
        let (_, nearest) = self.by_name.range(name(filter, 0)..=name(filter, revision)).next_back()?;
        if nearest.end <= revision && nearest.from < revision {
            return None;
        }

        let outline = self.by_name.remove(&name(filter, nearest.from))?;
        self.bytes -= outline.bytes();
        Some(outline)
    }

    /// Keeps an outline for later reads, unless it is quick to build again.
    pub(super) fn keep(&mut self, outline: Outline) {
        if outline.chunks <= 1 {
            return;
        }
        if self.bytes + outline.bytes() > OUTLINES_BYTES_MAX {
            *self = Outlines::default();
        }

        self.bytes += outline.bytes();
        let replaced = self.by_name.insert(name(&outline.filter, outline.from), outline);
        self.bytes -= replaced.map_or(0, |replaced| replaced.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_with_too_many_changes_is_outlined_only_once() {
        let filter = EventFilter::new(KeyRange::prefix("a"));
        let ids = (0..=IDS_MAX as u32).map(|sub| RecordId { main: 5, sub }).collect();
        let mut outline = Outline { ids, chunks: 2, ..Outline::new(&filter, 5, 9) };
        outline.sort_and_trim();

        let mut outlines = Outlines::default();
        outlines.keep(outline);
        assert!(outlines.take(&filter, 6).is_none(), "later revisions get an outline of their own");

        let kept = outlines.take(&filter, 5).expect("the next part finds the outline");
        assert!(kept.next.is_none(), "the walk has ended");
        assert!(kept.since(RecordId { main: 5, sub: 1 }).is_none(), "the part is read by a scan");
    }
}
