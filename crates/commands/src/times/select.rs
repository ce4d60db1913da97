//! Turns the value of `--time` into a revision, for `export` and `restore`.

use std::ops::RangeInclusive;

use quorate_client::pb::v1::RevisionTime;
use quorate_types::Revision;

use super::{TimeRange, Timeline, TypedTime, utc};

/// A time this far in the future still means the present, because it may come from a clock that is ahead.
const CLOCK_SKEW_MS: u64 = 5000;

/// The revision that stands for a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The requested time, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The newest revision that had certainly been written at that time.
    pub revision: Revision,
    /// The known time at which `revision` was the newest.
    pub reached_ms: u64,
    /// The following revisions that may also have been written by the requested time. Often empty.
    pub(super) doubtful: RangeInclusive<Revision>,
    /// When the `doubtful` revisions were written.
    written: TimeRange,
}

impl Timeline {
    /// Selects the newest revision that had certainly been written at a time.
    ///
    /// # Errors
    /// Rejects a time that is ambiguous, in the future, or older than all known ones. The message names the available times.
    pub fn select(&self, time: TypedTime) -> Result<Selection, String> {
        let now_ms = self.now.unix_ms;
        let rejected = |why: String| {
            let (oldest, now) = (utc(self.oldest_ms()), utc(now_ms.max(self.oldest_ms())));
            format!("{why}. The available times are {oldest} to {now}")
        };

        let unix_ms = match time {
            TypedTime::At(unix_ms) => unix_ms,
            TypedTime::Ago(age) => now_ms.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX)),
            TypedTime::Ambiguous(why) => return Err(rejected(why)),
        };
        if unix_ms > now_ms.saturating_add(CLOCK_SKEW_MS) {
            return Err(rejected(format!("{} is in the future", utc(unix_ms))));
        }

        let known = || self.times.iter().chain([&self.now]);
        let Some(&RevisionTime { revision, .. }) = known().rfind(|time| time.unix_ms <= unix_ms) else {
            return Err(rejected(format!("{} is too old", utc(unix_ms))));
        };
        let reached = known().find(|time| time.revision == revision).unwrap_or(&self.now);
        let next = known().find(|time| time.unix_ms >= unix_ms).unwrap_or(&self.now);

        Ok(Selection {
            unix_ms,
            revision,
            reached_ms: reached.unix_ms,
            doubtful: revision + 1..=next.revision,
            written: self.time_of(next.revision),
        })
    }
}

impl Selection {
    /// Returns a note that names the revisions which are left out although they may be earlier than the requested time.
    pub fn left_out(&self) -> Option<String> {
        if self.doubtful.is_empty() {
            return None;
        }

        let (first, last) = (self.doubtful.start(), self.doubtful.end());
        let revisions =
            if first == last { format!("revision {first}") } else { format!("revisions {first}..{last}") };
        Some(format!(
            "this leaves out {revisions}, which may be earlier or later than the requested time ({}). To choose \
             exactly, use --revision",
            self.written
        ))
    }
}
