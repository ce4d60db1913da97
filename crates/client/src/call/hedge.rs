//! Tries another member while the first one is silent, without giving the first up (docs/adr/0039-hedging.md).
//!
//! A call begins with one retry loop. Each *hedge* is a further one, which keeps to the members that the others are not
//! waiting for. The first definite answer ends them all.

use std::{
    collections::BTreeSet,
    future::pending,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use quorate_types::{Error, ErrorClass, mutant::Mutant};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    erased::{Answered, AnyAnswer, Rpc},
    pace::PATIENCE_MIN,
    plan::Plan,
    retry::{self, Kind, Retry},
    silence::{PendingAnswer, Suspicion, wait_awake},
};
use crate::{Client, connection::Connection};

/// The time that each byte of a request may take to reach a quorum, as on a link of 2 Mbit/s. The kernel's buffers hide
/// the real progress.
const TIME_PER_BYTE: Duration = Duration::from_micros(4);

type Outcome = Result<Answered<AnyAnswer>, Error>;

/// What the retry loops of one call share.
#[derive(Default)]
pub(super) struct Race {
    state: Mutex<State>,
    wants_hedge: Notify,
}

#[derive(Default)]
struct State {
    flights: Vec<Flight>,
    last_id: u64,
    /// The number of hedges that are running.
    hedges: usize,
    /// The error of an attempt that may have been applied.
    unknown: Option<Error>,
}

/// An attempt that has no outcome yet.
struct Flight {
    id: u64,
    connection: Arc<Connection>,
    suspicion: Option<Suspicion>,
}

impl Race {
    /// Registers an attempt, and returns its id.
    pub fn begin(&self, connection: &Arc<Connection>) -> u64 {
        let mut state = self.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.flights.push(Flight { id, connection: connection.clone(), suspicion: None });
        id
    }

    pub fn end(&self, id: u64, error: Option<&Error>) {
        let mut state = self.state.lock();
        state.flights.retain(|flight| flight.id != id);
        if let Some(error) = error.filter(|error| error.maybe_committed()) {
            state.unknown = Some(error.clone());
        }
    }

    /// The endpoints that have an attempt in flight.
    pub fn busy(&self) -> BTreeSet<String> {
        self.state.lock().flights.iter().map(|flight| flight.connection.address.clone()).collect()
    }

    pub fn is_idle(&self) -> bool {
        self.state.lock().flights.is_empty()
    }
}

impl Client {
    /// Implements [`Client::call`]. It is not generic and returns a boxed future, so it is compiled once for all RPCs.
    pub(super) fn run<'a>(&'a self, plan: &'a Plan, rpc: &'a dyn Rpc) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            self.refresh_before(plan).await;

            let race = Race::default();
            let mut first = pin!(self.retry(plan, rpc, &race, false));
            tokio::select! {
                biased;
                outcome = &mut first => return outcome,
                () = race.wants_hedge.notified() => race.wants_hedge.notify_one(),
            }
            Box::pin(self.hedge(plan, rpc, &race, first)).await
        })
    }

    /// Runs hedges beside the `first` retry loop.
    async fn hedge(
        &self,
        plan: &Plan,
        rpc: &dyn Rpc,
        race: &Race,
        mut first: Pin<&mut (dyn Future<Output = Outcome> + Send + '_)>,
    ) -> Outcome {
        let mut hedges = FuturesUnordered::new();
        let mut first_error = None;
        loop {
            race.state.lock().hedges = hedges.len();
            let (outcome, is_first) = tokio::select! {
                biased;
                outcome = &mut first, if first_error.is_none() => (outcome, true),
                Some(outcome) = hedges.next() => (outcome, false),
                () = race.wants_hedge.notified() => {
                    tracing::debug!(request_id = ?plan.request_id, "hedging");
                    hedges.push(self.retry(plan, rpc, race, true));
                    continue;
                }
            };

            if outcome.as_ref().err().is_none_or(|error| is_definite(plan.kind, error)) {
                let overtaken = std::mem::take(&mut race.state.lock().flights);
                for suspicion in overtaken.into_iter().filter_map(|flight| flight.suspicion) {
                    self.confirm_silence(suspicion);
                }
                return outcome;
            }
            if is_first {
                first_error = outcome.err();
            }

            // A refusal says nothing about an attempt that is still in flight, or whose outcome is unknown.
            if let Some(error) = first_error.take_if(|_| race.is_idle()) {
                let unknown = race.state.lock().unknown.take().filter(|_| !error.maybe_committed());
                return Err(unknown.unwrap_or(error));
            }
        }
    }

    /// Runs beside the attempt `id`, and asks for a hedge once its member is silent. Only a slow attempt calls
    /// `pending_answer`.
    pub(super) async fn supervise(
        &self,
        plan: &Plan,
        rpc: &dyn Rpc,
        race: &Race,
        id: u64,
        pending_answer: impl FnOnce() -> PendingAnswer,
    ) -> ! {
        let is_repeatable = plan.kind != Kind::Write || Mutant::HedgedWithoutSession.is_on();
        if !plan.may_hedge || !is_repeatable || self.inner.settings.retry_budget == Some(0) {
            pending::<!>().await;
        }

        // Nearly every attempt ends during this wait, and so costs only a timer.
        wait_awake(PATIENCE_MIN).await;

        let mut pending_answer = pending_answer();
        while !self.has_room_for_hedge(plan, race) {
            sleep(pending_answer.since.elapsed()).await;
        }

        pending_answer.since += TIME_PER_BYTE * u32::try_from(rpc.request_bytes()).unwrap_or(u32::MAX);
        let suspicion = self.until_silent(pending_answer).await;
        if self.has_room_for_hedge(plan, race) {
            if let Some(flight) = race.state.lock().flights.iter_mut().find(|flight| flight.id == id) {
                flight.suspicion = suspicion;
            }
            race.wants_hedge.notify_one();
        } else {
            drop(suspicion);
        }
        pending().await
    }

    fn has_room_for_hedge(&self, plan: &Plan, race: &Race) -> bool {
        let hedges = race.state.lock().hedges;
        let mut excluded = race.busy();
        let view = self.view();
        excluded.extend(plan.left_out(&view));

        // A cluster that serves has lost fewer than half of its members.
        hedges < view.listed().count() / 2
            && view.untried(plan.route, &excluded).next().is_some()
            && (plan.is_urgent || view.backoff_left(Instant::now()).is_zero())
            && retry::has_time_for_another(plan.kind, Duration::ZERO, plan.remaining())
    }
}

/// Whether `error` holds for the call's other attempts too.
fn is_definite(kind: Kind, error: &Error) -> bool {
    match kind {
        Kind::Read => {
            retry::decide(kind, error) == Retry::Never
                && !matches!(error, Error::Protocol(_) | Error::Removed(_))
        }
        Kind::Write | Kind::IdempotentWrite => error.is_final_refusal(),
    }
}
