//! The in-memory index of all keys and their histories. It is built from the records when the state is
//! opened.
//!
//! The index holds everything but the values, so counts, revision filters, most compares and the bookkeeping
//! of a put never need to read a record. A key with a single change, the usual case, costs about 88 bytes
//! plus the key. Its next few changes cost 64 bytes together, and its deletion costs nothing.
//!
//! Histories are stored in a slab next to the tree of keys. Walking the tree is the most expensive part of a
//! put, because of cache misses; a [`Hint`] lets the put skip the walk. The slot of a removed key is reused,
//! so the size of the slab tracks the peak number of keys, at 40 bytes each.

pub mod build;
pub mod cache;
pub mod key_history;
pub mod leased;
mod run;
pub mod tree;

use std::{iter, ops::Bound};

use quorate_types::{KeyRange, LeaseId, Revision};

use self::{
    key_history::KeyHistory,
    leased::LeasedKeys,
    tree::{Bounds, Item, Order, Tree},
};
use super::format::block::{RecordId, RecordMeta};

/// The estimated overhead of a key in a tree, including unused room in the nodes and in its allocation.
const ENTRY_BYTES: usize = 48;

/// The memory of a key with a single change, apart from the key itself.
const KEY_BYTES: usize = ENTRY_BYTES + size_of::<KeyHistory>();

/// The memory of the index, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexUse {
    /// What the existing keys need.
    pub live: u64,
    /// What a compaction of all history would free.
    pub history: u64,
}

impl IndexUse {
    pub fn total(&self) -> u64 {
        self.live + self.history
    }
}

/// The slot of a history in the slab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot(pub u32);

/// What the index knows about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The slot of the history. That of a deleted key ends before `deletion`, unless only that tombstone is left.
    pub slot: Slot,
    /// The id of the tombstone, if that is the key's last change.
    pub deletion: Option<RecordId>,
}

impl Entry {
    fn existing(slot: Slot) -> Entry {
        Entry { slot, deletion: None }
    }

    fn deleted(item: &Item) -> Entry {
        Entry { slot: item.slot, deletion: Some(item.change()) }
    }
}

/// A slot that is believed to hold the history of an existing key. The hint is valid while `newest` is still the last
/// change in that slot. Record ids are unique, so a slot that was reused for another key never matches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hint {
    pub slot: Slot,
    pub newest: RecordId,
}

/// A slab of histories. It grows in fixed-size chunks, so growing never copies.
#[derive(Default)]
struct HistorySlab {
    chunks: Vec<Vec<Option<KeyHistory>>>,
    free: Vec<Slot>,
}

/// The number of slots per chunk. A chunk takes 160 KiB.
const CHUNK_SLOTS: usize = 4096;

impl HistorySlab {
    fn get(&self, slot: Slot) -> Option<&KeyHistory> {
        let slot = slot.0 as usize;
        self.chunks.get(slot / CHUNK_SLOTS)?.get(slot % CHUNK_SLOTS)?.as_ref()
    }

    fn get_mut(&mut self, slot: Slot) -> Option<&mut Option<KeyHistory>> {
        let slot = slot.0 as usize;
        self.chunks.get_mut(slot / CHUNK_SLOTS)?.get_mut(slot % CHUNK_SLOTS)
    }

    fn add(&mut self, history: KeyHistory) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| self.grow());
        self.set(slot, Some(history));
        slot
    }

    fn grow(&mut self) -> Slot {
        if self.chunks.last().is_none_or(|last| last.len() == CHUNK_SLOTS) {
            self.chunks.push(Vec::with_capacity(CHUNK_SLOTS));
        }
        let full = self.chunks.len() - 1;
        let last = &mut self.chunks[full];
        last.push(None);
        // Cannot overflow: 2^32 keys need more memory than any machine has.
        Slot((full * CHUNK_SLOTS + last.len() - 1) as u32)
    }

    /// Replaces a history; `None` frees its slot.
    fn set(&mut self, slot: Slot, history: Option<KeyHistory>) {
        if history.is_none() {
            self.free.push(slot);
        }
        if let Some(at) = self.get_mut(slot) {
            *at = history;
        }
    }
}

/// All keys and their histories.
///
/// Deleted keys remain until their deletion is compacted. They have their own tree, so that reads of the newest revision
/// never visit them. Each member removes them at its own pace, so a command's [budget](crate::state::apply::budget)
/// cannot count them. Reads of earlier revisions therefore visit only those that were deleted since.
#[derive(Default)]
pub(crate) struct Index {
    /// The keys that exist at the newest revision, each with the change since which it has existed.
    keys: Tree,
    /// The keys whose last change is a tombstone, each with that change. It is recorded here and not in the key's history.
    deleted: Tree,
    histories: HistorySlab,
    pub leased: LeasedKeys,
    /// The sum of [`Index::key_bytes`] over all keys.
    bytes: usize,
    /// The part of `bytes` that would remain without any history.
    live_bytes: usize,
    /// The revision of the newest change. It is above the head's while a large commit is under way.
    pub revision: Revision,
}

/// Which deleted keys an iterator over the index visits. Reads of earlier revisions need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    /// Visits the keys that were deleted at this revision or later.
    Since(Revision),
    Skip,
}

impl Index {
    /// Returns the number of keys that exist at the newest revision.
    pub fn live(&self) -> u64 {
        self.keys.len() as u64
    }

    /// Returns an estimate of the memory that the index uses.
    pub fn bytes(&self) -> u64 {
        (self.bytes + self.leased.bytes()) as u64
    }

    pub fn memory(&self) -> IndexUse {
        let live = (self.live_bytes + self.leased.bytes()) as u64;
        IndexUse { live, history: self.bytes().saturating_sub(live) }
    }

    /// Estimates the memory of a key and its history.
    ///
    /// A key that was deleted at the compact revision counts as 0 bytes. Only a compaction to a later
    /// revision removes it. If such keys counted, they could make the leader refuse puts, and that later
    /// revision might never be created.
    fn key_bytes(&self, key: &[u8], slot: Slot) -> usize {
        match self.histories.get(slot) {
            None => 0,
            Some(KeyHistory::One(change)) if change.unpack().tombstone => 0,
            Some(history) => KEY_BYTES + key.len() + history.heap_bytes(),
        }
    }

    /// Adds the newest change to a key. Returns the slot of its history.
    pub fn insert(&mut self, key: &[u8], change: RecordMeta, hint: Option<Hint>) -> Slot {
        self.replace(key, change, hint).0
    }

    /// Like [`Index::insert`], and also returns the lease that the key had before.
    pub fn replace(&mut self, key: &[u8], change: RecordMeta, hint: Option<Hint>) -> (Slot, LeaseId) {
        self.revision = self.revision.max(change.main);
        let hinted = hint.filter(|hint| self.is_valid(hint)).map(|hint| Entry::existing(hint.slot));
        let known = hinted.or_else(|| self.entry(key));
        let existing = known.filter(|entry| entry.deletion.is_none());
        let replaced = existing.and_then(|entry| self.histories.get(entry.slot)?.newest());

        self.bytes -= known.map_or(0, |entry| self.key_bytes(key, entry.slot));
        let slot = match known {
            Some(entry) => self.extend_history(entry, change),
            None => self.histories.add(KeyHistory::One(change.into())),
        };
        self.bytes += self.key_bytes(key, slot);

        // Move the key between the two trees, and reuse its allocation.
        if change.tombstone {
            self.live_bytes -= replaced.map_or(0, |_| KEY_BYTES + key.len());
            let owned = self.keys.remove(key).or_else(|| self.deleted.remove(key));
            self.deleted.insert(owned.unwrap_or_else(|| key.into()), slot, change.id());
        } else if replaced.is_none() {
            self.live_bytes += KEY_BYTES + key.len();
            let owned = known.and_then(|_| self.deleted.remove(key)).unwrap_or_else(|| key.into());
            self.keys.insert(owned, slot, change.id());
        }

        let old_lease = replaced.map_or(0, |replaced| replaced.lease);
        self.leased.move_key(key, old_lease, change.lease);
        (slot, old_lease)
    }

    /// Returns the slot of an existing key's history if `newest` is its last change.
    pub fn slot_of(&self, key: &[u8], newest: RecordId) -> Option<Slot> {
        let slot = self.keys.get(key)?.slot;
        self.is_valid(&Hint { slot, newest }).then_some(slot)
    }

    fn is_valid(&self, hint: &Hint) -> bool {
        let newest = self.histories.get(hint.slot).and_then(KeyHistory::newest);
        newest.is_some_and(|newest| newest.id() == hint.newest)
    }

    /// Appends a put to a key's history, after the deletion that it supersedes. A new deletion is not appended.
    fn extend_history(&mut self, entry: Entry, change: RecordMeta) -> Slot {
        if let Some(Some(history)) = self.histories.get_mut(entry.slot) {
            if let Some(tombstone) = entry.deletion.map(RecordMeta::tombstone)
                && history.newest() != Some(tombstone)
            {
                history.push(tombstone);
            }
            if !change.tombstone {
                history.push(change);
            }
        }
        entry.slot
    }

    fn entry(&self, key: &[u8]) -> Option<Entry> {
        let existing = self.keys.get(key).map(|item| Entry::existing(item.slot));
        existing.or_else(|| self.deleted.get(key).map(Entry::deleted))
    }

    /// Returns a key's last change whose id is below `end`. The change can be a tombstone.
    fn before(&self, entry: Entry, end: RecordId) -> Option<RecordMeta> {
        match entry.deletion {
            Some(deletion) if deletion < end => Some(RecordMeta::tombstone(deletion)),
            _ => self.histories.get(entry.slot)?.before(end),
        }
    }

    /// Returns the newest change to a key, or `None` if the key does not exist.
    pub fn newest(&self, key: &[u8]) -> Option<RecordMeta> {
        self.histories.get(self.keys.get(key)?.slot)?.newest()
    }

    /// Returns the change to a key that is visible at a revision, or `None` if the key did not exist then.
    pub fn at(&self, key: &[u8], revision: Revision) -> Option<RecordMeta> {
        self.before(self.entry(key)?, RecordId::after(revision)).filter(|change| !change.tombstone)
    }

    /// Returns the greatest key that exists at the newest revision.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.keys
            .range((Bound::Unbounded, Bound::Unbounded), 0, Order::Descending)
            .next()
            .map(|item| &*item.key)
    }

    /// Iterates over the keys in a range, starting after the key `after`. Each key comes with its last change
    /// at or below `revision`, if any. That change can be a tombstone. With `Deleted::Skip`, the iterator
    /// visits only keys that exist at the newest revision.
    pub fn range<'a>(
        &'a self,
        keys: &'a KeyRange,
        after: Option<&'a [u8]>,
        revision: Revision,
        deleted: Deleted,
    ) -> impl Iterator<Item = (&'a [u8], Option<RecordMeta>)> {
        self.range_before(keys, after, RecordId::after(revision), deleted, Order::Ascending)
    }

    /// Like [`Index::range`], but in either order, and each key comes with its last change whose id is below `end`.
    pub fn range_before<'a>(
        &'a self,
        keys: &'a KeyRange,
        after: Option<&'a [u8]>,
        end: RecordId,
        deleted: Deleted,
        order: Order,
    ) -> impl Iterator<Item = (&'a [u8], Option<RecordMeta>)> {
        let entries = self.entries(bounds(keys, after, order), 0, deleted, order);
        entries.map(move |(key, entry)| (key, self.before(entry, end)))
    }

    /// Returns the number of keys in a range that exist at the newest revision.
    pub fn count(&self, keys: &KeyRange) -> u64 {
        self.keys.count(bounds(keys, None, Order::Ascending)) as u64
    }

    /// Counts the keys in a range that existed just before the change `end`. It visits only keys that have been created or
    /// deleted since. If there are more than `visits_max`, it counts only up to the next of them, and returns that key too.
    pub fn count_before<'a>(
        &'a self,
        keys: &'a KeyRange,
        end: RecordId,
        visits_max: usize,
    ) -> (u64, Option<&'a [u8]>) {
        let (start, stop) = bounds(keys, None, Order::Ascending);
        let mut changed = self.entries((start, stop), end.main, Deleted::Since(end.main), Order::Ascending);

        let (mut exist, mut existed) = (0, 0);
        for (_, entry) in changed.by_ref().take(visits_max) {
            exist += usize::from(entry.deletion.is_none());
            existed += usize::from(self.before(entry, end).is_some_and(|change| !change.tombstone));
        }

        let next = changed.next().map(|(key, _)| key);
        let unchanged = self.keys.count((start, next.map_or(stop, Bound::Excluded))) - exist;
        ((unchanged + existed) as u64, next)
    }

    /// Iterates in order over the keys in a range that may have changed at revision `since` or later.
    pub fn entries_since<'a>(
        &'a self,
        keys: &'a KeyRange,
        since: Revision,
    ) -> impl Iterator<Item = (&'a [u8], Entry)> {
        self.entries(bounds(keys, None, Order::Ascending), 0, Deleted::Since(since), Order::Ascending)
    }

    /// Iterates in order over a key's changes whose id is `first` or higher.
    pub fn changes_from(&self, entry: Entry, first: RecordId) -> impl Iterator<Item = RecordMeta> {
        let history =
            self.histories.get(entry.slot).into_iter().flat_map(move |history| history.changes_from(first));
        let deletion = entry.deletion.filter(|deletion| *deletion >= first);

        // The history has the deletion too if nothing else is left.
        history.filter(move |change| Some(change.id()) != deletion).chain(deletion.map(RecordMeta::tombstone))
    }

    /// Merges the deleted keys of a range with those that exist, and were created at revision `created_since` or later.
    fn entries<'a>(
        &'a self,
        bounds: Bounds<'a>,
        created_since: Revision,
        deleted: Deleted,
        order: Order,
    ) -> impl Iterator<Item = (&'a [u8], Entry)> {
        let existing = self.keys.range(bounds, created_since, order);
        let mut existing = existing.map(|item| (&*item.key, Entry::existing(item.slot))).peekable();

        let deleted = match deleted {
            Deleted::Since(since) => Some(self.deleted.range(bounds, since, order)),
            Deleted::Skip => None,
        };
        let mut deleted =
            deleted.into_iter().flatten().map(|item| (&*item.key, Entry::deleted(item))).peekable();

        let is_ascending = order == Order::Ascending;
        iter::from_fn(move || match (existing.peek(), deleted.peek()) {
            (Some((next, _)), Some((deleted_key, _))) if (next < deleted_key) == is_ascending => {
                existing.next()
            }
            (_, Some(_)) => deleted.next(),
            (_, None) => existing.next(),
        })
    }

    /// Returns whether a compaction to `revision` must keep a record.
    pub fn keeps(&self, key: &[u8], id: RecordId, revision: Revision) -> bool {
        id.main >= revision || self.at(key, revision).is_some_and(|change| change.id() == id)
    }

    /// Compacts the history of one key to `revision`.
    pub fn compact(&mut self, key: &[u8], revision: Revision) {
        let Some(Entry { slot, deletion }) = self.entry(key) else { return };
        self.bytes -= self.key_bytes(key, slot);

        let mut history = self.histories.get_mut(slot).and_then(Option::take);
        if let Some(deletion) = deletion.filter(|deletion| deletion.main <= revision) {
            history = Some(KeyHistory::One(RecordMeta::tombstone(deletion).into()));
        }

        let compacted = history.and_then(|history| history.compacted(revision));
        if compacted.is_none() {
            self.deleted.remove(key);
        }
        self.histories.set(slot, compacted);
        self.bytes += self.key_bytes(key, slot);
    }
}

/// Returns the bounds of the keys of a range that follow `after` in this order.
fn bounds<'a>(keys: &'a KeyRange, after: Option<&'a [u8]>, order: Order) -> Bounds<'a> {
    let (start, end) = (&*keys.start, keys.end.as_deref());
    let whole = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));

    match (after, order) {
        (Some(after), Order::Ascending) if after >= start => (Bound::Excluded(after), whole.1),
        (Some(after), Order::Descending) if end.is_none_or(|end| after < end) => {
            (whole.0, Bound::Excluded(after))
        }
        _ => whole,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn put(main: Revision) -> RecordMeta {
        RecordMeta { main, create: main, modified: main, version: 1, lease: 0, sub: 0, tombstone: false }
    }

    fn tombstone(main: Revision) -> RecordMeta {
        RecordMeta::tombstone(RecordId { main, sub: 0 })
    }

    fn changes(index: &Index, key: &[u8]) -> Vec<RecordMeta> {
        let Some(entry) = index.entry(key) else { return Vec::new() };
        let history = index.histories.get(entry.slot).unwrap().changes();
        let mut changes: Vec<_> = history.chain(entry.deletion.map(RecordMeta::tombstone)).collect();
        changes.dedup();
        changes
    }

    #[test]
    fn compaction_keeps_what_is_visible_at_its_revision() {
        let mut index = Index::default();
        for meta in [put(2), put(3), tombstone(5), put(7)] {
            index.insert(b"a", meta, None);
        }
        let id = |main| RecordId { main, sub: 0 };
        assert!(index.keeps(b"a", id(3), 4) && !index.keeps(b"a", id(2), 4));
        assert!(!index.keeps(b"a", id(3), 5) && index.keeps(b"a", id(5), 5) && !index.keeps(b"a", id(5), 6));
        index.compact(b"a", 4);
        assert_eq!(changes(&index, b"a"), [put(3), tombstone(5), put(7)]);
        index.compact(b"a", 6);
        assert_eq!(changes(&index, b"a"), [put(7)]);
        assert_eq!(index.live(), 1);
    }

    #[test]
    fn compaction_removes_a_deleted_key() {
        let mut index = Index::default();
        index.insert(b"a", put(2), None);
        index.insert(b"a", tombstone(3), None);
        assert_eq!((index.live(), index.newest(b"a")), (0, None));
        index.compact(b"a", 3);
        assert_eq!(changes(&index, b"a"), [tombstone(3)], "the deletion can still be watched");
        index.compact(b"a", 4);
        assert!(index.entry(b"a").is_none());
    }

    #[test]
    fn reads_of_the_newest_revision_do_not_visit_deleted_keys() {
        let mut index = Index::default();
        for (key, main) in [(b"a", 2), (b"b", 3), (b"c", 4)] {
            index.insert(key, put(main), None);
        }
        for (key, main) in [(b"a", 5), (b"b", 6)] {
            index.insert(key, tombstone(main), None);
        }
        index.insert(b"b", put(7), None);
        let all = KeyRange::all();
        let visit = |revision, deleted| -> Vec<_> {
            index
                .range(&all, None, revision, deleted)
                .map(|(key, meta)| (key, meta.map(|m| m.main)))
                .collect()
        };
        let (a, b, c) = (&b"a"[..], &b"b"[..], &b"c"[..]);
        assert_eq!(visit(7, Deleted::Skip), [(b, Some(7)), (c, Some(4))]);
        assert_eq!(visit(3, Deleted::Since(0)), [(a, Some(2)), (b, Some(3)), (c, None)]);
        assert_eq!(visit(5, Deleted::Since(6)), [(b, Some(3)), (c, Some(4))]);
    }

    #[test]
    fn the_size_counts_leased_keys_twice_and_deleted_keys_until_compaction() {
        let (mut index, key) = (Index::default(), [b'k'; 1000]);
        index.insert(&key, RecordMeta { lease: 7, ..put(2) }, None);
        assert_eq!(index.bytes(), 1088 + 1048);
        index.insert(&key, tombstone(3), None);
        assert_eq!(index.bytes(), 1088);
        index.compact(&key, 3);
        assert_eq!(index.bytes(), 0);
        index.insert(&key, put(4), None);
        index.compact(&key, 4);
        assert_eq!(index.bytes(), 1088);
    }

    proptest! {
        #[test]
        fn a_key_behaves_like_a_list_of_changes_and_a_delete_takes_no_memory(
            steps in prop::collection::vec(0..4u8, 1..60),
        ) {
            let (mut index, mut list, mut compacted) = (Index::default(), Vec::<RecordMeta>::new(), 1);
            for (main, step) in (2_u64..).zip(steps) {
                let (existing, bytes) = (index.newest(b"a"), index.bytes());
                match (step, existing) {
                    (0, _) => compacted = main.midpoint(compacted),
                    (1, Some(_)) => list.push(RecordMeta { sub: 9, ..tombstone(main) }),
                    (_, Some(last)) => list.push(RecordMeta { create: last.create, version: last.version + 1, ..put(main) }),
                    (_, None) => list.push(put(main)),
                }
                match list.last().filter(|change| change.main == main) {
                    Some(change) => drop(index.insert(b"a", *change, None)),
                    None => index.compact(b"a", compacted),
                }

                prop_assert!(index.newest(b"a").is_some() || index.bytes() <= bytes);
                for revision in compacted..=main {
                    let expected = list.iter().rfind(|change| change.main <= revision).filter(|it| !it.tombstone);
                    prop_assert_eq!(index.at(b"a", revision), expected.copied());
                }
                let recent = |changes: &[RecordMeta]| Vec::from_iter(changes.iter().filter(|it| it.main >= compacted).copied());
                prop_assert_eq!(recent(&changes(&index, b"a")), recent(&list));
            }
        }
    }

    proptest! {
        /// Each revision puts or deletes two keys, so a count can also end between them.
        #[test]
        fn a_count_agrees_with_the_keys_before_any_change(
            changes in prop::collection::vec((b'a'..b'k', any::<bool>()), 1..40),
            (compacted, visits_max) in (0..12u64, 1..5usize),
        ) {
            let (mut index, mut counts) = (Index::default(), Vec::new());
            let keys = KeyRange::interval("b", Some("j".into()));
            for (number, (key, deletes)) in (4..).zip(changes) {
                let id = RecordId { main: number / 2, sub: number as u32 % 2 };
                counts.push((id, index.range(&keys, None, Revision::MAX, Deleted::Skip).count() as u64));

                let change = if deletes { tombstone(id.main) } else { put(id.main) };
                index.insert(&[key], RecordMeta { sub: id.sub, ..change }, None);
            }
            (b'a'..b'k').for_each(|key| index.compact(&[key], compacted));

            for (end, expected) in counts.into_iter().filter(|(end, _)| end.main > compacted) {
                let (mut rest, mut total) = (Some(keys.clone()), 0);
                while let Some(keys) = rest {
                    let (count, next) = index.count_before(&keys, end, visits_max);
                    total += count;
                    rest = next.map(|next| KeyRange::interval(next.to_vec(), keys.end.clone()));
                }
                prop_assert_eq!(total, expected);
            }
        }
    }

    #[test]
    fn a_stale_hint_is_ignored() {
        let mut index = Index::default();
        let slot = index.insert(b"a", put(2), None);
        let hint = |main| Some(Hint { slot, newest: RecordId { main, sub: 0 } });
        assert_eq!(index.insert(b"a", put(3), hint(2)), slot);
        index.insert(b"b", put(4), hint(2));
        let newest = |index: &Index, key: &[u8]| index.newest(key).map(|meta| meta.main);
        assert_eq!((newest(&index, b"a"), newest(&index, b"b"), index.live()), (Some(3), Some(4), 2));
        index.insert(b"a", tombstone(5), hint(3));
        index.compact(b"a", 6);
        assert_eq!(index.insert(b"c", put(7), hint(5)), slot, "the free slot is reused");
        index.insert(b"d", put(8), hint(5));
        let all = [&b"a"[..], b"b", b"c", b"d"].map(|key| newest(&index, key));
        assert_eq!((all, index.live()), ([None, Some(4), Some(7), Some(8)], 3));
    }

    #[test]
    fn an_inverted_or_exhausted_range_yields_no_keys() {
        let mut index = Index::default();
        index.insert(b"b", put(2), None);
        let keys = |start: &'static [u8], end: &'static [u8]| KeyRange::interval(start, Some(end.into()));
        for (keys, after) in [(keys(b"c", b"a"), None), (keys(b"a", b"c"), Some(&b"c"[..]))] {
            assert_eq!(index.range(&keys, after, 9, Deleted::Since(0)).count(), 0);
        }
        assert_eq!(index.range(&keys(b"a", b"c"), Some(b"0"), 9, Deleted::Since(0)).count(), 1);
    }
}
