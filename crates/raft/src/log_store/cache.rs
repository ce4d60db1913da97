//! A cache of recent entries in decoded form. Replication and apply both read entries soon after
//! they are appended.

use std::{collections::VecDeque, ops::Range};

use super::super::types::{Entry, EntryPayload};

/// The approximate size of an entry, excluding its command.
const ENTRY_OVERHEAD: usize = 128;

/// The maximum number of entries. Only a lagging follower needs older ones, and they are read from the log.
const ENTRIES_MAX: usize = 4096;

/// A contiguous suffix of the log, bounded by entry count and size.
#[derive(Debug)]
pub(super) struct EntryCache {
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl EntryCache {
    /// Creates a cache that holds about `bytes_max` bytes. It always keeps the last entry.
    pub fn new(bytes_max: usize) -> Self {
        EntryCache { entries: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Adds entries that were appended to the log.
    pub fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            if self.entries.back().is_some_and(|last| last.log_id.index() + 1 != entry.log_id.index()) {
                self.clear();
            }
            self.bytes += weight(&entry);
            self.entries.push_back(entry);
        }

        while self.entries.len() > ENTRIES_MAX || (self.bytes > self.bytes_max && self.entries.len() > 1) {
            self.pop_front();
        }
    }

    /// Removes the entries after `last`.
    pub fn truncate_after(&mut self, last: Option<u64>) {
        while self.entries.back().is_some_and(|entry| Some(entry.log_id.index()) > last) {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, weight);
        }
        debug_assert_eq!(self.entries.is_empty(), self.bytes == 0, "the size must match the entries");
    }

    /// Removes the entries up to and including `upto`.
    pub fn purge(&mut self, upto: u64) {
        while self.entries.front().is_some_and(|entry| entry.log_id.index() <= upto) {
            self.pop_front();
        }
    }

    /// Reads the entries of `range`, up to the last one in the log. Stops after `bytes_max`, but returns at
    /// least one entry. Returns `None` if the first entry is not in the cache.
    pub fn read(&self, range: &Range<u64>, bytes_max: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.log_id.index();
        let skip = range.start.checked_sub(first)?;
        if skip >= self.entries.len() as u64 {
            return None;
        }

        let mut bytes = 0;
        let mut found = Vec::new();
        for entry in self.entries.iter().skip(skip as usize) {
            if entry.log_id.index() >= range.end || (bytes >= bytes_max && !found.is_empty()) {
                break;
            }
            debug_assert_eq!(entry.log_id.index(), range.start + found.len() as u64, "the cache has a gap");
            bytes += weight(entry);
            found.push(entry.clone());
        }
        Some(found)
    }

    fn pop_front(&mut self) {
        self.bytes -= self.entries.pop_front().as_ref().map_or(0, weight);
        debug_assert_eq!(self.entries.is_empty(), self.bytes == 0, "the size must match the entries");
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }
}

fn weight(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(proposal) => proposal.size(),
        EntryPayload::Membership(membership) => membership.nodes().count() * ENTRY_OVERHEAD,
    };
    payload + ENTRY_OVERHEAD
}
