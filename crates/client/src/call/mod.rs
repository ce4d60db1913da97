//! The per-call retry loop. It tries members until one gives a definite response or the deadline passes.

mod attempts;
pub mod breaker;
mod connect;
mod cut_off;
mod erased;
pub mod failure;
mod hedge;
mod hedge_budget;
pub mod login;
pub mod nearest;
pub mod outage;
pub mod pace;
mod plan;
mod proxy;
mod reach;
pub mod retry;
pub mod routing;
pub mod session;
pub mod silence;
pub mod srv;
pub mod uploads;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorate_common::pb::{convert::error::ANSWER_FROM, metadata::check_options};
use quorate_types::{CallOptions, Consistency, Error, ErrorClass, Level, NodeId, Route};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::AsciiMetadataValue;

pub(crate) use self::{attempts::Attempts, erased::Answered, plan::Plan};
use self::{
    erased::{AnyAnswer, Rpc},
    failure::AttemptError,
    hedge::Race,
    login::LOGINS_MAX,
    pace::Work,
    retry::{Kind, Retry},
    routing::{Endpoint, Observation, route_of_read},
    silence::PendingAnswer,
};
use super::{
    Client,
    connection::{
        Connection,
        pipeline::Transport,
        token::{Token, request_with},
    },
};

/// How many closed connections a call replaces without counting that as a retry.
const CLOSED_CONNECTIONS_MAX: u32 = 8;

/// The largest write that is sent again through a new connection because it is slow.
const REDIAL_BYTES_MAX: usize = 16 << 10;

impl Client {
    /// Prepares a call that starts now.
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a request id that members would not accept; `Deadline` for a timeout of zero.
    pub(super) fn plan(&self, kind: Kind, route: Route, options: CallOptions) -> Result<Plan, Error> {
        check_options(&options)?;
        let timeout = options.timeout.unwrap_or(self.inner.settings.timeout);
        let request_id = options.request_id.unwrap_or_else(|| self.inner.settings.env.request_id());
        let deadline = Instant::now() + timeout.min(retry::TIMEOUT_MAX);
        let request_id = parse_request_id(&request_id)?;

        Ok(Plan {
            kind,
            route,
            deadline,
            work: if kind == Kind::Read { Work::Quorum } else { Work::Write },
            may_hedge: route == Route::Leader || self.inner.has_several_endpoints,
            is_urgent: false,
            is_login: false,
            keeps_to_endpoints: false,
            ends_at_wrong_role: false,
            seeks_leader: false,
            can_renumber: false,
            first_endpoint: None,
            request_id,
        })
    }

    /// Prepares a read of keys. A route, or a single endpoint, keeps it at its member.
    pub(super) fn plan_read(
        &self,
        consistency: Consistency,
        is_large: bool,
        options: CallOptions,
    ) -> Result<Plan, Error> {
        let needs_role = consistency.route != Route::Any || consistency.level == Level::LeaderLocal;
        let route = route_of_read(consistency);

        Ok(Plan {
            seeks_leader: route == Route::Leader,
            ends_at_wrong_role: needs_role && self.inner.settings.is_confined,
            work: Work::of_read(consistency.level, is_large),
            may_hedge: consistency.route == Route::Any && self.inner.has_several_endpoints,
            ..self.plan(Kind::Read, route, options)?
        })
    }

    async fn refresh_before(&self, plan: &Plan) {
        // A keep-alive needs only the leader. If it refreshed the member list whenever a follower is down, many clients
        // together would double their load on the cluster.
        let knows_enough =
            plan.is_urgent && self.view().of_leader().any(|it| it.state.down_until().is_none());
        if !plan.is_login && !knows_enough {
            self.refresh_if_needed(plan).await;
        }
    }

    /// Repeats a call until it succeeds, fails permanently or runs out of time. A hedge is a parallel run of this loop,
    /// started when a member is silent. It retries only while another attempt of the call is in flight.
    async fn retry(
        &self,
        plan: &Plan,
        rpc: &dyn Rpc,
        race: &Race,
        is_hedge: bool,
    ) -> Result<Answered<AnyAnswer>, Error> {
        let mut attempts = Attempts::default();
        loop {
            attempts.busy = race.busy();
            let searching = Instant::now();
            let (connection, token) = match self.connection_and_token(plan, &mut attempts).await {
                Ok(found) => found,
                // The member limits this client's failed logins. Another login would only prolong the limit.
                Err(error @ Error::Overloaded { .. }) => {
                    return Err(attempts.most_informative(error.into()).into());
                }
                Err(error) => {
                    self.prepare_retry(plan, &mut attempts, error.into(), searching.elapsed()).await?;
                    continue;
                }
            };

            let endpoint = &connection.address;
            let began = Instant::now();
            // The attempt leaves part of the remaining time for the untried endpoints, but only for those that are
            // likely to work.
            let is_likely = |other: &&Endpoint| other.is_configured() || other.state.is_proven();
            let others = self.view().untried(plan.route, &attempts.tried).filter(is_likely).count();
            let has_second_way =
                others == 0 && attempts.failure.is_none() && self.may_redial(plan, rpc, endpoint);
            let time = retry::attempt_time(plan.kind, plan.remaining(), others + usize::from(has_second_way));
            let to = Transport { is_hedge, ..self.transport(&connection, began + time, token.as_ref()) };

            let id = race.begin(&connection);
            let pending_answer = || PendingAnswer {
                connection: connection.clone(),
                token: token.clone(),
                work: plan.work,
                since: began,
            };

            // `failed_check` ends the attempt if the check of a new connection fails. `supervise` never returns: it
            // only asks for a hedge if the member is silent.
            let answer = tokio::select! {
                biased;
                error = self.failed_check(plan, &connection) => Err(error.into()),
                answer = self.attempt(plan, &connection, to, rpc) => answer,
                never = self.supervise(plan, rpc, race, id, pending_answer) => match never {},
            };
            race.end(id, answer.as_ref().err().map(AttemptError::error));

            let failure = match answer {
                Ok(message) => {
                    self.view().learn_answer(endpoint, plan.work, began, Instant::now());
                    self.inner.budget.refund();
                    self.inner.outage.note_success(plan.work);
                    self.refresh_if_old();
                    return Ok(Answered { endpoint: endpoint.clone(), message });
                }
                Err(failure) => failure,
            };

            // A refused token and a connection that had closed say nothing about the member, and the attempt had no
            // effect. It is therefore repeated without counting as a retry.
            if self.inner.tokens.discard_after(failure.error(), endpoint, token.as_ref())
                && attempts.refused_tokens < LOGINS_MAX
            {
                attempts.refused_tokens += 1;
                attempts.tried.remove(endpoint);
                continue;
            }
            if connection.had_closed_before(failure.error())
                && attempts.closed_connections < CLOSED_CONNECTIONS_MAX
            {
                attempts.closed_connections += 1;
                attempts.tried.remove(endpoint);
                continue;
            }

            let failure = self.learn_from_failure(endpoint, failure, began.elapsed());
            if is_hedge && race.is_idle() {
                return Err(failure.into());
            }
            self.prepare_retry(plan, &mut attempts, failure, Duration::ZERO).await?;
        }
    }

    /// Whether a write should leave time for a new connection to `endpoint`, which a balancer may lead to another member. A
    /// leader that is cut off keeps a write until its deadline. A large write needs all its time for the upload.
    fn may_redial(&self, plan: &Plan, rpc: &dyn Rpc, endpoint: &str) -> bool {
        let may_be_balancer = || {
            let mut view = self.view();
            view.endpoint(endpoint).may_be_balancer() && view.listed().count() > 2
        };
        plan.kind == Kind::IdempotentWrite && may_be_balancer() && rpc.request_bytes() <= REDIAL_BYTES_MAX
    }

    /// Records an attempt that has failed after it has `waited` this long. Returns the failure to report.
    fn learn_from_failure(&self, endpoint: &str, failure: AttemptError, waited: Duration) -> AttemptError {
        let now = Instant::now();
        self.view().learn_failure(endpoint, &failure, now);
        if failure.retry(Kind::Read) != Retry::Never {
            self.view().learn_refusal(endpoint, waited, now);
        }

        match failure {
            AttemptError::Other(error) => self.unless_stray(endpoint, error).into(),
            failure => failure,
        }
    }

    async fn connection_and_token(
        &self,
        plan: &Plan,
        attempts: &mut Attempts,
    ) -> Result<(Arc<Connection>, Option<Token>), Error> {
        let token = if plan.is_login { Ok(None) } else { self.token_by(plan.deadline).await };
        // A failed login has already tried every endpoint, so they all count as tried in this round.
        if token.is_err() {
            attempts.tried.extend(self.addresses(|_| true));
        }
        let token = token?;

        let connection = self.reach(plan, attempts, token.as_ref()).await?;
        Ok((connection, token))
    }

    /// Implements [`Client::call_member`].
    async fn run_at(&self, plan: &Plan, endpoint: &str, rpc: &dyn Rpc) -> Result<AnyAnswer, Error> {
        // Like a host name with several addresses, `srv:NAME` leads to the first of them.
        let addresses = self.addresses_of(endpoint, plan.remaining()).await?;
        let endpoint = addresses.first().map_or(endpoint, String::as_str);

        let mut token = self.token_if_available(Instant::now() + plan.remaining() / 2).await?;
        let mut may_reconnect = true;
        let mut may_log_in = true;

        loop {
            let connection = timeout_at(plan.deadline, self.dial(endpoint, token.as_ref()).outcome).await;
            let connection = connection.map_err(|_| self.view().endpoint(endpoint).unfinished_dial())??;

            let to = self.transport(&connection, plan.deadline, token.as_ref());
            match self.attempt(plan, &connection, to, rpc).await.map_err(Error::from) {
                Err(error) if may_reconnect && connection.had_closed_before(&error) => may_reconnect = false,
                Err(error)
                    if may_log_in && self.inner.tokens.discard_after(&error, endpoint, token.as_ref()) =>
                {
                    token = self.token_by(plan.deadline).await?;
                    may_log_in = false;
                }
                answer => return answer,
            }
        }
    }

    fn transport(&self, connection: &Connection, deadline: Instant, token: Option<&Token>) -> Transport {
        Transport {
            channel: connection.channel.clone(),
            pipeline: connection.pipeline.clone(),
            deadline,
            token: token.cloned(),
            cluster: self.view().cluster(),
            is_hedge: false,
        }
    }

    /// Makes a single attempt.
    async fn attempt(
        &self,
        plan: &Plan,
        connection: &Arc<Connection>,
        to: Transport,
        rpc: &dyn Rpc,
    ) -> Result<AnyAnswer, AttemptError> {
        let endpoint = &connection.address;
        let began = Instant::now();
        let deadline = to.deadline;
        let (breaker, has_several_addresses) = {
            let mut view = self.view();
            let Endpoint { breaker, state, .. } = view.endpoint(endpoint);
            (breaker.clone(), state.resolved().len() > 1)
        };

        let pass = if plan.is_urgent { None } else { Some(breaker.pass(endpoint, deadline).await?) };
        // Probe the member before a write that cannot be retried, because a frozen member would leave its
        // outcome unknown. Also probe a name with several addresses, so that an unresponsive address is
        // dropped in favour of the next.
        if plan.kind == Kind::Write || has_several_addresses {
            self.check_responsive(connection, to.token.as_ref(), deadline).await?;
        }

        let envelope = plan.request(request_with(to.token.as_ref(), to.cluster, ()), deadline);
        let result = match timeout_at(deadline, rpc.send(to, envelope)).await {
            Ok(result) => result.map_err(|status| self.failure_of(&status, endpoint, plan.kind)),
            Err(_) => Err(AttemptError::Silence(late(ANSWER_FROM, endpoint, plan.kind != Kind::Read))),
        };

        if let Err(failure) = &result {
            self.review_call(connection, plan, began, failure);
        }

        // A refusal is a response too: it shows that the member is alive.
        let is_unanswered =
            matches!(result, Err(AttemptError::Other(Error::Connection { .. }) | AttemptError::Silence(_)));
        if !is_unanswered {
            let observation = if result.is_ok() { Observation::Served } else { Observation::Responded };
            self.record(endpoint, observation);
            if let Some(pass) = pass {
                pass.record_response();
            }
        }
        result
    }

    /// Selects the next endpoint, and returns it with its connection if the call can use that at once. Starts a new
    /// round once all endpoints have been tried.
    fn next_endpoint(
        &self,
        plan: &Plan,
        attempts: &mut Attempts,
    ) -> Result<(String, Option<Arc<Connection>>), Error> {
        let now = Instant::now();
        let mut view = self.view();
        let tried = &mut attempts.tried;
        let first = plan.first_endpoint.as_ref().filter(|_| attempts.failure.is_none());

        // The member list may have arrived since the last attempt.
        let mut excluded = plan.left_out(&view);
        excluded.extend(attempts.busy.iter().cloned());
        tried.extend(excluded.iter().cloned());
        if first.is_none() && view.untried(plan.route, tried).next().is_none() {
            *tried = excluded;
        }

        let found = match first {
            Some(address) => Some(&*view.endpoint(address)),
            None => view.pick(plan.route, tried, now),
        };
        let Some(endpoint) = found else {
            let members = view.listed().filter_map(|endpoint| endpoint.member).collect();
            return Err(no_endpoint(plan.route, attempts.failure.take().map(Error::from), &members));
        };
        tried.insert(endpoint.address.clone());

        let address = endpoint.address.clone();
        let connection = endpoint.connection().cloned();
        // If neither this member nor the client knows a leader, another member may know one by now.
        let must_search =
            endpoint.state.is_leaderless(now) && plan.waits_for_leader() && view.of_leader().next().is_none();
        Ok((address, connection.filter(|_| !must_search)))
    }

    /// Records something that the client has just observed at `address`.
    pub(crate) fn record(&self, address: &str, observation: Observation) {
        self.view().endpoint(address).record(observation, Instant::now());
    }

    /// The addresses of the configured and advertised endpoints that `is_wanted` selects.
    pub(crate) fn addresses(&self, is_wanted: fn(&Endpoint) -> bool) -> Vec<String> {
        self.view().listed().filter(|it| is_wanted(it)).map(|it| it.address.clone()).collect()
    }

    /// A random number in 0..1.
    pub(super) fn jitter(&self) -> f64 {
        f64::from(self.inner.settings.env.random() as u32) / (f64::from(u32::MAX) + 1.0)
    }

    /// Backs off before the next attempt, or returns an error if the call must not be retried. The time that the
    /// call has `waited` for a connection counts towards the pause.
    async fn prepare_retry(
        &self,
        plan: &Plan,
        attempts: &mut Attempts,
        failure: AttemptError,
        waited: Duration,
    ) -> Result<(), Error> {
        // A member that knows no leader may be about to become one.
        if let Error::NotLeader { leader: Some(_) } | Error::WrongRoute { leader: Some(_), .. } =
            failure.error()
            && plan.ends_at_wrong_role
        {
            return Err(failure.into());
        }

        attempts.tried.extend(plan.left_out(&self.view()));
        let others = self.view().untried(plan.route, &attempts.tried).count();
        let decision = attempts.decide(plan, &failure, others);
        attempts.last_round |= decision == Retry::EachMemberOnce;

        // Go straight to another member if one is left in this round. Otherwise back off, or give up.
        let mut pause = match decision {
            Retry::OtherMember | Retry::EachMemberOnce if others > 0 => Duration::ZERO,
            Retry::After(minimum) => attempts.next_pause(self.jitter()).max(minimum),
            Retry::OtherMember if !attempts.last_round => {
                attempts.next_pause(self.jitter()).saturating_sub(waited)
            }
            _ if plan.kind == Kind::IdempotentWrite && failure.error().is_final_refusal() => {
                return Err(failure.into());
            }
            _ => return Err(attempts.most_informative(failure).into()),
        };

        // A spent budget ends the call if the application has set it. The default budget only slows the call down.
        let is_spent = !self.inner.budget.take();
        if is_spent {
            if self.inner.settings.retry_budget.is_some() {
                return Err(attempts.most_informative(failure).into());
            }
            if !plan.is_urgent {
                pause = pause.max(retry::pause_without_budget(failure.error(), self.jitter()));
            }
        }

        let is_outage = failure.error().is_outage(true) && plan.work.needs_quorum();
        if is_outage && (is_spent || attempts.is_prolonged()) {
            self.inner.outage.begin();
        }

        let failure = attempts.most_informative(failure);
        if !retry::has_time_for_another(plan.kind, pause, plan.remaining()) {
            return Err(failure.into());
        }

        tracing::debug!(request_id = ?plan.request_id, error = %failure.error(), ?pause, "retrying");
        sleep(pause).await;

        if is_outage && is_spent && !plan.is_urgent && self.inner.outage.is_on() {
            let turn = timeout_at(plan.deadline, self.inner.outage.turn()).await;
            if turn.is_err() || !retry::has_time_for_another(plan.kind, Duration::ZERO, plan.remaining()) {
                return Err(failure.into());
            }
        }
        attempts.failure = Some(failure);
        Ok(())
    }
}

/// The error of an attempt that timed out while it waited for `what`.
fn late(what: &str, endpoint: &str, maybe_committed: bool) -> Error {
    Error::Deadline { waiting_for: format!("{what} {endpoint}"), maybe_committed }
}

fn parse_request_id(id: &str) -> Result<AsciiMetadataValue, Error> {
    let value = id.parse::<AsciiMetadataValue>();
    let mut value = value.map_err(|_| Error::Invalid(format!("request id {id:?} cannot be sent")))?;
    // Request ids do not repeat, so caching them for header compression is pointless. Marking the value as
    // sensitive keeps it out of the HPACK table.
    value.set_sensitive(true);
    Ok(value)
}

/// Builds the error for a call that has no suitable endpoint.
fn no_endpoint(route: Route, error: Option<Error>, members: &BTreeSet<NodeId>) -> Error {
    match (error, route) {
        (None | Some(Error::WrongRoute { .. }), Route::Member(id)) => {
            let known: Vec<_> = members.iter().map(NodeId::to_string).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            Error::Invalid(format!("no endpoint is known for member {id}; known members: {known}"))
        }
        (Some(error), _) => error,
        (None, _) => Error::NoLeader,
    }
}
