//! Owns the events that do not fit in the budget.
//!
//! A watch may always hold one revision, even if the budget is full. Otherwise, watches whose clients have
//! stopped reading could fill the budget and stall all others. A watch with an active reader sends that
//! revision immediately. Events that stay unsent are eventually discarded to make room, and their watch reads
//! them again when it is next polled.

use std::collections::BTreeMap;

/// The latest events that exceeded the budget.
pub struct Overdraft {
    /// The events and their sizes by id, oldest first.
    entries: BTreeMap<u64, (Box<dyn Send>, usize)>,
    last_id: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Overdraft {
    pub fn new(bytes_max: usize) -> Overdraft {
        Overdraft { entries: BTreeMap::new(), last_id: 0, bytes: 0, bytes_max }
    }

    /// Adds an entry of any size and returns its id. Discards the oldest entries to make room.
    pub fn push(&mut self, events: Box<dyn Send>, bytes: usize) -> u64 {
        // Make room first, so that the new entry is never the one that is discarded.
        self.bytes += bytes;
        while self.bytes > self.bytes_max {
            let Some((_, (_, freed))) = self.entries.pop_first() else { break };
            self.bytes -= freed;
        }

        self.last_id += 1;
        self.entries.insert(self.last_id, (events, bytes));
        self.last_id
    }

    /// Removes an entry, unless it has been discarded already.
    pub fn remove(&mut self, id: u64) {
        self.bytes -= self.entries.remove(&id).map_or(0, |(_, bytes)| bytes);
        debug_assert!(!self.entries.is_empty() || self.bytes == 0);
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
