//! The deleted keys of the [index](crate::state::index).
//!
//! Each member removes compacted tombstones at its own pace, so a command's [budget](crate::state::apply::budget) cannot
//! count them. Skipping them must therefore be cheap. Tombstones are grouped into sorted chunks, and a range
//! read skips a whole chunk if even its newest tombstone is too old to affect the result.
//!
//! The deletion is recorded here and not in the key's history. A tombstone takes no more memory than the entry that it
//! replaces in the tree of existing keys, so a delete never makes the index grow.

use std::{
    collections::BTreeMap,
    ops::{
        Bound::{Excluded, Included, Unbounded},
        RangeBounds,
    },
};

use quorate_types::Revision;

use super::{Bounds, Entry, Slot};
use crate::state::format::block::RecordId;

/// A chunk is split in half when it reaches this many tombstones.
const CHUNK_LEN_MAX: usize = 128;

/// A deleted key. The fields of the deletion's [`RecordId`] are inlined to save their padding.
struct Tombstone {
    key: Box<[u8]>,
    slot: Slot,
    deleted_at: Revision,
    sub: u32,
}

impl Tombstone {
    fn entry(&self) -> Entry {
        Entry { slot: self.slot, deletion: Some(RecordId { main: self.deleted_at, sub: self.sub }) }
    }
}

#[derive(Default)]
struct Chunk {
    /// The tombstones, sorted by key.
    entries: Vec<Tombstone>,
    /// The highest `deleted_at` in `entries`.
    newest: Revision,
}

impl Chunk {
    fn new(entries: Vec<Tombstone>) -> Chunk {
        let mut chunk = Chunk { entries, newest: 0 };
        chunk.update_newest();
        chunk
    }

    fn update_newest(&mut self) {
        self.newest = self.entries.iter().map(|entry| entry.deleted_at).max().unwrap_or(0);
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| (*entry.key).cmp(key))
    }

    fn insert(&mut self, tombstone: Tombstone) {
        self.newest = self.newest.max(tombstone.deleted_at);
        match self.search(&tombstone.key) {
            Ok(position) => self.entries[position] = tombstone,
            Err(position) => self.entries.insert(position, tombstone),
        }
    }

    /// Removes and returns the upper half.
    fn split(&mut self) -> Chunk {
        let upper = Chunk::new(self.entries.split_off(self.entries.len() / 2));
        self.entries.shrink_to_fit();
        self.update_newest();
        upper
    }
}

/// Maps each deleted key to its deletion, and to the slot of its earlier history.
#[derive(Default)]
pub(crate) struct Tombstones {
    /// The chunks, by their inclusive lower bounds. No chunk is empty.
    chunks: BTreeMap<Box<[u8]>, Chunk>,
}

impl Tombstones {
    pub fn get(&self, key: &[u8]) -> Option<Entry> {
        let (_, chunk) = self.chunks.range::<[u8], _>(up_to(key)).next_back()?;
        Some(chunk.entries[chunk.search(key).ok()?].entry())
    }

    pub fn insert(&mut self, key: Box<[u8]>, slot: Slot, deletion: RecordId) {
        let chunk = match self.chunks.range_mut::<[u8], _>(up_to(&key)).next_back() {
            Some((_, chunk)) => chunk,
            None => self.chunks.entry(Box::default()).or_default(),
        };
        chunk.insert(Tombstone { key, slot, deleted_at: deletion.main, sub: deletion.sub });
        if chunk.entries.len() == CHUNK_LEN_MAX {
            let upper = chunk.split();
            self.chunks.insert(upper.entries[0].key.clone(), upper);
        }
    }

    /// Removes a key, and returns it so that the caller can reuse its allocation.
    pub fn remove(&mut self, key: &[u8]) -> Option<Box<[u8]>> {
        let (bound, chunk) = self.chunks.range_mut::<[u8], _>(up_to(key)).next_back()?;
        let removed = chunk.entries.remove(chunk.search(key).ok()?);
        if chunk.entries.is_empty() {
            let bound = bound.clone();
            self.chunks.remove(&bound);
        } else if removed.deleted_at == chunk.newest {
            chunk.update_newest();
        }
        Some(removed.key)
    }

    /// Iterates in order over the keys within `bounds` that were deleted at revision `since` or later. The
    /// start of `bounds` must be below its end.
    pub fn range<'a>(
        &'a self,
        bounds: Bounds<'a>,
        since: Revision,
    ) -> impl Iterator<Item = (&'a [u8], Entry)> {
        self.chunks_since(bounds, since)
            .flat_map(|chunk| &chunk.entries)
            .filter(move |entry| {
                entry.deleted_at >= since && RangeBounds::<[u8]>::contains(&bounds, &*entry.key)
            })
            .map(|tombstone| (&*tombstone.key, tombstone.entry()))
    }

    /// Iterates over the chunks that [`Tombstones::range`] has to read.
    fn chunks_since<'a>(&'a self, bounds: Bounds<'a>, since: Revision) -> impl Iterator<Item = &'a Chunk> {
        let (start, end) = bounds;
        let first = match start {
            Included(key) | Excluded(key) => self.chunks.range::<[u8], _>(up_to(key)).next_back(),
            Unbounded => None,
        };
        let start = first.map_or(Unbounded, |(bound, _)| Included(&**bound));
        let chunks = self.chunks.range::<[u8], _>((start, end)).map(|(_, chunk)| chunk);
        chunks.filter(move |chunk| chunk.newest >= since)
    }
}

fn up_to(key: &[u8]) -> Bounds<'_> {
    (Unbounded, Included(key))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u32) -> Box<[u8]> {
        number.to_be_bytes().into()
    }

    fn at(main: Revision) -> RecordId {
        RecordId { main, sub: 7 }
    }

    #[test]
    fn a_tombstone_fits_the_estimate_for_an_entry() {
        assert!(size_of::<Tombstone>() * 3 / 2 <= super::super::ENTRY_BYTES);
    }

    #[test]
    fn a_range_reads_only_chunks_with_recent_tombstones() {
        let mut tombstones = Tombstones::default();
        (0..100_000).for_each(|number| tombstones.insert(key(2 * number), Slot(number), at(5)));
        let chunks_read =
            |tombstones: &Tombstones| tombstones.chunks_since((Unbounded, Unbounded), 6).count();
        assert_eq!(chunks_read(&tombstones), 0);
        tombstones.insert(key(777), Slot(0), at(6));
        assert_eq!(chunks_read(&tombstones), 1);
        tombstones.remove(&key(777));
        assert_eq!(chunks_read(&tombstones), 0);
    }

    proptest! {
        /// Each step inserts or removes a run of keys, so that chunks are both split and emptied.
        #[test]
        fn it_agrees_with_a_plain_map(
            steps in prop::collection::vec((any::<bool>(), 0..600u32, 1..300u32), 1..20),
            (start, len, since) in (0..600u32, 1..600u32, 0..20u64),
        ) {
            let (mut tombstones, mut model) = (Tombstones::default(), BTreeMap::new());
            for (revision, (inserts, first, count)) in (0..).zip(steps) {
                for number in first..first + count {
                    let expected = model.get(&number).map(|main| Entry { slot: Slot(number), deletion: Some(at(*main)) });
                    prop_assert_eq!(tombstones.get(&key(number)), expected);
                    if inserts {
                        tombstones.insert(key(number), Slot(number), at(revision));
                        model.insert(number, revision);
                    } else {
                        let expected = model.remove(&number).map(|_| key(number));
                        prop_assert_eq!(tombstones.remove(&key(number)), expected);
                    }
                }
                let (low, high) = (key(start), key(start + len));
                for (bound, first) in [(Included(&*low), start), (Excluded(&*low), start + 1)] {
                    let found = tombstones.range((bound, Excluded(&*high)), since).map(|(_, entry)| entry.slot.0);
                    let expected = model.range(first..start + len).filter(|(_, at)| **at >= since);
                    prop_assert!(found.eq(expected.map(|(number, _)| *number)));
                }
            }
        }
    }
}
