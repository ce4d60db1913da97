//! How long a caller that gives up, or a process that exits, still waits for the cluster.

use std::{future::Future, time::Duration};

use quorate_types::{CallOptions, Error};
use tokio::time::{Instant, sleep, timeout_at};

use super::KeptLease;
use crate::api::Api;

/// The total time allowed for leaving a queue and closing a session. It is short enough that a wait for a lock
/// returns within a second of its time limit. A lease that cannot be revoked in this time is no longer renewed, and
/// expires.
pub(super) const LEAVING_TIME_MAX: Duration = Duration::from_millis(750);

/// How long a waiter that gives up waits for a response to its first revocation before it sends a second one.
const SECOND_CALL_AFTER: Duration = Duration::from_millis(150);

/// Runs one step of leaving, such as revoking a lease or closing a session. `since` is when the caller gave up, so all
/// its steps share one limit. Returns `None` if the step does not finish in time.
pub async fn leave<T>(since: Instant, step: impl Future<Output = T>) -> Option<T> {
    timeout_at(since + LEAVING_TIME_MAX, step).await.ok()
}

/// Revokes the lease of a waiter that gives up. Returns whether the cluster has confirmed that.
///
/// A call with the default timeout spends half of it on an unresponsive member before it tries another, which is
/// longer than the time allowed for leaving. The request is therefore hedged with a second call, whose short timeout
/// makes it fail over sooner. The first call keeps running, because a distant cluster may need longer to respond than
/// the second call's attempts allow.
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

/// Returns the timeout for a call made by a waiter that has `time_left`. The call should time out rather than be
/// cancelled, because a cancelled call cannot report why it failed. Within the client's own timeout, it gets at least
/// [`LEAVING_TIME_MAX`], so that a very short wait can still take a free lock.
pub(super) fn call_timeout(api: &impl Api, time_left: Option<Duration>) -> Option<Duration> {
    time_left.map(|left| left.max(LEAVING_TIME_MAX).min(api.effective_timeout(None)))
}
