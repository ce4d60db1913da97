//! Records the time in the log, so that a backup can be restored to a point in time.
//!
//! Every few seconds, the leader proposes its current time if clients have written since the last record.
//! The state machine stores the time with the newest revision ([`quorate_store::state::RevisionTimes`]).

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_store::state::Operation;
use quorate_telemetry::debug;
use quorate_types::{Error, FIRST_REVISION};
use tokio::time::sleep;

use super::Writes;

/// The minimum interval between records. A point-in-time restore can miss writes made up to one interval
/// before the requested time.
const INTERVAL: Duration = Duration::from_secs(5);

/// The timeout for committing a record.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Records the time periodically while this member is the leader. Runs until the member stops.
pub async fn record_periodically(writes: Arc<Writes>) -> Infallible {
    loop {
        sleep(INTERVAL).await;
        let recorded = writes.state.times().last().map_or(FIRST_REVISION, |last| last.revision);
        if writes.leadership.leads()
            && writes.state.view().revision > recorded
            && let Err(error) = writes.propose_time().await
        {
            // The next record covers the same writes.
            debug!(%error, "the time was not recorded");
        }
    }
}

impl Writes {
    async fn propose_time(&self) -> Result<(), Error> {
        let call = self.base.begin_internal(TIMEOUT);
        let unix_ms = self.base.env.clock().since_1970().as_millis() as u64;
        self.propose_internal(call.command(Operation::Time { unix_ms }), &call).await?;
        Ok(())
    }
}
