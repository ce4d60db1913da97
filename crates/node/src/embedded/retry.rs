//! Repeats a call of the embedding program until its deadline, while the member starts or has no leader.
//!
//! A full disk or index is the leader's answer to a write, and is not retried here. `Error::can_heal` tells the loops of
//! locks and elections to go on. `tests/it/library/states` tries every call in every state.

use std::time::Duration;

use quorate_client::backend::Reply;
use quorate_types::{CallOptions, Consistency, Error, ErrorClass, Level};
use tokio::time::{sleep, timeout};

use super::Embedded;
use crate::{Node, call::Call};

/// Decides which errors a call outlasts, apart from an outage in which it had no effect.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Read(Level),
    /// Also outlasts an overloaded leader.
    Write,
    /// Also outlasts an unknown outcome, because the state machine recognizes a repetition.
    RepeatableWrite,
    Other,
}

/// The output of the last attempt.
pub(super) struct Attempted<T> {
    pub output: T,
    /// The error of an earlier attempt that may have been applied.
    pub unknown: Option<Error>,
}

impl Embedded {
    /// Makes a call in a task, and repeats it through an outage. Each attempt gets the time that is left. A failed one must
    /// have had no effect, unless its error says so.
    pub fn call<T: Send + 'static>(
        &self,
        options: CallOptions,
        attempt: impl Fn(&Node, CallOptions) -> Reply<'_, T> + Send + Sync + 'static,
    ) -> Reply<'static, T> {
        self.call_as(Kind::Other, options, attempt)
    }

    /// Makes a call in a task, without a retry.
    pub fn once<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Node) -> Reply<'_, T> + Send + 'static,
    ) -> Reply<'static, T> {
        self.in_task(|embedded| async move { call(&embedded.node).await })
    }

    /// Like [`Embedded::call`], for a call that proves `consistency`.
    pub fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        options: CallOptions,
        attempt: impl Fn(&Node, CallOptions) -> Reply<'_, T> + Send + Sync + 'static,
    ) -> Reply<'static, T> {
        self.reader(consistency.level).call_as(Kind::Read(consistency.level), options, attempt)
    }

    /// Like [`Embedded::read`], for a call that opens a stream. It must open by the deadline, but each of its parts then gets
    /// the whole timeout, however long the start has taken.
    pub fn stream<T: Send + 'static>(
        &self,
        consistency: Consistency,
        options: CallOptions,
        open: impl Fn(&Node, CallOptions) -> Reply<'_, T> + Send + Sync + 'static,
    ) -> Reply<'static, T> {
        let whole = options.clone();
        self.read(consistency, options, move |node, step| {
            let opening = timeout(step.timeout.unwrap_or(Duration::MAX), open(node, whole.clone()));
            Box::pin(async move { opening.await.map_err(|_| Error::deadline("the stream to start"))? })
        })
    }

    fn call_as<T: Send + 'static>(
        &self,
        kind: Kind,
        options: CallOptions,
        attempt: impl Fn(&Node, CallOptions) -> Reply<'_, T> + Send + Sync + 'static,
    ) -> Reply<'static, T> {
        self.in_task(move |embedded| async move {
            let (node, call) = (&embedded.node, embedded.node.enter(options).await?);
            Ok(embedded.retry(kind, &call, || attempt(node, call.step_options())).await?.output)
        })
    }

    pub(super) async fn retry<T, F>(
        &self,
        kind: Kind,
        call: &Call,
        attempt: impl Fn() -> F,
    ) -> Result<Attempted<T>, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut earlier = None;
        loop {
            match attempt().await {
                Ok(output) => {
                    return Ok(Attempted { output, unknown: earlier.filter(Error::maybe_committed) });
                }
                // Boxed so that the wait does not inflate the future of every call.
                Err(error) => {
                    earlier = Some(Box::pin(self.await_next_attempt(kind, call, error, earlier)).await?)
                }
            }
        }
    }

    /// Waits until another attempt is worthwhile, or fails if there is to be none. Either way, it returns the error that says
    /// the most about the call so far.
    async fn await_next_attempt(
        &self,
        kind: Kind,
        call: &Call,
        error: Error,
        earlier: Option<Error>,
    ) -> Result<Error, Error> {
        let pause = self.pause_after(kind, &error).filter(|pause| *pause < call.left());

        // A member that is not ready replays its log, which needs no leader.
        let needs_leader = is_outage(&error) && !matches!(error, Error::NotReady(_));

        // After an unknown outcome, no later failure proves that nothing was written.
        let is_only_late = match error {
            Error::Deadline { maybe_committed, .. } => !maybe_committed,
            Error::Overloaded { .. } => matches!(kind, Kind::Read(_) | Kind::Other),
            _ => false,
        };
        let error = earlier.filter(|earlier| earlier.maybe_committed() || is_only_late).unwrap_or(error);

        let wait = async {
            self.node.check_state()?;
            let Some(pause) = pause else { return Err(error.clone()) };

            if needs_leader {
                call.pause(self.state().leader_probe.await_end_of_outage(call.deadline - pause)).await?;
            } else {
                call.pause(sleep(pause)).await?;
            }
            self.node.check_state()
        };
        match wait.await {
            Ok(()) => Ok(error),
            Err(_) if error.maybe_committed() => Err(error),
            Err(cause) => Err(cause),
        }
    }

    /// Returns the least pause before the next attempt, or `None` if the call ends with `error`.
    fn pause_after(&self, kind: Kind, error: &Error) -> Option<Duration> {
        let heartbeat = self.node.config().heartbeat;
        match (kind, error) {
            (Kind::Write | Kind::RepeatableWrite, Error::Overloaded { retry_after, .. }) => {
                Some(*retry_after)
            }
            // A follower refuses this level in a healthy cluster too, so the refusal is an answer.
            (Kind::Read(Level::LeaderLocal), Error::NotLeader { leader: Some(_) }) => None,
            _ if error.maybe_committed() => (kind == Kind::RepeatableWrite).then_some(heartbeat),
            _ => is_outage(error).then_some(heartbeat),
        }
    }
}

fn is_outage(error: &Error) -> bool {
    error.is_unavailable() || *error == Error::LeaseExpired
}
