//! A view of a grant that can be cloned and sent to other tasks, and that does not keep the grant alive.

use std::{
    fmt,
    future::{Future, poll_fn},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use quorate_types::{CallOptions, Error, Guard, IntoBytes, LeaseId, Revision};

use super::{
    election,
    keeper::SharedLease,
    loss::{Loss, lock_lost},
};
use crate::{api::Api, backend::SharedBackend};

/// One period of leadership, from the election to the loss or the resignation.
/// [`run`](crate::requests::ElectRequest::run) passes it to the leader's work.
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
    lease: Arc<SharedLease>,
    guard: Guard,
    store: A,
}

impl<A: Api> Tenure<A> {
    pub(super) fn new(lease: Arc<SharedLease>, guard: Guard, store: A) -> Tenure<A> {
        Tenure { lease, guard, store }
    }

    /// The client or member through which this process leads.
    pub fn store(&self) -> &A {
        &self.store
    }

    pub(super) fn shared_backend(&self) -> &SharedBackend {
        &self.lease.api
    }

    /// Why the tenure was lost. `None` while it lasts, and after a resignation.
    pub fn loss(&self) -> Option<Loss> {
        self.lease.loss()
    }

    /// The error of work that was dropped because the tenure has ended.
    pub(super) fn lost_error(&self) -> Error {
        lock_lost(self.guard())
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
        self.lease.id_for_keys()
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
    pub async fn proclaim(&self, value: impl IntoBytes) -> Result<(), Error> {
        let options = CallOptions::default();
        election::proclaim(self.store(), self.guard(), value.into_bytes(), options).await.map(drop)
    }

    /// Runs `work` until the tenure ends, and then drops it and returns `None`. The holder's key is followed from now on.
    ///
    /// The clock is read before each poll of `work`. A cancellation token alone would not do: when a paused
    /// process resumes, `work` may wake up before the task that cancels the token.
    #[doc(hidden)]
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.lease.follow_now.notify_one();

        let mut work = pin!(work);
        let checked = poll_fn(|cx| {
            if !self.is_held() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(cx).map(Some)
        });

        tokio::select! {
            biased;
            () = self.lease.lost.cancelled() => None,
            output = checked => output,
        }
    }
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
