//! Locks, leases and registered keys. A task acquires, keeps and releases each of them. Python only observes the task and tells it
//! to stop, so no cancellation can leave a step half done.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use pyo3::prelude::*;
use quorate::{
    AnyStore, Bytes, CallOptions, Error, Guard, LeaseId, Loss,
    recipes::{
        KeptLease, LockOptions,
        acquire::{Miss, Policy, acquire, log_interruptions},
    },
};
use quorate_client::backend::Handle;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    answers::Answer, call::Call, error::CallError, failure::Failure, fork::ProcessLocal, worker::Worker,
};

/// The lease, and the guard if it is that of a lock.
type Grant = (LeaseId, Option<Guard>);

/// How long a grant remains, and why it is lost if it is.
type Standing = (Duration, Option<Loss>);

#[derive(Default)]
struct State {
    grant: Option<Grant>,
    /// Reads the clock. Set only while the grant is kept.
    standing: Option<Box<dyn Fn() -> Standing + Send + Sync>>,
    /// Why the grant is no longer kept.
    cause: Option<String>,
    outcome: Option<Result<(), CallError>>,
}

/// Python's handle for the task.
#[pyclass(frozen)]
pub struct Hold(ProcessLocal<(Signals, watch::Receiver<State>)>);

/// What Python tells the task.
#[derive(Clone)]
struct Signals {
    /// The grant is released, or its store is closed.
    stop: CancellationToken,
    /// Cancelled once no code relies on the grant any more.
    released: CancellationToken,
    progress: Arc<Notify>,
}

impl Signals {
    fn release(&self) {
        self.released.cancel();
        self.stop.cancel();
    }

    /// Says why a grant has ended.
    fn explain(&self, loss: Option<Loss>) -> String {
        match loss {
            Some(loss) => loss.to_string(),
            None if self.released.is_cancelled() => "it was released".to_owned(),
            None if self.stop.is_cancelled() => "its store was closed".to_owned(),
            None => "`progress` was not called within progress_timeout".to_owned(),
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Ok((signals, _)) = self.0.get() {
            signals.release();
        }
    }
}

impl Hold {
    pub fn start(
        worker: &Worker,
        progress_timeout: Option<Duration>,
        task: impl FnOnce(Keeper) -> BoxFuture<'static, Result<(), CallError>>,
    ) -> Hold {
        let (state, observed) = watch::channel(State::default());
        let signals = Signals {
            stop: worker.closing().child_token(),
            released: CancellationToken::new(),
            progress: Arc::default(),
        };
        let task = task(Keeper {
            signals: signals.clone(),
            state: state.clone(),
            grants: worker.grants().clone(),
            failure: worker.failure(),
            progress_timeout,
        });
        worker
            .spawn(task.map(move |outcome| state.send_modify(|state| state.outcome = Some(outcome))).boxed());
        Hold(ProcessLocal::new((signals, observed)))
    }

    /// Returns a call that waits until `check` finds its answer in the state.
    fn when<T: Answer>(&self, check: fn(&State) -> Option<Result<T, CallError>>) -> PyResult<Call> {
        let mut state = self.0.get()?.1.clone();
        Ok(Call::new(async move {
            let found = state.wait_for(|state| check(state).is_some()).await;
            found.ok().and_then(|state| check(&state)).ok_or(CallError::Closed)?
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
        self.when(|state| state.standing.is_none().then_some(Ok(())))
    }

    /// Releases the grant, or leaves the queue. Cancelling the returned call does not stop that.
    fn release(&self) -> PyResult<Call> {
        self.0.get()?.0.release();
        self.when(|state| state.outcome.clone())
    }

    fn remaining(&self) -> PyResult<f64> {
        let (signals, state) = self.0.get()?;
        let remaining = state.borrow().standing.as_ref().map(|standing| standing().0);
        Ok(remaining.filter(|_| !signals.stop.is_cancelled()).unwrap_or_default().as_secs_f64())
    }

    /// Says why the grant is not held.
    fn cause(&self) -> PyResult<String> {
        let (signals, state) = self.0.get()?;
        let state = state.borrow();
        Ok(state
            .cause
            .clone()
            .unwrap_or_else(|| signals.explain(state.standing.as_ref().and_then(|standing| standing().1))))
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
    grants: TaskTracker,
    failure: Failure,
    progress_timeout: Option<Duration>,
}

impl Keeper {
    pub async fn lock(
        self,
        api: AnyStore,
        options: LockOptions,
        through_outages: bool,
    ) -> Result<(), CallError> {
        let policy = if through_outages { Policy::CAMPAIGN } else { Policy::default() };
        let report = log_interruptions();
        let acquiring = acquire(&api, options, policy, self.signals.stop.cancelled(), report).boxed();
        let lock = match self.unless_failed(acquiring).await? {
            Ok(lock) => lock,
            Err(_) if self.signals.stop.is_cancelled() => return Ok(()),
            Err(Miss::Busy | Miss::Unanswered) => return Err(CallError::NotAcquired),
            Err(miss) => return Err(CallError::Request(miss.into())),
        };
        let tenure = lock.tenure();
        self.publish((lock.lease(), Some(lock.guard())), move || (tenure.remaining(), tenure.loss()));
        lock.tenure().run(self.until_unwanted()).await;
        self.withdraw();
        self.outlast_work(lock.tenure().loss()).await;

        // An outage can cost many locks at once, so their releases take turns. A lock that gets none is revoked later.
        if let Some(Loss::NotRenewed(Some(error))) = lock.tenure().loss()
            && let Some(turn) = api.backend().turn_in_outage()
        {
            tokio::time::timeout(api.backend().timeout(None), turn).await.map_err(|_| error)?;
        }
        Ok(self.unless_failed(lock.release()).await??)
    }

    pub async fn lease(self, api: AnyStore, ttl: Duration) -> Result<(), CallError> {
        let granting = KeptLease::grant(&api, ttl, CallOptions::default());
        let lease = Arc::new(self.unless_failed(granting).await??);
        lease.hold().await?;
        let published = lease.clone();
        self.publish((lease.id(), None), move || (published.remaining(), published.loss()));
        lease.lost().run_until_cancelled(self.until_unwanted()).await;
        self.withdraw();
        self.outlast_work(lease.loss()).await;
        let lease = Arc::into_inner(lease).expect("the only other owner was withdrawn");
        let _ = self.unless_failed(lease.end()).await;
        Ok(())
    }

    pub async fn register(
        self,
        api: AnyStore,
        key: Bytes,
        value: Bytes,
        ttl: Duration,
        timeout: Option<Duration>,
    ) -> Result<(), CallError> {
        let mut request = api.register(key, value).ttl(ttl);
        if let Some(timeout) = timeout {
            request = request.timeout(timeout);
        }

        // A caller that is interrupted must not leave the attempts running.
        let registering = self.signals.stop.run_until_cancelled(request.into_future());
        let registration = self.unless_failed(registering).await?.ok_or(CallError::Closed)?;
        let registration = Arc::new(registration?);
        let published = registration.clone();
        self.publish((0, None), move || (if published.is_registered() { ttl } else { Duration::ZERO }, None));
        self.signals.stop.cancelled().await;
        self.withdraw();
        let registration = Arc::into_inner(registration).expect("the only other owner was withdrawn");
        let _ = self.unless_failed(registration.end()).await;
        Ok(())
    }

    /// Gives a step up if the shared member has failed. Whatever the step leaves behind expires with its lease.
    async fn unless_failed<T>(&self, step: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            error = self.failure.clone().wait() => Err(error),
            output = step => Ok(output),
        }
    }

    fn publish(&self, grant: Grant, standing: impl Fn() -> Standing + Send + Sync + 'static) {
        self.state.send_replace(State {
            grant: Some(grant),
            standing: Some(Box::new(standing)),
            ..State::default()
        });
    }

    /// Makes `held` false. This must precede the release, after which a rival may hold the lock.
    fn withdraw(&self) {
        self.state.send_modify(|state| {
            if let Some(standing) = state.standing.take() {
                let failure = self.failure.now().map(|error| Loss::NotRenewed(Some(error)));
                state.cause = Some(self.signals.explain(standing().1.or(failure)));
            }
        });
    }

    /// A member that leaves ends a grant that is still valid. No rival may get it while the holder's block runs.
    async fn outlast_work(&self, loss: Option<Loss>) {
        if loss == Some(Loss::ShuttingDown) {
            self.signals.released.cancelled().await;
        }
    }

    /// Waits until the program releases the grant, or stops reporting progress. The closing of the store, or the
    /// failure of its shared member, only tells the holder to stop, because its block may still run.
    async fn until_unwanted(&self) {
        let (limit, _in_use) = (self.progress_timeout.unwrap_or(Duration::MAX), self.grants.token());
        let stalled = async { while timeout(limit, self.signals.progress.notified()).await.is_ok() {} };
        let released = async {
            let _ = self.unless_failed(self.signals.stop.cancelled()).await;
            self.withdraw();
            self.signals.released.cancelled().await;
        };
        tokio::select! {
            () = released => {}
            () = stalled => tracing::warn!("giving up a lock or lease: its progress_timeout has passed"),
        }
    }
}
