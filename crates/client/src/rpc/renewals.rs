//! Renews many leases with one call.
//!
//! A lease that is kept alive joins a batch some time before its renewal is due. The batch is sent when its first lease
//! is due, so no lease is renewed noticeably later than it would be alone. From then on, all of them are due together.
//!
//! Each attempt opens a new stream, because a balancer or a paused member could leave an old one silent. It carries the
//! leases that have no response yet.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::stream;
use parking_lot::Mutex;
use quorate_common::{
    env::Moment,
    pb::convert::{self, lease},
};
use quorate_types::{CallOptions, Error, Header, KeptAlive, LeaseId, Route};
use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
    time::{Instant, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use crate::{
    Client,
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::v1,
};

/// The least time that a batch waits. Leases that have failed together all join the next batch in this time.
/// It is also the most that a batch may delay a renewal.
const GATHERING_TIME: Duration = Duration::from_millis(2);

/// The batches that have not been sent yet. Leases share one only if their timeouts have the same binary logarithm, so
/// that a short lease and a long one do not have to agree on a timeout.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<BTreeMap<u32, Weak<Batch>>>);

/// A batch is cancelled when none of its leases waits for it any more.
struct Batch {
    due: Instant,
    leases: Arc<Leases>,
    /// The runtime of the task. A lease on another one must not depend on it, because it may end or block.
    runtime: runtime::Id,
    _task: AbortOnDropHandle<()>,
}

type Leases = Mutex<Unanswered>;

/// The leases of one call that have no response yet.
#[derive(Default)]
struct Unanswered {
    callers: BTreeMap<LeaseId, Vec<oneshot::Sender<Outcome>>>,
    /// The moment before the first attempt. No lease can join after it.
    sent: Option<Moment>,
}

type Outcome = Result<KeptAlive, Error>;

impl Unanswered {
    fn add(&mut self, id: LeaseId) -> oneshot::Receiver<Outcome> {
        let (caller, outcome) = oneshot::channel();
        self.callers.entry(id).or_default().push(caller);
        outcome
    }

    fn answer(&mut self, id: LeaseId, outcome: &Outcome) {
        for caller in self.callers.remove(&id).unwrap_or_default() {
            let _ = caller.send(outcome.clone());
        }
    }

    fn requests(&mut self) -> Vec<v1::LeaseKeepAliveRequest> {
        self.callers.retain(|_, callers| !callers.iter().all(oneshot::Sender::is_closed));
        self.callers.keys().map(|&id| v1::LeaseKeepAliveRequest { id }).collect()
    }
}

impl Client {
    /// Renews one lease now.
    pub(crate) async fn renew_alone(&self, id: LeaseId, options: CallOptions) -> Outcome {
        let leases = Leases::default();
        let outcome = leases.lock().add(id);

        self.renew_all(&leases, options).await;
        outcome.await.unwrap_or(Err(Error::ShuttingDown))
    }

    /// Renews a lease in a batch that is sent `within` this time. Returns the moment before it was sent, and the outcome.
    pub(crate) async fn renew_in_batch(
        &self,
        id: LeaseId,
        within: Duration,
        timeout: Duration,
    ) -> (Moment, Outcome) {
        let joined = self.inner.settings.env.now();
        let (batch, outcome) = self.join_batch(id, Instant::now() + within.max(GATHERING_TIME), timeout);

        // The batch's task ends without an answer only if its runtime has shut down.
        let outcome = outcome.await.unwrap_or(Err(Error::ShuttingDown));
        let sent = batch.leases.lock().sent.unwrap_or(joined);
        (sent, outcome)
    }

    fn join_batch(
        &self,
        id: LeaseId,
        due: Instant,
        timeout: Duration,
    ) -> (Arc<Batch>, oneshot::Receiver<Outcome>) {
        let runtime = Handle::current().id();
        let mut open = self.inner.renewals.0.lock();
        let latest = open.entry(timeout.as_millis().max(1).ilog2()).or_default();

        // Leases that are due together read the clock at different moments, so their times differ slightly.
        let is_suitable = |batch: &Arc<Batch>| batch.due <= due + GATHERING_TIME && batch.runtime == runtime;
        if let Some(batch) = latest.upgrade().filter(is_suitable) {
            let mut leases = batch.leases.lock();
            if leases.sent.is_none() {
                return (batch.clone(), leases.add(id));
            }
        }

        let leases = Arc::new(Leases::default());
        let outcome = leases.lock().add(id);
        let task = tokio::spawn(self.clone().send_batch(leases.clone(), due, timeout));

        let batch = Arc::new(Batch { due, leases, runtime, _task: AbortOnDropHandle::new(task) });
        *latest = Arc::downgrade(&batch);
        (batch, outcome)
    }

    async fn send_batch(self, leases: Arc<Leases>, due: Instant, timeout: Duration) {
        sleep_until(due).await;

        // Read the clock before sending, so that a holder's deadline passes before the cluster lets its lease expire.
        leases.lock().sent = Some(self.inner.settings.env.now());
        self.renew_all(&leases, CallOptions { timeout: Some(timeout), ..CallOptions::default() }).await;
    }

    /// Answers every lease: with its own response, or else with the error of the call.
    async fn renew_all(&self, leases: &Leases, options: CallOptions) {
        let call = async {
            let plan = self.plan(Kind::Read, Route::Leader, options)?.urgent().doing(Work::Renewal);
            let answered =
                self.call(&plan, || (), |to, envelope| self.exchange(leases, to, envelope)).await?;
            answered.message.map_or(Ok(()), |header| self.learn_term(&answered.endpoint, &header))
        };

        let Err(error) = call.await else { return };
        for caller in std::mem::take(&mut leases.lock().callers).into_values().flatten() {
            let _ = caller.send(Err(error.clone()));
        }
    }

    /// Makes one attempt, and returns the header of its last renewal. The API reports errors inside its responses. One that
    /// is not about its lease ends the attempt, so that the call is retried like any other.
    async fn exchange(
        &self,
        leases: &Leases,
        to: Transport,
        envelope: Request<()>,
    ) -> Result<Response<Option<Header>>, Status> {
        let requests = leases.lock().requests();
        let count = requests.len();
        let request = envelope.map(|()| stream::iter(requests));
        let mut responses = services::lease(to.channel).keep_alive(request).await?.into_inner();

        let mut header = None;
        for _ in 0..count {
            let response = responses.message().await?;
            let response =
                response.ok_or_else(|| Status::unavailable("the stream ended without an answer"))?;

            let (id, outcome) = (response.id, lease::kept_alive(response));
            match &outcome {
                Ok(kept) => header = Some(kept.header.clone()),
                Err(error) if self.concerns_lease(error) => {}
                Err(error) => return Err(convert::to_status(error, "")),
            }
            leases.lock().answer(id, &outcome);
        }
        Ok(Response::new(header))
    }

    /// Whether neither another member nor a new login can change the outcome of this one renewal.
    fn concerns_lease(&self, error: &Error) -> bool {
        let is_denied = error.refusal().is_some() && !self.inner.tokens.can_overcome(error);
        is_denied || matches!(error, Error::LeaseNotFound(_) | Error::Invalid(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_joins_a_batch_unless_that_would_delay_its_renewal() {
        let (micros, timeout) = (Duration::from_micros, Duration::from_secs(3));
        let due = Instant::now() + Duration::from_secs(1);

        for (own_due, joins) in [
            (due + micros(500_000), true),
            (due, true),
            (due - micros(1), true),
            (due - micros(900), true),
            (due - micros(10_000), false),
        ] {
            let client = Client::connect(["a:1"]).expect("a client");
            let (first, _) = client.join_batch(1, due, timeout);
            let (second, _) = client.join_batch(2, own_due, timeout);
            assert_eq!(Arc::ptr_eq(&first, &second), joins, "{own_due:?} against {due:?}");
        }
    }
}
