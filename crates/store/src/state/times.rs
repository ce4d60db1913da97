//! Records when the store reached a given revision, so that a backup can be restored to a point in time.
//!
//! The state machine has no clock. While clients are writing, the leader proposes its wall-clock time every
//! few seconds, and the state machine stores it with the newest revision (`docs/adr/0018-recorded-times.md`).

use std::sync::Arc;

use quorate_types::Revision;

use super::{
    Corruption,
    format::codec::{self, Input, Malformed, put_varint},
};
use crate::storage::{Batch, Engine, Key};

const VERSION: u8 = 1;

/// The maximum number of recorded times. When there are more, [`least_useful`] chooses the one to drop.
const TIMES_MAX: usize = 1024;

/// A revision, and a time at which it was the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionTime {
    pub revision: Revision,
    /// Milliseconds since the Unix epoch, according to the leader that proposed this time.
    pub unix_ms: u64,
}

/// The recorded times, with both revisions and times in ascending order. Clones share one allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionTimes(Arc<Vec<RevisionTime>>);

impl RevisionTimes {
    pub fn first(&self) -> Option<RevisionTime> {
        self.0.first().copied()
    }

    pub fn last(&self) -> Option<RevisionTime> {
        self.0.last().copied()
    }

    pub fn as_slice(&self) -> &[RevisionTime] {
        &self.0
    }

    /// Returns the newest recorded time that is not later than `unix_ms`.
    pub fn at(&self, unix_ms: u64) -> Option<RevisionTime> {
        let later = self.0.partition_point(|recorded| recorded.unix_ms <= unix_ms);
        later.checked_sub(1).map(|newest| self.0[newest])
    }

    /// Returns the recorded times whose revision is at least `first`.
    pub fn since(&self, first: Revision) -> RevisionTimes {
        RevisionTimes(Arc::new(self.0.iter().filter(|time| time.revision >= first).copied().collect()))
    }

    /// Records a time, and removes the times of compacted revisions.
    ///
    /// The clock can go backwards when it is corrected, or when another member becomes the leader. In that
    /// case the new time replaces all later times, so a clock that was ahead does no lasting harm.
    pub(super) fn record(&mut self, time: RevisionTime, compact_revision: Revision) {
        let times = Arc::make_mut(&mut self.0);
        times.retain(|old| old.revision >= compact_revision && old.unix_ms < time.unix_ms);
        if times.last().is_some_and(|last| last.revision >= time.revision) {
            return;
        }
        times.push(time);

        if times.len() > TIMES_MAX
            && let Some(at) = least_useful(times)
        {
            times.remove(at);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut last = RevisionTime { revision: 0, unix_ms: 0 };
        for time in self.0.iter() {
            put_varint(out, time.revision - last.revision);
            put_varint(out, time.unix_ms - last.unix_ms);
            last = *time;
        }
    }

    /// Decodes the output of [`RevisionTimes::encode`], which extends to the end of the input.
    pub(super) fn decode(input: &mut Input) -> Result<RevisionTimes, Malformed> {
        let (mut times, mut last) = (Vec::new(), RevisionTime { revision: 0, unix_ms: 0 });
        while !input.is_empty() {
            let sum = |last: u64, more: u64| last.checked_add(more).ok_or(Malformed("a time overflows"));
            last.revision = sum(last.revision, input.varint()?)?;
            last.unix_ms = sum(last.unix_ms, input.varint()?)?;
            times.push(last);
        }
        Ok(RevisionTimes(Arc::new(times)))
    }

    pub(super) fn load(engine: &dyn Engine) -> Result<RevisionTimes, Corruption> {
        let Some(sealed) = engine.get(&Key::Times.encode())? else { return Ok(RevisionTimes::default()) };
        let decoded = codec::open(&sealed, VERSION).and_then(|(_, mut input)| Self::decode(&mut input));
        decoded.map_err(|why| Corruption::damaged("times of revisions", why))
    }

    pub(super) fn put(&self, batch: &mut Batch) {
        let mut out = codec::unsealed(8 * self.0.len());
        self.encode(&mut out);
        batch.put(Key::Times.encode(), codec::seal(out, VERSION));
    }
}

/// Returns the position of the time whose removal leaves the smallest gap in proportion to its age. Gaps therefore grow
/// with age, and recent times stay precise however long the history is. The first and the last time are never chosen.
///
/// Unlike the other rules of `apply`, this one is not part of the log format, and members may differ in it. So no hash
/// and no command's result may ever depend on the recorded times.
fn least_useful(times: &[RevisionTime]) -> Option<usize> {
    let newest_ms = times.last()?.unix_ms;
    let relative_gap = |at: &usize| {
        let (start_ms, end_ms) = (times[at - 1].unix_ms, times[at + 1].unix_ms);
        // A fixed-point fraction. The age is not 0, because the newest time is later than all others.
        (u128::from(end_ms - start_ms) << 32) / u128::from(newest_ms - start_ms)
    };
    (1..times.len() - 1).min_by_key(relative_gap)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(times: &[(Revision, u64)], compact_revision: Revision) -> RevisionTimes {
        let mut all = RevisionTimes::default();
        for (revision, unix_ms) in times {
            all.record(RevisionTime { revision: *revision, unix_ms: *unix_ms }, compact_revision);
        }
        all
    }

    fn revision_at(times: &RevisionTimes, unix_ms: u64) -> Revision {
        times.at(unix_ms).map_or(0, |time| time.revision)
    }

    #[test]
    fn lookup_returns_the_newest_revision_at_or_before_a_time() {
        let times = recorded(&[(10, 100), (20, 200), (30, 300)], 1);
        let found = [99, 100, 199, 200, 1000].map(|time| revision_at(&times, time));
        assert_eq!(found, [0, 10, 10, 20, 30]);
    }

    #[test]
    fn a_clock_that_was_ahead_has_no_effect_on_later_times() {
        let times = recorded(&[(10, 100), (20, 999_999), (30, 300)], 1);
        assert_eq!(times, recorded(&[(10, 100), (30, 300)], 1));
    }

    #[test]
    fn a_revision_keeps_its_first_time_while_nothing_is_written() {
        assert_eq!(recorded(&[(10, 100), (10, 200)], 1), recorded(&[(10, 100)], 1));
    }

    #[test]
    fn times_of_compacted_revisions_are_removed() {
        assert_eq!(recorded(&[(10, 100), (20, 200), (30, 300)], 20), recorded(&[(20, 200), (30, 300)], 1));
    }

    #[test]
    fn gaps_grow_with_age_and_recent_times_stay_precise() {
        // The history is about six hours, two weeks and a year long.
        for interval_ms in [5000, 300_000, 8_000_000] {
            let all: Vec<_> = (1..=4 * TIMES_MAX as u64).map(|at| (at, interval_ms * at)).collect();
            let (newest, newest_ms) = all[all.len() - 1];

            let times = recorded(&all, 1);
            assert_eq!(times.0.len(), TIMES_MAX);
            assert_eq!(times.first(), Some(RevisionTime { revision: 1, unix_ms: interval_ms }));
            assert_eq!(times.last(), Some(RevisionTime { revision: newest, unix_ms: newest_ms }));

            for pair in times.0.windows(2) {
                let (gap_ms, age_ms) = (pair[1].unix_ms - pair[0].unix_ms, newest_ms - pair[0].unix_ms);
                assert!(gap_ms <= interval_ms.max(age_ms / 100), "{gap_ms} ms at the age of {age_ms} ms");
            }
        }
    }

    #[test]
    fn a_burst_after_a_long_history_keeps_its_times() {
        let slow = (1..=2 * TIMES_MAX as u64).map(|at| (at, 600_000 * at));
        let burst = Vec::from_iter((1..=60).map(|at| (10_000 + at, 2_000_000_000 + 5000 * at)));

        let times = recorded(&Vec::from_iter(slow.chain(burst.clone())), 1);
        assert_eq!(times.since(10_000), recorded(&burst, 1));
    }

    #[test]
    fn times_round_trip() {
        let times = recorded(&[(10, 1_782_000_000_000), (2000, 1_782_000_005_000)], 1);
        let mut encoded = Vec::new();
        times.encode(&mut encoded);
        assert_eq!(RevisionTimes::decode(&mut Input::new(&encoded.into())), Ok(times));
    }
}
