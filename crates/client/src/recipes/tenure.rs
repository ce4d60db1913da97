//! A view of a grant that can be cloned and sent to other tasks, and that does not keep the grant alive.

use std::{
    fmt,
    future::{Future, pending, poll_fn},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_types::{
    CallOptions, Consistency, Error, Guard, KeyRange, LeaseId, Range, Revision, Watch, WatchUpdate,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Loss, election, keeper::SharedLease};
use crate::api::Api;

/// The pause after the watch on the entry has failed.
const REWATCH_PAUSE: Duration = Duration::from_secs(1);

/// One period of leadership, from the election to the loss or the resignation.
/// [`Recipes::lead`](super::Recipes::lead) passes it to the leader's work.
///
/// A tenure is cheap to clone. Keeping a clone does not prolong it, and dropping one does not end it.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, tenure: quorate_client::recipes::Tenure<quorate_client::Client>)
/// # -> Result<(), quorate_client::Error> {
/// println!("elected with fencing token {}", tenure.token());
/// // The guard fences the write. The lease deletes the key when the tenure ends.
/// store.put("scheduler-status", "running").guarded(&tenure).lease(tenure.lease()).await?;
/// tenure.proclaim("10.0.0.1:9000").await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Tenure<A: Api> {
    lease: Arc<SharedLease<A>>,
    guard: Guard,
}

impl<A: Api> Tenure<A> {
    pub(super) fn new(lease: Arc<SharedLease<A>>, guard: Guard) -> Tenure<A> {
        Tenure { lease, guard }
    }

    /// The client or member through which this process leads.
    pub fn store(&self) -> &A {
        &self.lease.api
    }

    /// Why the tenure was lost. `None` while it lasts, and after a resignation.
    pub fn loss(&self) -> Option<Loss> {
        self.lease.loss()
    }

    /// Makes [`Tenure::loss`] more exact, which can take a round trip.
    #[doc(hidden)]
    pub async fn investigate(&self) {
        self.lease.investigate().await;
    }

    /// The error of work that was dropped because the tenure has ended.
    pub(super) fn lost_error(&self) -> Error {
        Error::LockLost { owner_key: self.guard.owner_key.clone(), token: self.token(), current_token: 0 }
    }

    /// The fencing token. Later leaders have larger ones.
    pub fn token(&self) -> Revision {
        self.guard.fencing_token
    }

    /// A guard for writes, which fail once the tenure has ended.
    pub fn guard(&self) -> Guard {
        self.guard.clone()
    }

    /// The leader's lease. Keys attached to it are deleted when the tenure ends.
    pub fn lease(&self) -> LeaseId {
        self.lease.id
    }

    /// Whether this process leads at this moment, by this machine's clock.
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// How long the tenure lasts if all keep-alives fail from now on. Zero once it has ended.
    pub fn remaining(&self) -> Duration {
        self.lease.remaining()
    }

    /// Changes the value that observers of the election see.
    ///
    /// # Errors
    /// `LockLost` if the tenure has ended.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let options = CallOptions::default();
        election::proclaim(&self.lease.api, self.guard(), value.into(), options).await.map(drop)
    }

    /// Runs `work` until the tenure ends, and then drops it and returns `None`.
    ///
    /// The clock is read before each poll of `work`. A cancellation token alone would not do: when a paused
    /// process resumes, `work` may wake up before the task that cancels the token.
    #[doc(hidden)]
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let checked = poll_fn(|cx| match self.is_held() {
            true => work.as_mut().poll(cx).map(Some),
            false => Poll::Ready(None),
        });
        tokio::select! {
            biased;
            () = self.lease.lost.cancelled() => None,
            () = entry_deleted(self.store(), &self.guard, self.lease.ttl) => {
                self.lease.lose(Loss::KeyDeleted);
                None
            }
            output = checked => output,
        }
    }
}

/// Resolves when a holder's entry is gone. If an operator deletes it, the lease stays alive, so the
/// keep-alives would never report the loss.
///
/// A watch on a partitioned member stays silent, so the entry is also read once per time to live. Errors
/// are ignored, because the lease's deadline covers an outage.
pub async fn entry_deleted<A: Api>(api: &A, guard: &Guard, ttl: Duration) {
    loop {
        let next_read = Instant::now() + ttl;
        match timeout_at(next_read, watch_entry(api, guard)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) if error == Error::user_deleted() => return,
            // The watch must resume soon, for example once a new password has arrived.
            Ok(Err(_)) => sleep_until(next_read.min(Instant::now() + REWATCH_PAUSE)).await,
            Err(_) => {}
        }
    }
}

async fn watch_entry<A: Api>(api: &A, guard: &Guard) -> Result<(), Error> {
    let key = KeyRange::key(guard.owner_key.clone());
    let range = Range { keys_only: true, ..Range::new(key.clone()) };
    let answer = api.range_with(range, Consistency::default(), CallOptions::default()).await?;
    if !answer.result.kvs.iter().any(|entry| entry.create_revision == guard.fencing_token) {
        return Ok(());
    }
    let deletions = Watch { start_revision: answer.header.revision + 1, no_put: true, ..Watch::new(key) };
    let mut updates = api.watch_with(deletions).await?;
    while let Some(update) = updates.try_next().await? {
        if matches!(update, WatchUpdate::Events { events, .. } if !events.is_empty()) {
            return Ok(());
        }
    }
    pending().await
}

impl<A: Api> From<&Tenure<A>> for Guard {
    fn from(tenure: &Tenure<A>) -> Guard {
        tenure.guard()
    }
}

impl<A: Api> fmt::Debug for Tenure<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tenure")
            .field("guard", &self.guard())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}
