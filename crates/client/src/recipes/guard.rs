//! The high-level API for locks and elections: [`Recipes`] acquires them, and [`LockGuard`] and
//! [`Leadership`] release them when dropped.

use std::{
    fmt,
    future::{Future, pending},
    marker::PhantomData,
    ops::Deref,
    time::Duration,
};

use bytes::Bytes;
use quorate_types::{CallOptions, Error, Guard, Held, LeaseId, LockMode, LockProgress, Revision};
use tokio_util::sync::CancellationToken;

use super::{
    Loss, Tenure,
    acquire::{Policy, acquire, log_interruptions},
    candidate,
    election::{self, LeaderStream},
    holding::Holding,
};
use crate::{
    any_store::erase,
    api::{Api, AsyncResult},
};

/// Options for acquiring a lock or campaigning in an election.
///
/// ```
/// # use std::time::Duration;
/// use quorate_client::{LockMode, recipes::LockOptions};
///
/// let reader = LockOptions { mode: LockMode::Shared, ..LockOptions::new("schema") };
/// assert_eq!(reader.ttl, Duration::from_secs(10));
/// assert_eq!(reader.wait, None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockOptions {
    /// The name of the lock or election. Must not be empty.
    pub name: Bytes,
    /// How many sessions can hold the lock at the same time. Ignored by elections, which are exclusive.
    pub mode: LockMode,
    /// The time to live of the lease. If the holder dies, the lock is released after about this long.
    /// Default: 10 s.
    pub ttl: Duration,
    /// How long to wait for the lock, also during an outage. `None` waits forever, once the call has joined the queue.
    /// The call returns at most a second later. Zero makes a single attempt, like [`Recipes::try_lock`].
    pub wait: Option<Duration>,
    /// A value that describes the holder. Shown when the lock is inspected, and to observers of an
    /// election.
    pub value: Bytes,
}

impl LockOptions {
    /// Options for an exclusive lock with a 10 s lease and no wait timeout.
    pub fn new(name: impl Into<Bytes>) -> LockOptions {
        LockOptions {
            name: name.into(),
            mode: LockMode::Exclusive,
            ttl: Duration::from_secs(10),
            wait: None,
            value: Bytes::new(),
        }
    }
}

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
        async move { Ok(acquire(self, options, Policy::default(), stop, report).await?) }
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
        async move { Ok(Holding::if_free(&erase(self), options).await?.map(LockGuard::new)) }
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
            Ok(Leadership { guard: self.lock_until(options, stop, |_| {}).await? })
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
    fn observe(&self, name: impl Into<Bytes> + Send, after: Revision) -> impl AsyncResult<LeaderStream> {
        let name = name.into();
        async move { election::observe(self, &name, after, CallOptions::default()).await }
    }
}

impl<A: Api> Recipes for A {}

/// A lock that was granted. Dropping it releases the lock in the background.
///
/// The lock is held until its lease ends or its key is deleted. The process can be paused at any moment, so even
/// right after [`LockGuard::is_held`] returns true, the lock may be lost. Protect writes to the store with
/// [`LockGuard::guard`], and other resources with the fencing token: see docs/locks.md.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let lock = store.lock("jobs/backup").await?;
/// println!("{:?} has fencing token {}", lock.owner_key(), lock.token());
/// println!("confirmed by member {}", lock.held().header.member_id);
/// if lock.is_held() && lock.remaining() > lock.ttl() / 2 {
///     // The guard fences the write. The lease deletes the key when the lock is released or lost.
///     store.put("backup/status", "running").guarded(&lock).lease(lock.lease()).await?;
/// }
/// lock.release().await?;
/// # Ok(()) }
/// ```
#[must_use = "the lock is released when its guard is dropped: write `let _name =`, not `let _ =`"]
pub struct LockGuard<A: Api> {
    holding: Holding,
    store: PhantomData<fn() -> A>,
}

impl<A: Api> LockGuard<A> {
    pub(super) fn new(holding: Holding) -> LockGuard<A> {
        LockGuard { holding, store: PhantomData }
    }

    /// The fencing token. Later holders of the lock have larger ones.
    pub fn token(&self) -> Revision {
        self.holding.held.fencing_token
    }

    /// The holder's key in the lock's queue.
    pub fn owner_key(&self) -> &Bytes {
        &self.holding.held.owner_key
    }

    /// A guard for [`CallOptions::guards`]: a write that carries it fails once the lock is lost.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let lock = store.lock("jobs/backup").await?;
    /// // A guard does not borrow the lock, so it can move to another task.
    /// let guard = lock.guard();
    /// store.put("backup/status", "running").guarded(guard).await?;
    /// # Ok(()) }
    /// ```
    pub fn guard(&self) -> Guard {
        self.holding.held.guard()
    }

    /// The grant as the cluster reported it.
    pub fn held(&self) -> &Held {
        &self.holding.held
    }

    /// The lease of the lock. Keys attached to it are deleted when the lock is released or lost.
    pub fn lease(&self) -> LeaseId {
        self.holding.lease.id()
    }

    /// The time to live of the lease.
    pub fn ttl(&self) -> Duration {
        self.holding.lease.ttl()
    }

    /// Whether the lock is held at this moment, by this machine's clock.
    pub fn is_held(&self) -> bool {
        self.holding.lease.is_held()
    }

    /// How long the lock stays held if all keep-alives fail from now on. Zero once it is lost.
    pub fn remaining(&self) -> Duration {
        self.holding.lease.remaining()
    }

    /// A token that is cancelled when the lock is lost, released or dropped. If the lease cannot be renewed,
    /// cancellation happens before another client can acquire the lock, unless this process or its machine is
    /// paused.
    ///
    /// If another client deletes the key or revokes the lease, the next holder may start first. The guard watches its
    /// key from the first renewal on, and after 2 s at the latest.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # async fn back_up() {}
    /// let lock = store.lock("jobs/backup").await?;
    /// match lock.lost().run_until_cancelled(back_up()).await {
    ///     Some(()) => lock.release().await?,
    ///     None => println!("the lock was lost, so the backup was cancelled"),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> CancellationToken {
        self.holding.lease.lost()
    }

    /// Why the lock is lost, or `None` if it is held.
    pub fn loss(&self) -> Option<Loss> {
        self.holding.lease.loss()
    }

    /// Releases the lock and revokes its lease in one write.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # let lock = store.lock("jobs/backup").await?;
    /// use quorate_client::Error;
    ///
    /// match lock.release().await {
    ///     Err(Error::LockLost { .. }) => println!("another process may have run the job too"),
    ///     result => result?,
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LockLost` if the lock was already lost. If the write fails for any other reason, the lease is revoked
    /// in the background.
    pub async fn release(self) -> Result<(), Error> {
        self.holding.release().await
    }

    /// Sets the time between two keep-alives, for a holder that must stop well before its lease expires.
    #[doc(hidden)]
    pub fn renew_every(&self, period: Duration) {
        self.holding.lease.share().period.send_replace(period);
    }

    /// Follows the holder's key from now on, for a holder that must notice even an early deletion at once.
    #[doc(hidden)]
    pub fn follow_key_now(&self) {
        self.holding.lease.share().follow_now.notify_one();
    }

    /// Returns a view of this grant for other tasks.
    #[doc(hidden)]
    pub fn tenure(&self) -> Tenure<A> {
        Tenure::new(self.holding.lease.share(), self.guard())
    }

    /// Marks the lock as lost, and then revokes its lease. Unlike [`LockGuard::release`], this also revokes a
    /// lease that has outlived its entry.
    pub(super) async fn end(self) {
        self.holding.lease.revoke().await;
    }
}

impl<A: Api> fmt::Debug for LockGuard<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("guard", &self.guard())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}

impl<A: Api> From<&LockGuard<A>> for Guard {
    fn from(guard: &LockGuard<A>) -> Guard {
        guard.guard()
    }
}

/// The leadership of an election. When it is dropped, the leader resigns in the background.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let leadership = store.elect("scheduler").await?;
/// // A leadership dereferences to a `LockGuard`.
/// println!("elected with fencing token {}", leadership.token());
/// store.put("jobs/42/worker", "worker-1").guarded(&leadership).await?;
/// # Ok(()) }
/// ```
#[must_use = "the leader resigns when this is dropped: write `let _name =`, not `let _ =`"]
pub struct Leadership<A: Api> {
    guard: LockGuard<A>,
}

/// Exposes the methods of the underlying lock.
impl<A: Api> Deref for Leadership<A> {
    type Target = LockGuard<A>;

    fn deref(&self) -> &LockGuard<A> {
        &self.guard
    }
}

impl<A: Api> Leadership<A> {
    /// Changes the published value.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let leadership = store.elect("scheduler").value("starting").await?;
    /// leadership.proclaim("10.0.0.1:9000").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LockLost` if the leadership has ended.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        self.guard.tenure().proclaim(value).await
    }

    /// Resigns, so that the next candidate becomes the leader.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let leadership = store.elect("scheduler").await?;
    /// // Resign before exiting, so that the next candidate does not wait for the lease to expire.
    /// leadership.resign().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`LockGuard::release`].
    pub async fn resign(self) -> Result<(), Error> {
        self.guard.release().await
    }
}

impl<A: Api> From<&Leadership<A>> for Guard {
    fn from(leadership: &Leadership<A>) -> Guard {
        leadership.guard.guard()
    }
}

impl<A: Api> fmt::Debug for Leadership<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership")
            .field("guard", &self.guard())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}
