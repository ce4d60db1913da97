//! A candidate that stays in an election: it campaigns again after a loss or an outage, and runs the leader's
//! work only while it leads.

use std::{future::Future, pin::pin, time::Duration};

use futures::{FutureExt, future::FusedFuture};
use quorate_types::{Error, LockMode, LockProgress};
use tokio::time::{Instant, sleep};

use super::{
    LockGuard, LockOptions, Recipes, Tenure,
    backoff::{Backoff, can_heal},
    lock::THE_LOCK,
};
use crate::api::Api;

/// Implements [`Recipes::lead_until`].
pub(super) async fn lead<A: Api, T, W: Future<Output = Result<T, Error>>>(
    api: &A,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    mut work: impl FnMut(Tenure<A>) -> W,
) -> Result<Option<T>, Error> {
    let options = LockOptions { mode: LockMode::Exclusive, ..options };
    let mut stop = pin!(stop.fuse());
    let mut backoff = Backoff::default();
    loop {
        let guard = match lock_through_outages(api, options.clone(), &mut stop, log_failure).await {
            Err(_) if stop.is_terminated() => return Ok(None),
            guard => guard?,
        };
        let (tenure, elected) = (guard.tenure(), Instant::now());
        let outcome = tokio::select! {
            biased;
            () = &mut stop => Ok(None),
            // Inside the block, `work` is not even called if the tenure is already over.
            output = tenure.run(async { work(tenure.clone()).await }) => {
                output.unwrap_or_else(|| Err(tenure.lost_error())).map(Some)
            }
        };
        guard.end().await;
        let error = match outcome {
            Err(error) if can_heal(&error, api.fails_over()) => error,
            outcome => return outcome,
        };
        tracing::warn!(%error, "no longer the leader: campaigning again");
        // Only work that keeps failing soon after the election is restarted more and more slowly.
        if elected.elapsed() > options.ttl {
            backoff = Backoff::default();
        }
        tokio::select! {
            () = backoff.pause(api, &error) => {}
            () = &mut stop => return Ok(None),
        }
    }
}

fn log_failure(progress: Result<&LockProgress, &Error>) {
    if let Err(error) = progress {
        tracing::warn!(%error, "cannot campaign: trying again");
    }
}

/// Acquires a lock like [`Recipes::lock_until`], but starts over after each error that can heal. `report`
/// receives those errors, and the progress in the queue. `options.wait` limits all attempts together.
///
/// # Errors
/// `Deadline` if `options.wait` passes or `stop` resolves; any error that cannot heal.
pub async fn lock_through_outages<A: Api>(
    api: &A,
    mut options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    mut report: impl FnMut(Result<&LockProgress, &Error>) + Send,
) -> Result<LockGuard<A>, Error> {
    let timed_out = sleep(options.wait.take().unwrap_or(Duration::MAX));
    let give_up = async {
        tokio::select! {
            () = stop => {}
            () = timed_out => {}
        }
    };
    let mut give_up = pin!(give_up.fuse());
    let mut backoff = Backoff::default();
    loop {
        let error = match api.lock_until(options.clone(), &mut give_up, |progress| report(Ok(progress))).await
        {
            Err(error) if !give_up.is_terminated() && can_heal(&error, api.fails_over()) => error,
            result => return result,
        };
        report(Err(&error));
        tokio::select! {
            () = backoff.pause(api, &error) => {}
            () = &mut give_up => return Err(Error::deadline(THE_LOCK)),
        }
    }
}
