//! How long a caller that gives up, or a process that exits, still waits for the cluster.

use std::{future::Future, time::Duration};

use tokio::time::{Instant, timeout_at};

use crate::api::Api;

/// The time for leaving a queue and closing a session. It is short enough for a wait to end within a second of its
/// time. A lease that cannot be revoked by then is no longer renewed, and expires.
pub(super) const LEAVING_TIME_MAX: Duration = Duration::from_millis(750);

/// Runs one step of leaving, such as revoking a lease or closing a session. `since` is when the caller gave up, so all
/// its steps share one limit. Returns `None` if the step does not finish in time.
pub async fn leave<T>(since: Instant, step: impl Future<Output = T>) -> Option<T> {
    timeout_at(since + LEAVING_TIME_MAX, step).await.ok()
}

/// The timeout of a call by a waiter that has `time_left`. The call must end by itself, because only then does it report
/// why it failed. It gets at least [`LEAVING_TIME_MAX`], so that a very short wait can still take a free lock.
pub(super) fn call_timeout(api: &impl Api, time_left: Option<Duration>) -> Option<Duration> {
    time_left.map(|left| left.max(LEAVING_TIME_MAX).min(api.effective_timeout(None)))
}
