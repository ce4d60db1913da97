//! A candidate that stays in an election: it campaigns again after a loss or an outage, and runs the leader's
//! work only while it leads.

use std::{future::Future, pin::pin};

use futures::{FutureExt, future::FusedFuture};
use quorate_types::{Error, ErrorClass, LockMode, LockProgress, WorkError, phrases::THE_LOCK};
use tokio::time::Instant;

use super::{
    acquire::{Miss, Policy, acquire, log_interruptions},
    backoff::Backoff,
    guard::LockGuard,
    loss::Loss,
    options::LockOptions,
    tenure::Tenure,
};
use crate::api::Api;

/// Stays in an election until `work` returns or `stop` resolves. `ElectRequest::run` has the rules.
pub(crate) async fn lead<A: Api, T, E: WorkError, W: Future<Output = Result<T, E>>>(
    api: &A,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    mut work: impl FnMut(Tenure<A>) -> W,
) -> Result<Option<T>, E> {
    let options = LockOptions { mode: LockMode::Exclusive, ..options };
    let mut stop = pin!(stop.fuse());
    let mut backoff = Backoff::default();

    loop {
        let guard = match lock_through_outages(api, options.clone(), &mut stop, log_interruptions()).await {
            Err(_) if stop.is_terminated() => return Ok(None),
            guard => guard?,
        };
        let tenure = guard.tenure();
        let elected = Instant::now();

        // Resign only after the work is dropped, so that it never runs beside the next leader's.
        let outcome = tokio::select! {
            biased;
            () = &mut stop => Some(Ok(None)),
            output = tenure.run(async { work(tenure.clone()).await }) => output.map(|output| output.map(Some)),
        };
        guard.end().await;

        // Campaign again only after a loss, or after an error that can heal.
        let error = match outcome {
            None => tenure.lost_error(),
            Some(Ok(output)) => return Ok(output),
            Some(Err(failure)) => match failure.store_error() {
                Some(error) if error.can_heal(api.fails_over()) => error.clone(),
                _ => return Err(failure),
            },
        };
        if tenure.loss() == Some(Loss::ShuttingDown) {
            return Err(Error::ShuttingDown.into());
        }
        tracing::warn!(%error, "no longer the leader: campaigning again");

        // Only work that keeps failing soon after the election is restarted more and more slowly.
        if elected.elapsed() > options.ttl {
            backoff = Backoff::default();
        }
        tokio::select! {
            paused = backoff.pause(tenure.shared_backend(), &error) => paused?,
            () = &mut stop => return Ok(None),
        }
    }
}

/// Acquires a lock, and starts over after each error that can heal. `report`
/// receives those errors, and the progress in the queue. `options.wait` limits all attempts together.
///
/// # Errors
/// `Deadline` if `options.wait` passes or `stop` resolves; any error that cannot heal.
pub async fn lock_through_outages<A: Api>(
    api: &A,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    report: impl FnMut(Result<&LockProgress, &Error>) + Send,
) -> Result<LockGuard<A>, Error> {
    acquire(api, options, Policy::CAMPAIGN, stop, report).await.map_err(|miss| match miss {
        Miss::KeptOut(_) => Error::deadline(THE_LOCK),
        miss => miss.into(),
    })
}
