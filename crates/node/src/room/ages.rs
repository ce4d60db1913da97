//! Tells how old each revision is, by this member's own clock.
//!
//! Every member samples its revision, and the leader compacts by its own samples. One that has started recently waits
//! until they are old enough. Leader changes, delays and restarts therefore never discard history early.

use std::{collections::VecDeque, time::Duration};

use quorate_common::env::Moment;
use quorate_types::Revision;

/// The number of samples per period that is kept. Each can cause a compaction, which scans the whole state. As a
/// result, history is kept up to a quarter longer than configured.
const COMPACTIONS: u32 = 4;

/// Maximum number of records. It is reached only if the clock stops.
const RECORDS_MAX: usize = 2 * COMPACTIONS as usize;

/// Timestamped samples of this member's revision.
pub(super) struct Records {
    kept: Duration,
    reached: VecDeque<(Moment, Revision)>,
}

impl Records {
    pub fn new(kept: Duration) -> Records {
        Records { kept, reached: VecDeque::new() }
    }

    /// Takes a sample if one is due. Returns the newest revision that was reached at least `kept` ago.
    pub fn sample(&mut self, now: Moment, revision: Revision) -> Option<Revision> {
        let is_due = self.reached.back().is_none_or(|(at, _)| now.since(*at) >= self.kept / COMPACTIONS);
        if is_due { self.add(now, revision) } else { self.newest_old(now) }
    }

    /// Adds the current revision. Returns the newest one that was reached at least `kept` ago.
    fn add(&mut self, now: Moment, revision: Revision) -> Option<Revision> {
        if self.reached.len() < RECORDS_MAX {
            self.reached.push_back((now, revision));
        }
        self.newest_old(now)
    }

    fn newest_old(&mut self, now: Moment) -> Option<Revision> {
        let is_old = |(at, _): &(Moment, Revision)| now.since(*at) >= self.kept;
        while self.reached.get(1).is_some_and(is_old) {
            self.reached.pop_front();
        }
        self.reached.front().filter(|record| is_old(record)).map(|(_, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_history_older_than_the_retention_period_is_compacted() {
        let at = |minutes: u64| Moment::from_origin(Duration::from_secs(minutes * 60));
        let mut records = Records { kept: Duration::from_secs(3600), reached: VecDeque::new() };
        for (minute, revision) in [(0, 10), (15, 20), (30, 30), (45, 40), (59, 50)] {
            assert_eq!(records.add(at(minute), revision), None, "after {minute} minutes");
        }
        assert_eq!(records.add(at(60), 60), Some(10));
        assert_eq!(records.add(at(74), 70), Some(10));
        // Time jumps ahead, as it does when the machine is suspended.
        assert_eq!(records.add(at(119), 80), Some(50));
        assert_eq!(records.add(at(500), 80), Some(80));
    }

    #[test]
    fn records_stay_bounded_if_the_clock_stops() {
        let mut records = Records { kept: Duration::from_secs(3600), reached: VecDeque::new() };
        for revision in 1..1000 {
            assert_eq!(records.add(Moment::from_origin(Duration::ZERO), revision), None);
        }
        assert_eq!(records.reached.len(), RECORDS_MAX);
    }
}
