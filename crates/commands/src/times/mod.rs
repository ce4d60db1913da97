//! When revisions were written. A cluster knows that only within a range (docs/adr/0018-recorded-times.md).
//!
//! `range` describes such a range, `typed` reads the times that people type, and `select` turns them into revisions.

mod range;
mod select;
#[cfg(test)]
mod tests;
mod typed;

use quorate_client::{Client, pb::v1::RevisionTime};
use quorate_types::{CallOptions, Error, Revision};

pub use self::{
    range::{TimeRange, utc},
    select::Selection,
    typed::TypedTime,
};

/// The times that a member or a backup knows.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// Times at which a revision was the newest, in ascending order.
    times: Vec<RevisionTime>,
    /// The newest revision, and the present time.
    now: RevisionTime,
}

impl Timeline {
    /// Creates the timeline of a store whose newest revision is `revision` at `now_ms`. Each of the `times` is a revision
    /// and a time at which it was the newest, in ascending order.
    pub fn new(
        times: impl IntoIterator<Item = (Revision, u64)>,
        revision: Revision,
        now_ms: u64,
    ) -> Timeline {
        let times =
            Vec::from_iter(times.into_iter().map(|(revision, unix_ms)| RevisionTime { revision, unix_ms }));

        // This clock may be behind that of the leader which recorded the last time.
        let unix_ms = now_ms.max(times.last().map_or(0, |last| last.unix_ms));
        Timeline { times, now: RevisionTime { revision, unix_ms } }
    }

    /// Reads the times from the leader, or else from any member.
    pub(crate) async fn read(client: &Client, options: CallOptions) -> Result<Timeline, Error> {
        let answer = client.times(options).await?;

        let times = answer.times.iter().map(|time| (time.revision, time.unix_ms));
        let revision = answer.header.map_or(0, |header| header.revision);
        Ok(Timeline::new(times, revision, answer.now_ms))
    }

    /// Reads the times for an answer that is useful without them. Call this after reading the answer's revisions.
    pub async fn if_available(client: &Client, options: CallOptions) -> Option<Timeline> {
        Timeline::read(client, options).await.ok()
    }

    /// The member's present time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now.unix_ms
    }

    /// Returns when a revision was written.
    pub fn time_of(&self, revision: Revision) -> TimeRange {
        let (before, after) =
            self.times.split_at(self.times.partition_point(|time| time.revision < revision));
        TimeRange::new(before.last().map(|time| time.unix_ms), after.first().unwrap_or(&self.now).unix_ms)
    }

    /// Returns the revisions that have a time, in ascending order. Some appear twice.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = Revision> {
        self.times.iter().map(|time| time.revision)
    }

    /// The oldest known time, rounded up to a second, so that it can be typed.
    pub(crate) fn oldest_ms(&self) -> u64 {
        self.times.first().unwrap_or(&self.now).unix_ms.next_multiple_of(1000)
    }
}
