//! Records the time in the log, so that a backup can be restored to a point in time, and the age of the history
//! survives a restart.
//!
//! Every few seconds, the leader proposes its current time if clients have written since the last record.
//! The state machine stores the time with the newest revision ([`quorate_store::state::RevisionTimes`]).
//! At every tick, the leader also notes the time in its memory, which tells more exactly when a revision was written.

use std::{sync::Arc, time::Duration};

use quorate_store::state::Operation;
use quorate_telemetry::debug;
use quorate_types::{Error, FIRST_REVISION};
use tokio::time::timeout;

use super::Writes;
use crate::base::{IDLE_TICK, is_clock_set};

/// The interval between records. A restore to a recent time can miss the writes of up to one interval before it.
/// The state keeps older times further apart.
const INTERVAL: Duration = Duration::from_secs(5);

/// The timeout for committing a record.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Records the time periodically while this member is the leader. Runs until the member stops.
pub async fn record_periodically(writes: Arc<Writes>) -> ! {
    // The first interval of an empty store begins now. Any other store continues from its last record.
    if writes.state.view().revision <= FIRST_REVISION {
        let noting = async {
            loop {
                writes.note_time();
                writes.base.tick(IDLE_TICK).await;
            }
        };
        let _: Result<!, _> = timeout(INTERVAL, noting).await;
    }

    loop {
        writes.note_time();
        writes.record_time_if_due().await;
        writes.base.tick(IDLE_TICK).await;
    }
}

impl Writes {
    /// Notes the time if this member leads. Until a new leader has caught up, its revision is not the newest.
    fn note_time(&self) {
        let now = self.base.env.clock().since_1970();
        if let Some(term) = self.leadership.leading_term()
            && self.leadership.has_applied_earlier_terms()
            && is_clock_set(now)
        {
            self.state.note_time(term, now.as_millis() as u64);
        }
    }

    /// Records the time if this member leads, the last record is an interval old, and clients have written since.
    pub async fn record_time_if_due(&self) {
        let now = self.base.env.clock().since_1970();
        if !is_clock_set(now) {
            // This time would replace all recorded ones, and make the whole history look old.
            return;
        }

        let last = self.state.times().last();

        // Ticks are not exact, and the wall clock may have gone back.
        let age = last.map(|last| now.abs_diff(Duration::from_millis(last.unix_ms)));
        let is_due = age.is_none_or(|age| age > INTERVAL - IDLE_TICK / 2);
        let has_news = self.state.view().revision > last.map_or(FIRST_REVISION, |last| last.revision);
        if !(is_due && has_news && self.leadership.leads()) {
            return;
        }

        let call = self.base.begin_internal(TIMEOUT);
        let command = call.command(Operation::Time { unix_ms: now.as_millis() as u64 });
        if let Err(attempt) = self.propose_internal(command, &call).await {
            // The next record covers the same writes.
            debug!(error = %Error::from(attempt), "the time was not recorded");
        }
    }
}
