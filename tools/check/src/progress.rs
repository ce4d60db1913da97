//! Counts how much of a long task is done, so that another thread can display it.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The progress of a task. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    done: Arc<AtomicU64>,
    total: Arc<AtomicU64>,
}

impl Progress {
    /// Returns the units of work that are done, and all that are known so far.
    pub fn get(&self) -> (u64, u64) {
        (self.done.load(Relaxed), self.total.load(Relaxed))
    }

    /// Announces more work.
    pub fn expect(&self, units: u64) {
        self.total.fetch_add(units, Relaxed);
    }

    /// Counts work as done.
    pub fn advance(&self, units: u64) {
        self.done.fetch_add(units, Relaxed);
    }

    /// Begins a part of the announced work. All of it counts as done once the part is dropped.
    pub(crate) fn part(&self, units: usize) -> Part<'_> {
        Part { progress: self, units: units as u64, done: AtomicU64::new(0) }
    }
}

/// A part of the work, such as one search, that can go back and start again.
#[derive(Debug)]
pub struct Part<'a> {
    progress: &'a Progress,
    units: u64,
    done: AtomicU64,
}

impl Part<'_> {
    /// Notes the present position. Only the furthest one counts.
    pub fn reach(&self, position: u64) {
        let before = self.done.fetch_max(position, Relaxed);
        self.progress.advance(position.saturating_sub(before));
    }
}

impl Drop for Part<'_> {
    fn drop(&mut self) {
        self.reach(self.units);
    }
}
