//! `lock` and `elect`.

use std::{future::pending, marker::PhantomData, time::Duration};

use bytes::Bytes;
use futures::TryFutureExt;
use quorate_types::{Error, IntoBytes, LockMode, WorkError};

use super::answer::Answer;
use crate::{
    api::Api,
    recipes::{
        Leadership, LockGuard, LockOptions, Tenure,
        acquire::{Policy, acquire, log_interruptions},
        candidate, once,
    },
};

/// A request that waits for a lock or for leadership and resolves to the guard `G`.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::LockMode;
///
/// let request = store.lock("schema").mode(LockMode::Shared).value("worker-1");
/// let lock = request.ttl(Duration::from_secs(5)).wait(Duration::from_secs(30)).await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
pub struct AcquireRequest<'a, A, G> {
    api: &'a A,
    lock: LockOptions,
    guard: PhantomData<G>,
}

/// Acquires a lock. Returned by [`Client::lock`](crate::Client::lock).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::LockMode;
///
/// // At most three processes upload at once.
/// let permit = store.lock("uploads").mode(LockMode::Permits(3)).await?;
/// # Ok(()) }
/// ```
pub type LockRequest<'a, A> = AcquireRequest<'a, A, LockGuard<A>>;

/// Campaigns in an election. Returned by [`Client::elect`](crate::Client::elect).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// // If this process dies, the next candidate takes over after about 3 s.
/// let leadership = store.elect("scheduler").value("10.0.0.1:9000").ttl(Duration::from_secs(3)).await?;
/// # Ok(()) }
/// ```
pub type ElectRequest<'a, A> = AcquireRequest<'a, A, Leadership<A>>;

impl<'a, A, G> AcquireRequest<'a, A, G> {
    pub(super) fn new(api: &'a A, name: Bytes) -> Self {
        AcquireRequest { api, lock: LockOptions::new(name), guard: PhantomData }
    }

    /// Sets the time to live of the lease. If this process dies, the lock is released after about this long.
    /// Unless configured otherwise, members accept values from 500 ms to 285 years. Default: 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.lock.ttl = ttl;
        self
    }

    /// Fails with [`Error::Deadline`] if the lock is not acquired within this time. Default: no
    /// limit.
    ///
    /// The wait ends within a second of this time, even if no member responds. If an outage has kept the caller out
    /// of the queue, it gets that error instead. Zero makes a single attempt, whose requests have the usual timeout.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.lock.wait = Some(wait);
        self
    }

    /// Publishes a value that describes this process, such as its address. Without one, a lock names its host and
    /// process.
    pub fn value(mut self, value: impl IntoBytes) -> Self {
        self.lock.value = value.into_bytes();
        self
    }
}

impl<A: Api> LockRequest<'_, A> {
    /// Sets how many holders the lock can have at once. Default: [`LockMode::Exclusive`].
    pub fn mode(mut self, mode: LockMode) -> Self {
        self.lock.mode = mode;
        self
    }

    /// Runs `work` under the lock, unless it has already succeeded in this period, here or on another machine.
    /// Returns `None` if it has.
    ///
    /// While another machine runs the job, the call waits, and takes over if that machine dies or its job fails.
    /// `work` is dropped if the lock is lost. The period is the one in which the call begins, by this machine's
    /// clock: a day begins at local midnight, and a week on Monday. For the calendar's months and years, use
    /// [`once::MONTH`] and [`once::YEAR`]. The call waits at most until its period ends, also for a full disk or index
    /// to be cured. If the cluster is down at the start, it waits for at most an hour, unless you set [`wait`](Self::wait). docs/locks.md has the details.
    ///
    /// Jobs with different periods can share a lock. If they have the same period, name each with [`job`](Self::job).
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// let report = async |tenure| store.put("report", "sent").guarded(&tenure).await;
    /// if store.lock("nightly").once_per(Duration::from_secs(24 * 3600), report).await?.is_none() {
    ///     println!("today's report has been sent already");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The error of `work`, or of [`Client::lock`](crate::Client::lock). `LockLost` if the lock is lost before the success is
    /// recorded, in which case the job may run again. `Invalid` unless the lock is exclusive and the period is a
    /// whole number of seconds, or if the last success lies far in the future.
    pub async fn once_per<T, E: From<Error>, W: Future<Output = Result<T, E>>>(
        self,
        period: Duration,
        work: impl FnOnce(Tenure<A>) -> W,
    ) -> Result<Option<T>, E> {
        once::run(self.api, self.lock.naming_this_process(), None, period, work).await
    }
}

impl<'a, A: Api> LockRequest<'a, A> {
    /// Names the job of [`once_per`](Self::once_per), so that it can share its lock and its period with other jobs.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, day: std::time::Duration)
    /// # -> Result<(), quorate_client::Error> {
    /// let vacuum = async |tenure| store.put("vacuumed", "yes").guarded(&tenure).await;
    /// store.lock("db").job("vacuum").once_per(day, vacuum).await?;
    /// # Ok(()) }
    /// ```
    pub fn job(self, name: impl Into<String>) -> JobRequest<'a, A> {
        JobRequest { request: self, name: name.into() }
    }
}

/// A named job under a lock. Returned by [`LockRequest::job`].
#[must_use = "call `once_per` to run the job"]
pub struct JobRequest<'a, A: Api> {
    request: LockRequest<'a, A>,
    name: String,
}

impl<A: Api> JobRequest<'_, A> {
    /// Like [`LockRequest::once_per`], but only a success under the same name counts.
    ///
    /// # Errors
    /// Also `Invalid` unless the name has 1 to 128 bytes, and no control characters.
    pub async fn once_per<T, E: From<Error>, W: Future<Output = Result<T, E>>>(
        self,
        period: Duration,
        work: impl FnOnce(Tenure<A>) -> W,
    ) -> Result<Option<T>, E> {
        once::run(self.request.api, self.request.lock.naming_this_process(), Some(self.name), period, work)
            .await
    }
}

impl<A: Api> ElectRequest<'_, A> {
    /// Stays in the election, and runs `work` whenever this process is the leader.
    ///
    /// - If the leadership is lost, the work is dropped, and the loop campaigns again.
    /// - If the work returns `Ok`, the loop resigns and returns the value.
    /// - If the work or a campaign fails with an error that can heal, such as `NoQuorum` or `LockLost`, the
    ///   loop resigns, pauses, and campaigns again. Any other error ends the loop.
    ///
    /// The work is dropped before the lease can expire. If the process is paused beyond that time, the
    /// work is dropped without being polled again. Code that is already running cannot be stopped, and
    /// neither can spawned tasks, so guard the leader's writes with the tenure.
    ///
    /// Dropping the loop drops the work, and then resigns in the background. A process that is about to
    /// exit should use [`run_until`](Self::run_until).
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut terms = 0;
    /// store.elect("publisher").run(async move |tenure| {
    ///     terms += 1;
    ///     let report = std::fs::read("report.txt")?;
    ///     tenure.store().put(format!("reports/{terms}"), report).guarded(&tenure).await?;
    ///     Ok(())
    /// }).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `work`, unless it [comes from the store](WorkError) and can heal. A campaign's error that
    /// cannot heal, such as `Invalid`, or `ShuttingDown` from an embedded node. `Deadline` if one campaign takes longer than
    /// [`wait`](Self::wait) allows.
    pub async fn run<T, E: WorkError>(
        self,
        work: impl AsyncFnMut(Tenure<A>) -> Result<T, E>,
    ) -> Result<T, E> {
        let Some(output) = self.run_until(pending(), work).await? else { return pending().await };
        Ok(output)
    }

    /// Stays in the election like [`run`](Self::run), until `stop` resolves. It then drops the work, resigns or leaves
    /// the queue, and returns `None`.
    ///
    /// # Errors
    /// The same as for [`run`](Self::run).
    pub async fn run_until<T, E: WorkError>(
        self,
        stop: impl Future<Output = ()> + Send,
        work: impl AsyncFnMut(Tenure<A>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        // The loop's futures cannot borrow from its closure, so they borrow `work` through a mutex. Only one exists at a time.
        #[expect(clippy::disallowed_types, reason = "only this call uses it")]
        let work = &tokio::sync::Mutex::new(work);
        candidate::lead(self.api, self.lock, stop, |tenure| async move { (*work.lock().await)(tenure).await })
            .await
    }
}

impl<'a, A: Api> IntoFuture for LockRequest<'a, A> {
    type Output = Result<LockGuard<A>, Error>;
    type IntoFuture = Answer<'a, LockGuard<A>>;

    fn into_future(self) -> Self::IntoFuture {
        let options = self.lock.naming_this_process();
        Box::pin(acquire(self.api, options, Policy::default(), pending(), log_interruptions()).err_into())
    }
}

impl<'a, A: Api> IntoFuture for ElectRequest<'a, A> {
    type Output = Result<Leadership<A>, Error>;
    type IntoFuture = Answer<'a, Leadership<A>>;

    fn into_future(self) -> Self::IntoFuture {
        let elected = acquire(self.api, self.lock, Policy::default(), pending(), log_interruptions());
        Box::pin(elected.map_ok(Leadership::new).err_into())
    }
}
