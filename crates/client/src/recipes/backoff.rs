//! Retries the reads and watches that locks and elections use, so that they survive temporary outages such as
//! a leader change.

use std::{future::Future, time::Duration};

use quorate_types::Error;
use tokio::time::sleep;

use crate::{api::Api, breaker};

/// The first pause. It doubles with each retry.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause, unless an overloaded member asks for more.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Retries a read, or the start of a watch, until it succeeds or fails permanently. The number of attempts is
/// unlimited: callers bound the time by dropping the future.
pub(super) async fn retry<A: Api, T, F>(api: &A, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut backoff = Backoff::default();
    loop {
        match attempt().await {
            Err(error) => backoff.pause_after(api, error).await?,
            answer => return answer,
        }
    }
}

/// Exponential backoff. Reset it to the default after a success.
#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Pauses after a temporary error.
    ///
    /// # Errors
    /// Returns `error` itself if a retry cannot help.
    pub async fn pause_after<A: Api>(&mut self, api: &A, error: Error) -> Result<(), Error> {
        if !is_temporary(&error, api.fails_over()) {
            return Err(error);
        }
        tracing::debug!(%error, "waiting for the cluster");
        sleep(self.next_pause(&error)).await;
        Ok(())
    }

    fn next_pause(&mut self, error: &Error) -> Duration {
        let pause = PAUSE_MIN.saturating_mul(1 << self.failures.min(10)).min(PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        match error {
            // Ignore `retry_after`: a circuit breaker blocks one member, and the retry can use another.
            _ if breaker::is_refusal(error) => pause,
            Error::Overloaded { retry_after, .. } => pause.max(*retry_after),
            _ => pause,
        }
    }
}

/// Whether the same read or watch may succeed later. A member shutdown is a temporary error only for callers
/// that fail over to another member.
fn is_temporary(error: &Error, fails_over: bool) -> bool {
    match error {
        Error::NoLeader
        | Error::NoQuorum
        | Error::NotReady(_)
        | Error::NotLeader { .. }
        | Error::Overloaded { .. }
        | Error::Deadline { .. }
        | Error::Connection { .. } => true,
        Error::ShuttingDown | Error::Stopped(_) => fails_over,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_respect_retry_after() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..8).map(|_| backoff.next_pause(&Error::NoLeader).as_millis()).collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1000, 1000]);
        let retry_after = Duration::from_secs(5);
        let overloaded = Error::Overloaded { what: "limits.watches_max".into(), limit: 1, retry_after };
        assert_eq!(backoff.next_pause(&overloaded), retry_after);
        assert_eq!(Backoff::default().next_pause(&overloaded), retry_after);
        let what = "the number of unanswered calls to a:1".into();
        assert_eq!(
            Backoff::default().next_pause(&Error::Overloaded { what, limit: 8, retry_after }),
            PAUSE_MIN
        );
    }

    #[test]
    fn a_member_shutdown_is_retryable_for_a_client_but_not_for_a_node() {
        for error in [Error::ShuttingDown, Error::Stopped("its disk".into())] {
            assert!(!is_temporary(&error, false), "{error:?}");
            assert!(is_temporary(&error, true), "{error:?}");
        }
        assert!(!is_temporary(&Error::LeaseNotFound(7), true));
    }
}
