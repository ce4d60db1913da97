//! The high-level API for locks and elections: the methods that [`Recipes`] adds to every store.

use std::future::{Future, pending};

use quorate_types::{CallOptions, Error, IntoBytes, LockMode, LockProgress, Revision};

use super::{
    acquire::{Policy, acquire, log_interruptions},
    candidate,
    election::{self, LeaderStream},
    guard::{Leadership, LockGuard},
    holding::Holding,
    options::LockOptions,
    tenure::Tenure,
};
use crate::{
    any_store::erase,
    api::{Api, AsyncResult},
};

/// Locks and elections. Implemented for every [`Api`].
///
/// ```
/// use quorate_client::{Error, recipes::{LockGuard, LockOptions, Recipes}};
///
/// // This function accepts a client or an embedded node.
/// async fn lock_schema<A: Recipes>(store: &A) -> Result<LockGuard<A>, Error> {
///     store.lock_with(LockOptions::new("schema")).await
/// }
/// ```
pub trait Recipes: Api {
    /// Acquires a lock and keeps its lease alive. If the future is dropped, the waiter leaves the queue.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let options = LockOptions { wait: Some(Duration::from_secs(30)), ..LockOptions::new("jobs/backup") };
    /// let lock = store.lock_with(options).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Deadline` if the lock is not granted within `options.wait`; any error from [`lock::acquire`](super::lock::acquire) or from
    /// granting a lease.
    fn lock_with(&self, options: LockOptions) -> impl AsyncResult<LockGuard<Self>> {
        self.lock_until(options, pending(), |_| {})
    }

    /// Acquires a lock like [`Recipes::lock_with`], passes each update from [`Waiter::next`](super::lock::Waiter::next) to
    /// `on_progress`, and gives up when `stop` resolves. In that case it leaves the queue before returning,
    /// unless the cluster does not respond within 750 ms.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let options = LockOptions::new("jobs/backup");
    /// let stop = async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") };
    /// let lock = store.lock_until(options, stop, |progress| println!("{progress:?}")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Recipes::lock_with`]. Also `Deadline` if `stop` resolves.
    fn lock_until(
        &self,
        options: LockOptions,
        stop: impl Future<Output = ()> + Send,
        mut on_progress: impl FnMut(&LockProgress) + Send,
    ) -> impl AsyncResult<LockGuard<Self>> {
        let mut log = log_interruptions();
        let report = move |progress: Result<&LockProgress, &Error>| {
            log(progress);
            if let Ok(progress) = progress {
                on_progress(progress);
            }
        };

        async move { Ok(acquire(self, options.naming_this_process(), Policy::default(), stop, report).await?) }
    }

    /// Acquires a lock if it is free, without waiting. Returns `None` if it is not. Ignores
    /// `options.wait`.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// if let Some(lock) = store.try_lock(LockOptions::new("jobs/backup")).await? {
    ///     store.put("backup/status", "running").guarded(&lock).await?;
    ///     lock.release().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`lock::try_acquire`](super::lock::try_acquire).
    fn try_lock(&self, options: LockOptions) -> impl AsyncResult<Option<LockGuard<Self>>> {
        async move { Ok(Holding::if_free(&erase(self), options.naming_this_process()).await?.map(LockGuard::new)) }
    }

    /// Campaigns in an election and returns once this process is the leader. [`Leadership::proclaim`] changes
    /// the published value later.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let options = LockOptions { value: "10.0.0.1:9000".into(), ..LockOptions::new("scheduler") };
    /// let leadership = store.campaign(options).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Recipes::lock_with`].
    fn campaign(&self, options: LockOptions) -> impl AsyncResult<Leadership<Self>> {
        self.campaign_until(options, pending())
    }

    /// Campaigns in an election until `stop` resolves. It then withdraws the candidacy before it
    /// returns, so a process that exits leaves no candidate in the queue.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let stop = async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") };
    /// let leadership = store.campaign_until(LockOptions::new("scheduler"), stop).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Recipes::lock_with`]. Also `Deadline` if `stop` resolves.
    fn campaign_until(
        &self,
        options: LockOptions,
        stop: impl Future<Output = ()> + Send,
    ) -> impl AsyncResult<Leadership<Self>> {
        async move {
            let options = LockOptions { mode: LockMode::Exclusive, ..options };
            let guard = acquire(self, options, Policy::default(), stop, log_interruptions()).await?;
            Ok(Leadership::new(guard))
        }
    }

    /// Stays in an election, and runs `work` whenever this process is the leader.
    ///
    /// Each time it is elected, the loop calls `work` with the new [`Tenure`], and runs the returned future:
    ///
    /// - If the leadership is lost, the future is dropped, and the loop campaigns again.
    /// - If the future returns `Ok`, the loop resigns and returns the value.
    /// - If the future or a campaign fails with an error that can heal, such as `NoQuorum` or `LockLost`, the
    ///   loop resigns, pauses, and campaigns again. Any other error ends the loop.
    ///
    /// The future is dropped before the lease can expire. If the process is paused beyond that time, the
    /// future is dropped without being polled again. Code that is already running cannot be stopped, and
    /// neither can spawned tasks, so guard the leader's writes with the tenure.
    ///
    /// Dropping the loop drops the future, and then resigns in the background. A process that is about to
    /// exit should use [`Recipes::lead_until`].
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # async fn next_job() -> Option<String> { None }
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let schedule = async |tenure| {
    ///     while let Some(job) = next_job().await {
    ///         store.put(job, "worker-1").guarded(&tenure).await?;
    ///     }
    ///     Ok(())
    /// };
    /// store.lead(LockOptions::new("scheduler"), schedule).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Errors that cannot heal, such as `Invalid`, `TooLarge`, `WrongCluster`, or `ShuttingDown` from an
    /// embedded node; `Deadline` if one campaign takes longer than `options.wait`.
    fn lead<T: Send, W: AsyncResult<T>>(
        &self,
        options: LockOptions,
        work: impl FnMut(Tenure<Self>) -> W + Send,
    ) -> impl AsyncResult<T> {
        async move {
            match self.lead_until(options, pending(), work).await? {
                Some(output) => Ok(output),
                None => pending().await,
            }
        }
    }

    /// Stays in an election like [`Recipes::lead`], until `stop` resolves. It then drops the work, resigns or
    /// leaves the queue, and returns `None`. The next candidate does not have to wait for the lease to expire.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # async fn schedule_jobs(token: u64) -> Result<(), quorate_client::Error> { Ok(()) }
    /// use quorate_client::recipes::{LockOptions, Recipes};
    ///
    /// let stop = async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") };
    /// store.lead_until(LockOptions::new("scheduler"), stop, |tenure| schedule_jobs(tenure.token())).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Recipes::lead`].
    fn lead_until<T: Send, W: AsyncResult<T>>(
        &self,
        options: LockOptions,
        stop: impl Future<Output = ()> + Send,
        work: impl FnMut(Tenure<Self>) -> W + Send,
    ) -> impl AsyncResult<Option<T>> {
        candidate::lead(self, options, stop, work)
    }

    /// Streams the leader of an election and its changes. If `after` is not 0, the stream starts
    /// with the first change after that revision.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt;
    /// use quorate_client::recipes::Recipes;
    ///
    /// let mut leaders = store.observe("scheduler", 0).await?;
    /// let current = leaders.try_next().await?;
    /// // This waits until the leader or its value changes.
    /// let next = leaders.try_next().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`election::observe`].
    fn observe(&self, name: impl IntoBytes + Send, after: Revision) -> impl AsyncResult<LeaderStream> {
        let name = name.into_bytes();
        async move { election::observe(self, &name, after, CallOptions::default()).await }
    }
}

impl<A: Api> Recipes for A {}
