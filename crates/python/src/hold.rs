//! Locks and leases. A task acquires, keeps and releases each of them. Python only observes the task and tells it
//! to stop, so no cancellation can leave a step half done.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use pyo3::prelude::*;
use quorate::{
    CallOptions, Error, Guard, LeaseId, LockProgress,
    recipes::{KeptLease, LockOptions, Recipes, lock::THE_LOCK, lock_through_outages},
};
use quorate_client::api::Api;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{answers::Answer, call::Call, failure::Failure, fork::ProcessLocal, worker::Worker};

/// The lease, and the guard if it is that of a lock.
type Grant = (LeaseId, Option<Guard>);

#[derive(Default)]
struct State {
    grant: Option<Grant>,
    /// Reads the clock. Set only while the grant is kept.
    remaining: Option<Box<dyn Fn() -> Duration + Send + Sync>>,
    outcome: Option<Result<(), Error>>,
}

/// Python's handle for the task.
#[pyclass(frozen)]
pub struct Hold(ProcessLocal<(Signals, watch::Receiver<State>)>);

/// What Python tells the task.
#[derive(Clone)]
struct Signals {
    stop: CancellationToken,
    progress: Arc<Notify>,
}

impl Hold {
    pub fn start(
        worker: &Worker,
        progress_timeout: Option<Duration>,
        task: impl FnOnce(Keeper) -> BoxFuture<'static, Result<(), Error>>,
    ) -> Hold {
        let (state, observed) = watch::channel(State::default());
        let signals = Signals { stop: worker.closing().child_token(), progress: Arc::default() };
        let task = task(Keeper { signals: signals.clone(), state: state.clone(), progress_timeout });
        worker
            .spawn(task.map(move |outcome| state.send_modify(|state| state.outcome = Some(outcome))).boxed());
        Hold(ProcessLocal::new((signals, observed)))
    }

    /// Returns a call that waits until `check` finds its answer in the state.
    fn when<T: Answer>(&self, check: fn(&State) -> Option<Result<T, Error>>) -> PyResult<Call> {
        let mut state = self.0.get()?.1.clone();
        Ok(Call::new(async move {
            let found = state.wait_for(|state| check(state).is_some()).await;
            Ok(found.ok().and_then(|state| check(&state)).ok_or(Failure::Closed)??)
        }))
    }
}

#[pymethods]
impl Hold {
    fn granted(&self) -> PyResult<Call> {
        self.when(|state| state.grant.clone().map(Ok).or_else(|| state.outcome.clone()?.err().map(Err)))
    }

    /// Answers when a grant is no longer kept, for whatever reason.
    fn ended(&self) -> PyResult<Call> {
        self.when(|state| state.remaining.is_none().then_some(Ok(())))
    }

    /// Releases the grant, or leaves the queue. Cancelling the returned call does not stop that.
    fn release(&self) -> PyResult<Call> {
        self.0.get()?.0.stop.cancel();
        self.when(|state| state.outcome.clone())
    }

    fn remaining(&self) -> PyResult<f64> {
        let (signals, state) = self.0.get()?;
        let remaining = state.borrow().remaining.as_ref().map(|remaining| remaining());
        Ok(remaining.filter(|_| !signals.stop.is_cancelled()).unwrap_or_default().as_secs_f64())
    }

    fn progress(&self) -> PyResult<()> {
        self.0.get()?.0.progress.notify_one();
        Ok(())
    }
}

/// The task's side of a [`Hold`].
pub struct Keeper {
    signals: Signals,
    state: watch::Sender<State>,
    progress_timeout: Option<Duration>,
}

impl Keeper {
    pub async fn lock(self, api: impl Api, options: LockOptions, through_outages: bool) -> Result<(), Error> {
        let stop = self.signals.stop.cancelled();
        let acquired = if options.wait == Some(Duration::ZERO) {
            api.try_lock(options).boxed().await?.ok_or_else(|| Error::deadline(THE_LOCK))
        } else if through_outages {
            lock_through_outages(&api, options, stop, log_failure).boxed().await
        } else {
            api.lock_until(options, stop, |_| {}).boxed().await
        };
        let lock = match acquired {
            Err(_) if self.signals.stop.is_cancelled() => return Ok(()),
            acquired => acquired?,
        };
        let tenure = lock.tenure();
        self.publish((lock.lease(), Some(lock.guard())), move || tenure.remaining());
        lock.tenure().run(self.until_unwanted()).await;
        self.withdraw();
        lock.release().await
    }

    pub async fn lease(self, api: impl Api, ttl: Duration) -> Result<(), Error> {
        let lease = Arc::new(KeptLease::grant(&api, ttl, CallOptions::default()).await?);
        lease.hold().await?;
        let published = lease.clone();
        self.publish((lease.id(), None), move || published.remaining());
        lease.lost().run_until_cancelled(self.until_unwanted()).await;
        self.withdraw();
        Arc::into_inner(lease).expect("the only other owner was withdrawn").end().await;
        Ok(())
    }

    fn publish(&self, grant: Grant, remaining: impl Fn() -> Duration + Send + Sync + 'static) {
        self.state.send_replace(State {
            grant: Some(grant),
            remaining: Some(Box::new(remaining)),
            outcome: None,
        });
    }

    /// Makes `held` false. This must precede the release, after which a rival may hold the lock.
    fn withdraw(&self) {
        self.state.send_modify(|state| state.remaining = None);
    }

    /// Waits until the program releases the grant, or stops reporting progress.
    async fn until_unwanted(&self) {
        let limit = self.progress_timeout.unwrap_or(Duration::MAX);
        let stalled = async { while timeout(limit, self.signals.progress.notified()).await.is_ok() {} };
        self.signals.stop.run_until_cancelled(stalled).await;
    }
}

fn log_failure(progress: Result<&LockProgress, &Error>) {
    if let Err(error) = progress {
        tracing::warn!(%error, "cannot campaign: trying again");
    }
}
