//! Decides whether an answer was stale.
//!
//! An answer is stale if it lacks a write that had been acknowledged before its read began. A write that overlaps the
//! read does not count, because even a linearizable read may miss it. All times come from this process's clock, so
//! the decision trusts neither the members' clocks nor their evidence.

use std::time::{Duration, Instant};

use quorate_types::Revision;

/// The acknowledged writes of one key, oldest first. The writer's pauses and the longest run limit them to a few million.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(Vec<(Revision, Instant)>);

impl Acknowledged {
    /// Records that the write at `revision` was acknowledged no later than `at`.
    pub fn push(&mut self, revision: Revision, at: Instant) {
        self.0.push((revision, at));
    }

    /// Returns the revision of the newest write, or 0 if there is none.
    pub fn newest(&self) -> Revision {
        self.0.last().map_or(0, |(revision, _)| *revision)
    }

    /// Returns how long the data at `revision` had been out of date when a read `began`, or `None` if it was current.
    pub fn staleness(&self, revision: Revision, began: Instant) -> Option<Duration> {
        let seen = self.0.partition_point(|(written, _)| *written <= revision);
        let (_, first_missed) = self.0.get(seen)?;
        (*first_missed < began).then(|| began - *first_missed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_stale_from_the_acknowledgement_of_the_first_write_that_it_lacks() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut writes = Acknowledged::default();
        writes.push(5, at(100));
        writes.push(8, at(200));
        let stale_ms = |revision, began| writes.staleness(revision, at(began)).map(|age| age.as_millis());

        assert_eq!(stale_ms(8, 300), None, "it has the newest write");
        assert_eq!(stale_ms(9, 300), None, "it has a write that is not acknowledged yet");
        assert_eq!(stale_ms(5, 150), None, "the read began before the acknowledgement");
        assert_eq!(stale_ms(5, 230), Some(30));
        assert_eq!(stale_ms(1, 230), Some(130), "it lacks both writes");
    }
}
