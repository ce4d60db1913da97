//! Tracks the total size of the events buffered by a member's watches, so that watches whose clients have
//! stopped reading cannot exhaust memory.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;

use super::{Bounds, HISTORY_BYTES, overdraft::Overdraft};

/// The bytes held by all watches of a member.
pub struct Budget {
    bytes_max: usize,
    /// The sum of all charges. It excludes the overdraft.
    bytes: AtomicUsize,
    /// The events that did not fit in the budget. No other lock is taken while this one is held.
    overdraft: Mutex<Overdraft>,
}

impl Budget {
    pub fn new(bounds: &Bounds) -> Budget {
        Budget {
            bytes_max: bounds.event_bytes,
            bytes: AtomicUsize::new(0),
            overdraft: Mutex::new(Overdraft::new(bounds.overdraft_bytes())),
        }
    }

    /// Returns whether another `bytes` bytes fit in the budget.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.bytes.load(Ordering::Relaxed) + bytes <= self.bytes_max
    }

    /// Returns how many bytes a watch may collect in one catch-up step. If the budget is exhausted, the
    /// result is 1. A step always collects whole revisions, so a watch with an active reader still advances
    /// by one revision at a time.
    pub fn catch_up_bytes(&self) -> usize {
        if self.has_room(HISTORY_BYTES) { HISTORY_BYTES } else { 1 }
    }

    /// Counts `bytes` as held until the charge is dropped.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Charge { budget: self.clone(), bytes }
    }

    /// Holds `events` of size `bytes`: within the budget if they fit, and otherwise in the overdraft.
    pub fn hold<T: Send + Sync + 'static>(self: &Arc<Self>, events: Arc<[T]>, bytes: usize) -> Buffered<T> {
        if self.has_room(bytes) {
            return Buffered::Charged { events, _charge: self.charge(bytes) };
        }

        // Wrap the slice in a second `Arc`. A weak reference to the slice itself would keep its memory
        // allocated after the events are discarded.
        let events = Arc::new(events);
        let weak = Arc::downgrade(&events);
        let id = self.overdraft.lock().push(Box::new(events), bytes);
        Buffered::Overdrawn { events: weak, budget: self.clone(), id }
    }

    /// Returns the number of bytes held, the overdraft included.
    pub fn held(&self) -> usize {
        self.bytes.load(Ordering::Relaxed) + self.overdraft.lock().bytes()
    }
}

/// Events waiting to be read. Dropping this value releases them.
pub enum Buffered<T> {
    /// The events fit in the budget.
    Charged { events: Arc<[T]>, _charge: Charge },
    /// The [`Overdraft`] owns the events, and may discard them at any time.
    Overdrawn { events: Weak<Arc<[T]>>, budget: Arc<Budget>, id: u64 },
}

impl<T> Buffered<T> {
    /// Returns the events, or `None` if they were discarded. The caller must not keep them across an `await`,
    /// because a watch whose client has stopped reading may never be polled again.
    pub fn get(&self) -> Option<Arc<[T]>> {
        match self {
            Buffered::Charged { events, .. } => Some(events.clone()),
            Buffered::Overdrawn { events, .. } => events.upgrade().map(Arc::unwrap_or_clone),
        }
    }
}

impl<T> Drop for Buffered<T> {
    fn drop(&mut self) {
        if let Buffered::Overdrawn { budget, id, .. } = self {
            budget.overdraft.lock().remove(*id);
        }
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
