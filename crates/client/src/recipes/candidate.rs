//! A candidate that stays in an election: it campaigns again after a loss or an outage, and runs the leader's
//! work only while it leads.

use std::{
    future::Future,
    ops::ControlFlow,
    pin::{Pin, pin},
};

use futures::{
    FutureExt,
    future::{Fuse, FusedFuture},
};
use quorate_types::{Error, LockMode, LockProgress, WorkError};
use tokio::time::Instant;

use super::{
    LockGuard, LockOptions, Tenure,
    acquire::{Miss, Policy, acquire},
    backoff::Backoff,
    lock::THE_LOCK,
};
use crate::api::Api;

/// Implements [`Recipes::lead_until`](super::Recipes::lead_until).
pub(super) async fn lead<A: Api, T, W: Future<Output = Result<T, Error>>>(
    api: &A,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    mut work: impl FnMut(Tenure<A>) -> W,
) -> Result<Option<T>, Error> {
    let stop = pin!(stop.fuse());
    let mut candidate = Candidate::new(api, options, stop);
    while let Some(guard) = candidate.campaign().await? {
        let tenure = guard.tenure();
        if let ControlFlow::Break(outcome) = candidate.serve(guard, async { work(tenure).await }).await {
            return outcome;
        }
    }
    Ok(None)
}

/// Like [`lead`], for work whose futures borrow from its closure. A trait method cannot require those to be `Send`.
pub(crate) async fn run<A: Api, T, E: WorkError>(
    api: &A,
    options: LockOptions,
    stop: impl Future<Output = ()> + Send,
    mut work: impl AsyncFnMut(Tenure<A>) -> Result<T, E>,
) -> Result<Option<T>, E> {
    let stop = pin!(stop.fuse());
    let mut candidate = Candidate::new(api, options, stop);
    while let Some(guard) = candidate.campaign().await? {
        let tenure = guard.tenure();
        if let ControlFlow::Break(outcome) = candidate.serve(guard, async { work(tenure).await }).await {
            return outcome;
        }
    }
    Ok(None)
}

struct Candidate<'a, A, S> {
    api: &'a A,
    options: LockOptions,
    stop: Pin<&'a mut Fuse<S>>,
    backoff: Backoff,
}

impl<'a, A: Api, S: Future<Output = ()> + Send> Candidate<'a, A, S> {
    fn new(api: &'a A, options: LockOptions, stop: Pin<&'a mut Fuse<S>>) -> Self {
        Candidate {
            api,
            options: LockOptions { mode: LockMode::Exclusive, ..options },
            stop,
            backoff: Backoff::default(),
        }
    }

    /// Waits to be elected. Returns `None` if it is stopped first.
    async fn campaign(&mut self) -> Result<Option<LockGuard<A>>, Error> {
        match lock_through_outages(self.api, self.options.clone(), &mut self.stop, log_failure).await {
            Err(_) if self.stop.is_terminated() => Ok(None),
            guard => guard.map(Some),
        }
    }

    /// Runs `work` for one tenure, resigns, and decides whether to campaign again.
    async fn serve<T, E: WorkError>(
        &mut self,
        guard: LockGuard<A>,
        work: impl Future<Output = Result<T, E>>,
    ) -> ControlFlow<Result<Option<T>, E>> {
        let (tenure, elected) = (guard.tenure(), Instant::now());
        let outcome = tokio::select! {
            biased;
            () = &mut self.stop => Some(Ok(None)),
            output = tenure.run(work) => output.map(|output| output.map(Some)),
        };
        guard.end().await;
        let error = match outcome {
            None => tenure.lost_error(),
            Some(Ok(output)) => return ControlFlow::Break(Ok(output)),
            Some(Err(failure)) => match failure.store_error() {
                Some(error) if error.can_heal(self.api.fails_over()) => error.clone(),
                _ => return ControlFlow::Break(Err(failure)),
            },
        };
        tracing::warn!(%error, "no longer the leader: campaigning again");
        // Only work that keeps failing soon after the election is restarted more and more slowly.
        if elected.elapsed() > self.options.ttl {
            self.backoff = Backoff::default();
        }
        tokio::select! {
            () = self.backoff.pause(self.api, &error) => ControlFlow::Continue(()),
            () = &mut self.stop => ControlFlow::Break(Ok(None)),
        }
    }
}

fn log_failure(progress: Result<&LockProgress, &Error>) {
    if let Err(error) = progress {
        tracing::warn!(%error, "cannot campaign: trying again");
    }
}

/// Acquires a lock like [`Recipes::lock_until`](super::Recipes::lock_until), but starts over after each error that can heal. `report`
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
