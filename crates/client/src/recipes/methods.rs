//! The methods that [`Recipes`] adds to every store.

use quorate_types::{CallOptions, IntoBytes, Revision};

use super::{
    election::{self, LeaderStream},
    guard::LockGuard,
    holding::Holding,
    options::LockOptions,
};
use crate::api::{Api, AsyncResult};

/// Adds `try_lock` and `observe` to a client and an embedded node.
pub trait Recipes: Api {
    /// Acquires a lock if it is free, without waiting. Returns `None` if it is not. Ignores
    /// `options.wait`.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::recipes::{LockOptions, Recipes};
    ///
    /// if let Some(lock) = store.try_lock(LockOptions::new("locks/backup")).await? {
    ///     store.put("backup/status", "running").guarded(&lock).await?;
    ///     lock.release().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`lock::try_acquire`](super::lock::try_acquire).
    fn try_lock(&self, options: LockOptions) -> impl AsyncResult<Option<LockGuard<Self>>> {
        async move {
            let holding = Holding::if_free(&self.shared_backend(), options.naming_this_process()).await?;
            Ok(holding.map(|holding| LockGuard::new(holding, self)))
        }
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
