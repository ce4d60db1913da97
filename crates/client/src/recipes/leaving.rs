//! How long a caller that gives up, or a process that exits, still waits for the cluster.

use std::{future::Future, time::Duration};

use quorate_types::{CallOptions, Error};
use tokio::time::{Instant, sleep, timeout_at};

use super::KeptLease;
use crate::api::Api;

/// The time for leaving a queue and closing a session. It is short enough for a wait to end within a second of its
/// time. A lease that cannot be revoked by then is no longer renewed, and expires.
pub(super) const LEAVING_TIME_MAX: Duration = Duration::from_millis(750);

/// How long a waiter that leaves waits for the first answer.
const SECOND_CALL_AFTER: Duration = Duration::from_millis(150);

/// Runs one step of leaving, such as revoking a lease or closing a session. `since` is when the caller gave up, so all
/// its steps share one limit. Returns `None` if the step does not finish in time.
pub async fn leave<T>(since: Instant, step: impl Future<Output = T>) -> Option<T> {
    timeout_at(since + LEAVING_TIME_MAX, step).await.ok()
}

/// Revokes the lease of a waiter that gives up. Returns whether the cluster has confirmed that.
///
/// A call waits half its timeout for a member that hangs, which is longer than the time to leave. So a second call with a
/// short timeout follows. It cannot replace the first, which a distant cluster needs.
pub(super) async fn leave_queue<A: Api>(since: Instant, lease: KeptLease<A>) -> bool {
    let (api, id) = (lease.api().clone(), lease.id());
    let hurried = async {
        sleep(SECOND_CALL_AFTER).await;
        let options =
            CallOptions { timeout: Some(LEAVING_TIME_MAX - SECOND_CALL_AFTER), ..CallOptions::default() };
        matches!(api.revoke(id, options).await, Ok(_) | Err(Error::LeaseNotFound(_)))
    };
    let either = async {
        tokio::select! {
            biased;
            is_gone = lease.revoke() => is_gone,
            true = hurried => true,
        }
    };
    leave(since, either).await == Some(true)
}

/// The timeout of a call by a waiter that has `time_left`. The call must end by itself, because only then does it report
/// why it failed. It gets at least [`LEAVING_TIME_MAX`], so that a very short wait can still take a free lock.
pub(super) fn call_timeout(api: &impl Api, time_left: Option<Duration>) -> Option<Duration> {
    time_left.map(|left| left.max(LEAVING_TIME_MAX).min(api.effective_timeout(None)))
}
