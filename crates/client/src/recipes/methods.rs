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

/// Adds `try_lock` and `observe` to a client and an embedded node.
pub trait Recipes: Api {
    /// Acquires a lock and keeps its lease alive. If the future is dropped, the waiter leaves the queue.
    #[doc(hidden)]
    fn lock_with(&self, options: LockOptions) -> impl AsyncResult<LockGuard<Self>> {
        self.lock_until(options, pending(), |_| {})
    }

    /// Acquires a lock like [`Recipes::lock_with`], passes each update to `on_progress`, and gives up with `Deadline`
    /// when `stop` resolves. It then leaves the queue first, unless the cluster does not respond within 750 ms.
    #[doc(hidden)]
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
    /// # use quorate_client as quorate;
    /// use quorate::recipes::{LockOptions, Recipes};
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

    /// Campaigns in an election and returns once this process is the leader.
    #[doc(hidden)]
    fn campaign(&self, options: LockOptions) -> impl AsyncResult<Leadership<Self>> {
        self.campaign_until(options, pending())
    }

    /// Campaigns in an election until `stop` resolves. It then withdraws the candidacy, and fails with `Deadline`.
    #[doc(hidden)]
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

    /// Stays in an election, by the rules of [`ElectRequest::run`](crate::requests::ElectRequest::run).
    #[doc(hidden)]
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

    /// Stays in an election like [`Recipes::lead`], until `stop` resolves. It then resigns, and returns `None`.
    #[doc(hidden)]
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
    /// # use quorate_client as quorate;
    /// use quorate::recipes::Recipes;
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
