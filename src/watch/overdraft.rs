//! Bounds the results of history reads that exceed the budget.
//!
//! A watch may always read one revision, or unread watches would stall all others. A watch with an
//! active reader takes the result at once. The result of an unread watch is discarded to make room.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{OVERDRAFT_BYTES_MAX, subscription::Found};

/// Each result counts as at least this many bytes, which bounds the length of the queue.
const RESULT_BYTES_MIN: usize = 1 << 10;

/// Holds the result of a history read until it is taken or discarded.
pub type Slot = Mutex<Option<Found>>;

/// The latest results that exceeded the budget, with their sizes, oldest first.
#[derive(Default)]
pub struct Overdraft {
    results: VecDeque<(Weak<Slot>, usize)>,
    bytes: usize,
}

impl Overdraft {
    /// Adds a result of any size, and discards the oldest ones to make room for it.
    pub fn push(&mut self, slot: &Arc<Slot>, bytes: usize) {
        let bytes = bytes.max(RESULT_BYTES_MIN);
        self.bytes += bytes;
        while self.bytes > OVERDRAFT_BYTES_MAX {
            let Some((oldest, freed)) = self.results.pop_front() else { break };
            self.bytes -= freed;
            if let Some(oldest) = oldest.upgrade() {
                *oldest.lock() = None;
            }
        }
        self.results.push_back((Arc::downgrade(slot), bytes));
    }
}
