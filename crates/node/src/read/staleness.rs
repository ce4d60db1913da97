//! Bounds on how stale this member's state can be, proved with its own clock alone.
//!
//! Each bound is a read index together with the moment just before it was requested. A quorum confirmed the
//! index after that moment, so every write that was acknowledged before that moment is at or below the index.
//! Once the member has applied the index, its state was up to date as of that moment or later. A heartbeat
//! would prove nothing: a partitioned leader keeps sending them.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use quorate_common::env::Moment;

/// The maximum number of bounds. Beyond it, every other bound is dropped, so a member that lags far
/// behind reports a slightly looser bound than necessary.
const KEPT_MAX: usize = 256;

/// The staleness bounds of one member.
#[derive(Default)]
pub struct StalenessBounds {
    /// The bounds as (request time, read index) pairs, oldest first.
    kept: Mutex<VecDeque<(Moment, u64)>>,
}

impl StalenessBounds {
    /// Records that a quorum confirmed `index` after `requested`.
    pub fn add(&self, requested: Moment, index: u64) {
        let mut kept = self.kept.lock();
        let at = kept.partition_point(|(moment, _)| *moment < requested);
        kept.insert(at, (requested, index));
        if kept.len() > KEPT_MAX {
            let mut odd = false;
            kept.retain(|_| {
                odd = !odd;
                odd
            });
        }
    }

    /// The maximum age of a state that has applied the log up to `applied`. `None` if no bound applies.
    pub fn staleness(&self, now: Moment, applied: u64) -> Option<Duration> {
        let mut kept = self.kept.lock();
        let newest = kept.iter().rposition(|(_, index)| *index <= applied)?;
        kept.drain(..newest);
        kept.front().map(|(requested, _)| now.since(*requested))
    }

    /// When the newest bound was requested, whether or not it has been applied.
    pub fn newest(&self) -> Option<Moment> {
        self.kept.lock().back().map(|(requested, _)| *requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_origin(Duration::from_millis(ms))
    }

    #[test]
    fn age_is_measured_from_when_the_newest_applied_bound_was_requested() {
        let staleness = StalenessBounds::default();
        assert_eq!(staleness.staleness(at(5), 100), None, "nothing is proved without a bound");
        staleness.add(at(10), 7);
        staleness.add(at(20), 9);
        assert_eq!(staleness.staleness(at(25), 6), None, "not applied yet");
        assert_eq!(staleness.staleness(at(25), 7), Some(Duration::from_millis(15)));
        assert_eq!(staleness.staleness(at(25), 9), Some(Duration::from_millis(5)));
        assert_eq!(staleness.staleness(at(90), 12), Some(Duration::from_millis(70)), "age grows");
    }

    #[test]
    fn a_late_answer_does_not_replace_a_newer_bound() {
        let staleness = StalenessBounds::default();
        staleness.add(at(20), 9);
        staleness.add(at(10), 7);
        assert_eq!(staleness.staleness(at(30), 9), Some(Duration::from_millis(10)));
    }

    #[test]
    fn a_lagging_member_keeps_a_limited_number_of_bounds() {
        let staleness = StalenessBounds::default();
        for i in 0..1000 {
            staleness.add(at(i), i + 10);
        }
        assert!(staleness.kept.lock().len() <= KEPT_MAX);
        let age = |applied| staleness.staleness(at(1000), applied).map(|age| age.as_millis());
        assert_eq!(age(10), Some(1000), "the oldest bound is kept");
        assert!(age(510).is_some_and(|age| (500..600).contains(&age)), "an intermediate bound is kept");
        assert!(age(2000).is_some_and(|age| age < 100), "a recent bound is kept");
    }
}
