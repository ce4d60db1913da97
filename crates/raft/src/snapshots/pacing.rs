//! Decides how fast each snapshot is written.
//!
//! Only a snapshot that a backup waits for is throttled. It keeps compaction and the next snapshot waiting,
//! so it is sped up as soon as the member needs either.

use parking_lot::Mutex;

use crate::paced_file::Pace;

/// The pace of a member's snapshots.
#[derive(Default)]
pub struct Pacing(Mutex<State>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Full,
    /// A backup waits for a snapshot that covers the log up to this index.
    Awaited(u64),
    /// Raft has stopped. This state is final.
    Cancelled,
}

/// A guard that stops throttling when it is dropped.
pub struct Throttle<'a> {
    pacing: &'a Pacing,
    index: u64,
}

impl Drop for Throttle<'_> {
    fn drop(&mut self) {
        self.pacing.speed_up_if(|awaited| awaited == self.index);
    }
}

impl Pacing {
    /// Throttles the first snapshot that covers the log up to `index`, to minimize its impact on clients.
    pub fn throttle(&self, index: u64) -> Throttle<'_> {
        let mut state = self.0.lock();
        if *state != State::Cancelled {
            *state = State::Awaited(index);
        }
        Throttle { pacing: self, index }
    }

    /// Stops throttling, including for a snapshot in progress.
    pub fn speed_up(&self) {
        self.speed_up_if(|_| true);
    }

    /// Makes the snapshot in progress and all later ones fail. Raft treats that as a failed disk, so it must
    /// have stopped.
    pub fn cancel(&self) {
        *self.0.lock() = State::Cancelled;
    }

    /// Returns the pace of a snapshot whose last entry has this index.
    pub(super) fn of(&self, index: u64) -> Pace {
        match *self.0.lock() {
            State::Awaited(awaited) if awaited <= index => Pace::Throttled,
            State::Awaited(_) | State::Full => Pace::Full,
            State::Cancelled => Pace::Cancelled,
        }
    }

    /// Records that a snapshot up to `index` exists. A backup may take long to notice that, and must not slow
    /// the next snapshot in the meantime.
    pub(super) fn published(&self, index: u64) {
        self.speed_up_if(|awaited| awaited <= index);
    }

    fn speed_up_if(&self, is_over: impl FnOnce(u64) -> bool) {
        let mut state = self.0.lock();
        if matches!(*state, State::Awaited(awaited) if is_over(awaited)) {
            *state = State::Full;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_snapshot_that_a_backup_waits_for_is_throttled() {
        let pacing = Pacing::default();
        let _waiting = pacing.throttle(10);
        assert_eq!((pacing.of(9), pacing.of(12)), (Pace::Full, Pace::Throttled));
        pacing.published(9);
        assert_eq!(pacing.of(12), Pace::Throttled);
        pacing.published(12);
        assert_eq!(pacing.of(20), Pace::Full);
    }

    #[test]
    fn a_cancelled_backup_lifts_only_its_own_throttle() {
        let pacing = Pacing::default();
        let (first, second) = (pacing.throttle(10), pacing.throttle(11));
        drop(first);
        assert_eq!(pacing.of(12), Pace::Throttled);
        drop(second);
        assert_eq!(pacing.of(12), Pace::Full);
    }
}
