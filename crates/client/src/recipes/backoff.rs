//! Retries the reads and watches that locks and elections use, so that they survive temporary outages such as
//! a leader change.

use std::{future::Future, time::Duration};

use futures::FutureExt;
use quorate_types::{Error, ErrorClass};
use tokio::time::sleep;

use crate::{backend::SharedBackend, holders};

/// The first pause. It doubles with each retry.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause, unless an overloaded member asks for more.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Retries a read, or the start of a watch, until it succeeds or fails permanently. The number of attempts is
/// unlimited: callers bound the time by dropping the future.
pub(super) async fn retry<T, F>(api: &SharedBackend, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut backoff = Backoff::default();
    wait_for_turn(api).await;

    loop {
        match attempt().await {
            Err(error) => backoff.pause_after(api, error).await?,
            answer => return answer,
        }
    }
}

/// During an outage, waits until it is over, or until it is this caller's turn to find that out.
pub(super) async fn wait_for_turn(api: &SharedBackend) {
    if let Some(turn) = api.turn_in_outage() {
        turn.await;
    }
}

/// Exponential backoff. Reset it to the default after a success.
#[derive(Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Pauses after a temporary error.
    ///
    /// # Errors
    /// Returns `error` itself if a retry cannot help.
    pub async fn pause_after(&mut self, api: &SharedBackend, error: Error) -> Result<(), Error> {
        if !error.is_temporary(api.fails_over()) {
            return Err(error);
        }

        tracing::debug!(%error, "waiting for the cluster");
        self.pause(api, &error).await
    }

    /// Pauses after an error, for at least as long as an overloaded member asks.
    ///
    /// # Errors
    /// The cause, as soon as an embedded member has ended.
    pub async fn pause(&mut self, api: &SharedBackend, error: &Error) -> Result<(), Error> {
        let required = match error {
            Error::Overloaded { retry_after, .. } => api.required_backoff(*retry_after),
            _ => Duration::ZERO,
        };

        tokio::select! {
            biased;
            cause = holders::end(api.holders()) => Err(cause),
            () = sleep(self.next_pause().max(required)).then(|()| wait_for_turn(api)) => Ok(()),
        }
    }

    fn next_pause(&mut self) -> Duration {
        let pause = PAUSE_MIN.saturating_mul(1 << self.failures.min(10)).min(PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        pause
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::{Client, call::failure::AttemptError};

    #[test]
    fn pauses_double_up_to_a_limit() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..8).map(|_| backoff.next_pause().as_millis()).collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1000, 1000]);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_is_respected_if_it_comes_from_a_member_and_not_from_a_breaker() {
        let retry_after = Duration::from_secs(4);
        let overloaded = || Error::Overloaded { what: "calls".into(), limit: 8, retry_after };
        for (failure, pause) in [
            (AttemptError::Other(overloaded()), retry_after),
            (AttemptError::HeldBack(overloaded()), PAUSE_MIN),
        ] {
            let (client, began) = (Client::connect(["a:1"]).expect("a client"), Instant::now());
            client.view().learn_failure("a:1", &failure, began);
            Backoff::default()
                .pause_after(&crate::backend::Handle::shared_backend(&client), failure.into())
                .await
                .expect("a temporary error");
            assert_eq!(began.elapsed(), pause);
        }
    }

    #[test]
    fn a_member_shutdown_is_retryable_for_a_client_but_not_for_a_node() {
        for error in [Error::ShuttingDown, Error::Stopped("its disk".into())] {
            assert!(!error.is_temporary(false), "{error:?}");
            assert!(error.is_temporary(true), "{error:?}");
        }
        assert!(!Error::LeaseNotFound(7).is_temporary(true));
    }
}
