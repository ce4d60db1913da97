//! How long a caller that gives up, or a process that exits, still waits for the cluster.

use std::{future::Future, time::Duration};

use tokio::time::{Instant, timeout_at};

use crate::backend::SharedBackend;

/// The total time allowed for leaving a queue and closing a session. It is short enough that a wait for a lock
/// returns within a second of its time limit. A lease that cannot be revoked in this time is no longer renewed, and
/// expires.
pub(super) const LEAVING_TIME_MAX: Duration = Duration::from_millis(750);

/// Runs one step of leaving, such as revoking a lease or closing a session. `since` is when the caller gave up, so all
/// its steps share one limit. Returns `None` if the step does not finish in time.
pub async fn leave<T>(since: Instant, step: impl Future<Output = T>) -> Option<T> {
    timeout_at(since + LEAVING_TIME_MAX, step).await.ok()
}

/// Returns the timeout for a call made by a waiter that has `time_left`. The call should time out rather than be
/// cancelled, because a cancelled call cannot report why it failed. Within the client's own timeout, it gets at least
/// [`LEAVING_TIME_MAX`], so that a very short wait can still take a free lock.
pub(super) fn call_timeout(api: &SharedBackend, time_left: Option<Duration>) -> Option<Duration> {
    time_left.map(|left| left.max(LEAVING_TIME_MAX).min(api.timeout(None)))
}
