//! Finds a connection for an attempt, and gives up connections that lead to a member that cannot serve.
//!
//! A call does not wait for one address while another works (docs/adr/0033-addresses.md).

use std::{iter::once, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use quorate_types::{Error, Route};
use tokio::time::{Instant, timeout_at};

use super::{Attempts, Plan, failure::AttemptError, login::Token, retry::PAUSE_MAX};
use crate::{
    Client,
    connection::{Connection, not_connected, pool::Dial},
};

/// How long the best endpoint may take to connect before the others are tried too.
const HEAD_START: Duration = Duration::from_millis(100);

/// A shorter wait for an answer says nothing about the connection.
const SILENCE_MIN: Duration = Duration::from_millis(400);

/// The least time between two connections to a balancer whose members all refuse their calls.
const CONNECTION_AGE_MIN: Duration = Duration::from_millis(100);

impl Client {
    /// Returns a connection to the best endpoint that has one or gets one soon.
    pub(crate) async fn reach(
        &self,
        plan: &Plan,
        attempts: &mut Attempts,
        token: Option<&Token>,
    ) -> Result<Arc<Connection>, Error> {
        let best = self.next_endpoint(plan, attempts)?;
        match self.inner.pool.connected(&best) {
            Some(connection) => Ok(connection),
            None => Box::pin(self.connect_to_healthy(best, plan, attempts, token)).await,
        }
    }

    /// Connects to any endpoint. If its member turns out to be cut off, the other configured ones get a chance.
    async fn connect_to_healthy(
        &self,
        best: String,
        plan: &Plan,
        attempts: &mut Attempts,
        token: Option<&Token>,
    ) -> Result<Arc<Connection>, Error> {
        let (began, tried) = (Instant::now(), attempts.tried.clone());
        let first = self.connect_to_any(best.clone(), plan, attempts, token).await?;
        let is_healthy = |address: &str| self.view().is_healthy(address, Instant::now());
        if is_healthy(&first.address) || plan.first_endpoint.is_some() {
            return Ok(first);
        }
        let mut others = self.view().ranked(plan.route, began);
        others.retain(|other| {
            (*other == best || !tried.contains(other))
                && is_healthy(other)
                && self.view().is_configured(other)
        });
        let mut outcomes: FuturesUnordered<_> =
            others.iter().map(|other| self.dial(other, token).outcome).collect();
        // The first member may be able to serve other calls, so only those for the leader wait for a distant one.
        let is_patient = plan.route == Route::Leader && !plan.is_urgent;
        let wait = if is_patient { Duration::MAX } else { began.elapsed() + HEAD_START };
        let until = Instant::now() + wait.min(plan.remaining() / 4);
        while let Ok(Some(outcome)) = timeout_at(until, outcomes.next()).await {
            if let Ok(other) = outcome
                && is_healthy(&other.address)
            {
                attempts.tried.remove(&first.address);
                attempts.tried.insert(other.address.clone());
                return Ok(other);
            }
        }
        Ok(first)
    }

    async fn connect_to_any(
        &self,
        best: String,
        plan: &Plan,
        attempts: &mut Attempts,
        token: Option<&Token>,
    ) -> Result<Arc<Connection>, Error> {
        let began = Instant::now();
        let mut others = self.view().ranked(plan.route, began);
        others.retain(|other| *other != best && !(attempts.last_round && attempts.tried.contains(other)));
        others.sort_by_key(|other| attempts.tried.contains(other));
        let has_alternative = others.iter().any(|other| {
            let is_healthy = !attempts.tried.contains(other) && self.view().is_healthy(other, began);
            is_healthy && self.inner.pool.connected(other).is_some()
        });
        let (mut pending, mut error) = (Vec::new(), None);
        for address in once(best).chain(others) {
            attempts.tried.insert(address.clone());
            let dial = self.dial(&address, token);
            let is_doubtful = dial.earlier_error.is_some() || !self.view().is_configured(&address);
            let until = dial.began.min(began) + HEAD_START.min(plan.remaining() / 4);
            let outcome = match is_doubtful && has_alternative || until <= Instant::now() {
                true => dial.outcome.peek().cloned(),
                false => timeout_at(until, dial.outcome.clone()).await.ok(),
            };
            match outcome {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(failed)) => self.record_unreached(&address, failed, attempts, &mut error),
                // The call has an answer already, and only hopes for a better one.
                None if attempts.last_round && dial.earlier_error.is_some() => {}
                None => pending.push((address, dial)),
            }
        }
        self.first_connected(pending, plan, attempts, error).await
    }

    /// Waits for one of the attempts to succeed. Once one has failed, the wait is short, so that it is soon repeated.
    async fn first_connected(
        &self,
        pending: Vec<(String, Dial)>,
        plan: &Plan,
        attempts: &mut Attempts,
        mut error: Option<Error>,
    ) -> Result<Arc<Connection>, Error> {
        let mut outcomes = FuturesUnordered::new();
        for (index, (_, dial)) in pending.iter().enumerate() {
            outcomes.push(dial.outcome.clone().map(move |outcome| (index, outcome)));
        }
        let soon = plan.deadline.min(Instant::now() + PAUSE_MAX);
        while let Ok(Some((index, outcome))) =
            timeout_at(if error.is_some() { soon } else { plan.deadline }, outcomes.next()).await
        {
            match outcome {
                Ok(connection) => return Ok(connection),
                Err(failed) => self.record_unreached(&pending[index].0, failed, attempts, &mut error),
            }
        }
        for (address, dial) in pending.into_iter().filter(|_| plan.remaining().is_zero()) {
            let late =
                dial.earlier_error.unwrap_or_else(|| not_connected(&address, "no answer before the timeout"));
            self.record_unreached(&address, late, attempts, &mut error);
        }
        Err(error.unwrap_or_else(|| Error::deadline("a connection")))
    }

    fn record_unreached(
        &self,
        address: &str,
        error: Error,
        attempts: &mut Attempts,
        reported: &mut Option<Error>,
    ) {
        let error = self.unless_stray(address, error);
        attempts.record_connect_error(&error);
        if !matches!(reported, Some(Error::WrongCluster(_))) {
            *reported = Some(error);
        }
    }

    /// Keeps `WrongCluster` only if all configured endpoints lead to other clusters. Otherwise the address has merely
    /// changed hands, and counts as unreachable.
    pub(crate) fn unless_stray(&self, address: &str, error: Error) -> Error {
        match error {
            Error::WrongCluster(why) if !self.view().has_only_strangers() => not_connected(address, why),
            error => error,
        }
    }

    /// Gives up a connection after a failed call, if a new one may do better.
    pub(super) fn review_call(
        &self,
        connection: &Arc<Connection>,
        plan: &Plan,
        sent: Instant,
        failure: &AttemptError,
    ) {
        let AttemptError::Silence(_) = failure else { return self.review(connection, failure.error()) };
        // After an outage, TCP waits for seconds before it sends again. A keep-alive cannot afford that.
        let may_help = plan.is_urgent || self.view().may_be_balancer(&connection.address);
        if may_help && sent.elapsed() >= SILENCE_MIN && connection.is_silent_since(sent) {
            self.inner.pool.remove(connection);
        }
    }

    /// Gives up a connection that is broken, or whose balancer may have a better member than the one with `error`.
    pub(crate) fn review(&self, connection: &Arc<Connection>, error: &Error) {
        let is_unfit = match error {
            Error::Connection { .. } | Error::WrongCluster(_) => return self.inner.pool.remove(connection),
            Error::NotLeader { .. } | Error::WrongRoute { .. } => !self.view().has_reached_leader(),
            Error::NoLeader
            | Error::NoQuorum
            | Error::LeaseExpired
            | Error::NotReady(_)
            | Error::ShuttingDown
            | Error::Stopped(_)
            | Error::Removed(_)
            | Error::TooStale { .. }
            | Error::WaitTimeout { .. }
            | Error::UnknownOutcome(_)
            | Error::Deadline { .. } => true,
            _ => false,
        };
        let is_old = connection.opened.elapsed() >= CONNECTION_AGE_MIN;
        if is_unfit && is_old && self.view().may_be_balancer(&connection.address) {
            self.inner.pool.remove(connection);
        }
    }
}
