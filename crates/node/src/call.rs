//! The context of a call: its request id, deadline and origin.

use std::{future::Future, time::Duration};

use futures::FutureExt;
use quorate_common::{
    env::{Env, Moment},
    pb::{metadata::check_options, v1},
};
use quorate_config::Config;
use quorate_store::state::{Caller, Command, Operation};
use quorate_types::{CallOptions, Consistency, Error};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout_at},
};

use crate::{
    Node,
    admission::{Origin, Permit},
};

/// What a request costs of the 128 units that tokio gives a task between two yields. One unit suits an
/// operation on a channel, and even a local read does many times that work.
const BUDGET_UNITS: usize = 4;

/// Lets other tasks run if the calling task has made many requests without waiting.
///
/// The member shares its runtime with the embedding program. Local reads and refusals never wait, so a loop
/// of them would keep Raft from sending heartbeats.
pub async fn cooperate() {
    for _ in 0..BUDGET_UNITS {
        consume_budget().await;
    }
}

/// Refuses a consistency that the gRPC API refuses, so that a program gets the same answer from a client.
pub fn check_consistency(consistency: Consistency) -> Result<(), Error> {
    Consistency::try_from(v1::Consistency::from(consistency)).map(drop)
}

impl Node {
    /// Begins a request. This must be the request's first step, before any check that can fail: see
    /// [`cooperate`].
    pub(super) async fn enter(&self, options: CallOptions) -> Result<Call, Error> {
        cooperate().await;
        check_options(&options)?;
        self.inner.guard.check_serves()?;
        Ok(self.begin(options))
    }
}

#[derive(Clone)]
pub struct Call {
    /// Identifies the call in the logs of every member that handles it.
    pub request_id: String,
    pub began: Moment,
    pub deadline: Instant,
    pub origin: Origin,
    pub caller: Caller,
    /// Whether the caller would ask another member if this one refused a read.
    pub can_move: bool,
    /// The write permit. Raft holds it until the write is done, even if the caller stops waiting.
    pub permit: Option<Permit>,
}

impl Call {
    pub fn begin(options: CallOptions, origin: Origin, config: &Config, env: &Env) -> Call {
        let timeout = options.timeout.unwrap_or(config.default_timeout).min(config.timeout_max);
        Call {
            request_id: options.request_id.unwrap_or_else(|| env.request_id()),
            began: env.now(),
            deadline: Instant::now() + timeout,
            origin,
            caller: Caller::Trusted,
            can_move: false,
            permit: None,
        }
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Fails if the deadline has passed. Call this before expensive work whose result would be discarded.
    ///
    /// # Errors
    /// `Deadline`, which says that nothing was written.
    pub fn check_time(&self, what: &str) -> Result<(), Error> {
        if self.left().is_zero() { Err(Error::deadline(what)) } else { Ok(()) }
    }

    /// Creates an internal command, which is trusted and has no session and no guards.
    pub fn command(&self, op: Operation) -> Command {
        Command { request_id: self.request_id.clone(), ..op.into() }
    }

    /// Awaits `future` until the deadline. Use it before anything is proposed: the error says that
    /// nothing was written.
    pub fn within<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.limited(what, future, false)
    }

    /// Awaits the outcome of a proposal until the deadline. The error says that the outcome is
    /// unknown.
    pub fn outcome<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.limited(what, future, true)
    }

    /// Awaits `future` until the deadline. This is not an `async fn`, which would store `future` twice and
    /// double the size of every request's future.
    fn limited<T>(
        &self,
        what: &str,
        future: impl Future<Output = T>,
        maybe_committed: bool,
    ) -> impl Future<Output = Result<T, Error>> {
        let late = move |_| Error::Deadline { waiting_for: what.to_owned(), maybe_committed };
        timeout_at(self.deadline, future).map(move |ended| ended.map_err(late))
    }
}
