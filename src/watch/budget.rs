//! Tracks the total size of the events buffered by a member's watches, so that unread watches
//! cannot exhaust memory.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use super::{HISTORY_BYTES, WATCHES_BYTES_MAX};

/// The bytes held by all watches of a member.
#[derive(Default)]
pub struct Budget {
    bytes: AtomicUsize,
}

impl Budget {
    /// Returns whether another `bytes` bytes fit in the budget.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.held() + bytes <= WATCHES_BYTES_MAX
    }

    /// Returns how many bytes a watch may collect in one catch-up step. If the budget is exhausted,
    /// the result is one byte, which allows a single revision, so that a watch with an active
    /// reader still makes progress.
    pub fn catch_up_bytes(&self) -> usize {
        if self.has_room(HISTORY_BYTES) { HISTORY_BYTES } else { 1 }
    }

    /// Counts `bytes` as held until the charge is dropped.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Charge { budget: self.clone(), bytes }
    }

    /// Returns the number of bytes held.
    pub fn held(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Bytes counted against a [`Budget`]. Dropping it releases them.
pub struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
