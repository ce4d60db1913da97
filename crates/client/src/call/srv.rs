//! Turns an endpoint of the form `srv:NAME` into configured endpoints, one for each of its SRV records.
//!
//! Calls start the lookups: while a name has no targets, and while a configured endpoint fails. A failed lookup counts
//! as an endpoint that cannot be reached, so a call retries it until its deadline, or succeeds elsewhere.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, select_all},
};
use quorate_common::env::{LOOKUP_UNFINISHED, srv_name};
use quorate_types::{Error, input::Address};
use tokio::time::{Instant, timeout_at};

use super::{
    attempts::Attempts,
    plan::Plan,
    retry::{PAUSE_MAX, TIMEOUT_MAX},
    routing::Endpoint,
};
use crate::{Client, connection::not_connected};

/// The least time between the starts of two lookups of a name, however many calls fail.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// How long a call without a connection waits for a lookup, although it has other endpoints to dial.
const HEAD_START: Duration = Duration::from_millis(250);

/// What the client knows about one `srv:NAME`.
#[derive(Default)]
pub(crate) struct SrvRecords {
    /// The targets in the last answer, as absolute names.
    targets: Vec<String>,
    /// Why the last finished lookup failed.
    failure: Option<String>,
    newest: Option<Lookup>,
}

/// A lookup, shared by concurrent calls. It runs in its own task, so it continues if they are cancelled.
#[derive(Clone)]
struct Lookup {
    began: Instant,
    ended: Shared<BoxFuture<'static, ()>>,
}

impl Lookup {
    fn is_running(&self) -> bool {
        self.ended.clone().now_or_never().is_none()
    }
}

impl SrvRecords {
    /// Says why the name has no targets, or returns `None` if it has some.
    fn why_empty(&self) -> Option<&str> {
        self.targets.is_empty().then(|| self.failure.as_deref().unwrap_or(LOOKUP_UNFINISHED))
    }
}

impl Client {
    /// Starts the lookups that are due before an attempt, and waits for them if the attempt needs them.
    ///
    /// # Errors
    /// `Connection` if there is still no endpoint to dial.
    pub(super) async fn follow_srv_records(&self, plan: &Plan, attempts: &mut Attempts) -> Result<(), Error> {
        let has_failure = self.view().listed().any(|it| it.is_configured() && it.state.last_failed());
        let mut awaited = Vec::new();
        for (name, records) in &self.inner.srv_names {
            if records.lock().targets.is_empty() {
                awaited.extend(Some(self.look_up(name)).filter(Lookup::is_running));
            } else if has_failure {
                self.look_up(name);
            }
        }

        if let Some(until) = self.end_of_wait(plan, &awaited) {
            let _ = timeout_at(until, select_all(awaited.into_iter().map(|lookup| lookup.ended))).await;
        }

        let mut error = None;
        for (name, records) in &self.inner.srv_names {
            let records = records.lock();
            attempts.record_lookup(name, records.why_empty());
            error = records.why_empty().map(|why| not_connected(name, why)).or(error);
        }
        error.filter(|_| self.view().listed().next().is_none()).map_or(Ok(()), Err)
    }

    /// Returns the time until which a call waits for the first of the `awaited` lookups, if it waits at all.
    fn end_of_wait(&self, plan: &Plan, awaited: &[Lookup]) -> Option<Instant> {
        let began = awaited.iter().map(|lookup| lookup.began).min()?;
        let view = self.view();
        if view.listed().any(|endpoint| endpoint.connection().is_some()) {
            return None;
        }
        if view.listed().next().is_some() {
            return Some(began + HEAD_START.min(plan.remaining() / 4));
        }

        // A name whose lookup has failed must be asked again, even if the lookup of another one never ends.
        let has_failure = awaited.len() < self.inner.srv_names.len();
        Some(if has_failure { plan.deadline.min(Instant::now() + PAUSE_MAX) } else { plan.deadline })
    }

    /// Returns the newest lookup of a configured name. Starts one if it is due.
    fn look_up(&self, name: &str) -> Lookup {
        let mut records = self.inner.srv_names[name].lock();
        records.newest.take_if(|last| last.began.elapsed() >= LOOKUP_INTERVAL && !last.is_running());

        let start = || {
            let task = tokio::spawn(self.clone().run_lookup(name.to_owned()));
            Lookup { began: Instant::now(), ended: task.map(drop).boxed().shared() }
        };
        records.newest.get_or_insert_with(start).clone()
    }

    /// Looks up a configured name, and records the outcome. A failure leaves the last targets in use.
    async fn run_lookup(self, name: String) {
        let found = self.ask_name_server(&name).await;
        let is_found = found.is_ok();

        // The view stays locked, so that no call sees a name with targets that are not listed yet.
        let mut view = self.view();
        let records = &self.inner.srv_names[&name];
        match found {
            Ok(targets) => records.lock().targets = targets,
            Err(why) => records.lock().failure = Some(why),
        }

        if is_found {
            let all = self.inner.srv_names.values().flat_map(|records| records.lock().targets.clone());
            view.learn_srv_targets(&all.collect::<Vec<_>>());
        }
    }

    /// Returns at least one target of `srv:NAME`, or the reason why there is none.
    async fn ask_name_server(&self, name: &str) -> Result<Vec<String>, String> {
        // The network without TLS is asked, because the targets are names, which are resolved again.
        let found = self.inner.settings.env.net().resolve(name.to_owned()).await;
        let mut targets = found.map_err(|why| why.to_string())?;

        targets.retain(|target| Address::parse(target).is_ok());
        if targets.is_empty() {
            return Err("the lookup has found no target of the form host:port".to_owned());
        }
        Ok(targets)
    }

    /// Returns the addresses that one of the client's endpoints stands for: its targets if it is `srv:NAME`, and otherwise
    /// itself. A name without targets gets one lookup.
    ///
    /// # Errors
    /// `Connection` if the lookup fails, or takes longer than `timeout`. `Invalid` for a name that is not configured.
    #[doc(hidden)]
    pub fn addresses_of(
        &self,
        endpoint: &str,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<String>, Error>> {
        let (client, endpoint) = (self.clone(), endpoint.to_owned());
        Box::pin(async move {
            if srv_name(&endpoint).is_none() {
                return Ok(vec![endpoint]);
            }
            let Some(records) = client.inner.srv_names.get(&endpoint) else {
                return Err(Error::Invalid(format!("{endpoint} is not among this client's endpoints")));
            };

            if records.lock().targets.is_empty() {
                let deadline = Instant::now() + timeout.min(TIMEOUT_MAX);
                let _ = timeout_at(deadline, client.look_up(&endpoint).ended).await;
            }

            let records = records.lock();
            match records.why_empty() {
                Some(why) => Err(not_connected(&endpoint, why)),
                None => Ok(records.targets.iter().map(|target| Endpoint::address_of(target)).collect()),
            }
        })
    }

    /// The configured `srv:NAME`s that have no targets yet.
    pub(crate) fn names_without_targets(&self) -> impl Iterator<Item = String> {
        let names = self.inner.srv_names.iter();
        names.filter(|(_, records)| records.lock().targets.is_empty()).map(|(name, _)| name.clone())
    }

    /// The error of a call that timed out while it waited for `what`, which needs a connection. If there is none, it names
    /// the lookups that are running.
    pub(crate) fn timed_out(&self, what: &str) -> Error {
        let view = self.view();
        let is_connected = view.listed().any(|endpoint| endpoint.connection().is_some());
        let mut names: Vec<_> = view.listed().filter(|it| it.is_resolving).map(|it| &*it.address).collect();
        for (name, records) in &self.inner.srv_names {
            if records.lock().newest.as_ref().is_some_and(Lookup::is_running) {
                names.push(name);
            }
        }

        if is_connected || names.is_empty() {
            return Error::deadline(what);
        }
        Error::deadline(format!("{what}, and for the name servers to look up {}", names.join(", ")))
    }
}
