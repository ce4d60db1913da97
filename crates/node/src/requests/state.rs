//! Decides what the member's state means for a call. No call has a rule of its own.
//!
//! | the member | a client's call | a call of the embedding program |
//! |---|---|---|
//! | is starting, or has no leader | fails, so that the client asks another member | waits until its deadline |
//! | stands aside until an operator ends a conflict | fails | fails |
//! | has failed, was removed or has shut down | fails with the cause, even if it is waiting | the same |
//!
//! A full disk or index is the leader's answer to a write, and `Error::can_heal` tells the loops to go on.
//! `tests/it/library/states` tries every call in every state.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use quorate_common::{pb::metadata::check_options, task::in_task};
use quorate_types::{CallOptions, Error};
use tokio::time::sleep;

use crate::{
    Node,
    call::{Call, cooperate},
};

impl Node {
    /// Runs work of the embedding program, which goes on while the program does not poll it.
    pub fn in_task<F>(&self, work: impl FnOnce(Node) -> F) -> BoxFuture<'static, F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        in_task(Box::pin(work(self.clone())))
    }

    /// Makes a call of the embedding program [in a task](Node::in_task). If the member ends meanwhile, the error says why.
    pub fn call<T: Send + 'static, F>(
        &self,
        call: impl FnOnce(Node) -> F,
    ) -> BoxFuture<'static, Result<T, Error>>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let end = self.inner.base.lifecycle.end().clone();
        self.in_task(|node| call(node).map(move |answer| answer.map_err(|error| end.explain(error))))
    }

    /// Begins a request. This must be the request's first step, before any check that can fail: see
    /// [`cooperate`].
    pub(crate) async fn enter(&self, options: CallOptions) -> Result<Call, Error> {
        cooperate().await;
        check_options(&options)?;
        self.check_state()?;
        Ok(self.begin(options))
    }

    /// Fails if the member is in a state that no call waits for.
    pub(crate) fn check_state(&self) -> Result<(), Error> {
        self.inner.base.lifecycle.end().check()?;
        self.inner.identity_monitor.check_serves()
    }

    /// Repeats `attempt` while it fails because of a state that passes, if this handle waits. A failed attempt must
    /// have had no effect, unless its error says so.
    pub(crate) async fn outlast<T, F>(&self, call: &Call, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut last = None;
        loop {
            match attempt().await {
                Ok(output) => return Ok(output),
                // Boxed so that the wait does not inflate the future of every read.
                Err(error) => last = Some(Box::pin(self.await_next_attempt(error, last, call)).await?),
            }
        }
    }

    /// Waits until another attempt is worthwhile, and returns `error`. Fails if there is to be no other attempt.
    async fn await_next_attempt(
        &self,
        error: Error,
        last: Option<Error>,
        call: &Call,
    ) -> Result<Error, Error> {
        if error.maybe_committed() {
            return Err(error);
        }
        self.check_state()?;

        // The error of the last attempt says more than a timeout of this one.
        if matches!(error, Error::Deadline { .. } | Error::Overloaded { .. }) {
            return Err(last.unwrap_or(error));
        }
        let Some(pause) = self.pause_after(&error, call).filter(|_| self.patience.waits()) else {
            return Err(error);
        };

        if matches!(error, Error::NotReady(_)) {
            // A member replays its log without a leader.
            call.pause(sleep(pause)).await?;
        } else {
            call.pause(self.inner.reads.await_end_of_outage(call.deadline - pause)).await?;
        }
        self.check_state()?;
        Ok(error)
    }

    /// Returns the pause before the next attempt, if `error` comes from a state that passes and there is time left.
    pub(super) fn pause_after(&self, error: &Error, call: &Call) -> Option<Duration> {
        let passes = error.is_unavailable() || *error == Error::LeaseExpired;
        Some(self.config().heartbeat).filter(|pause| passes && *pause < call.left())
    }
}
