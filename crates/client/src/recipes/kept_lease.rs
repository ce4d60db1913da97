//! The public type of a lease that is kept alive. `keeper` does the work.

use std::{fmt, marker::PhantomData, time::Duration};

use quorate_common::env::Moment;
use quorate_types::{CallOptions, Error, Granted, LeaseId};
use tokio_util::sync::CancellationToken;

use super::{keeper::OwnedLease, loss::Loss};
use crate::api::Api;

/// A lease that is kept alive until it is dropped. Dropping it revokes the lease in the background.
///
/// After [`KeptLease::hold`], the lease is permanently lost when its deadline passes locally, and
/// [`KeptLease::lost`] fires. Until `hold` is called, for example while the caller waits for a lock, a missed
/// deadline does no harm: the lease remains usable as long as the cluster accepts its keep-alives.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// let lease = store.lease(Duration::from_secs(10)).await?;
/// lease.hold().await?;
/// if lease.is_held() {
///     println!("lease {} has {:?} of {:?} left", lease.id(), lease.remaining(), lease.ttl());
/// }
/// # Ok(()) }
/// ```
#[must_use = "the lease is revoked when this is dropped"]
pub struct KeptLease<A: Api> {
    lease: OwnedLease,
    store: PhantomData<fn() -> A>,
}

impl<A: Api> KeptLease<A> {
    fn new(lease: OwnedLease) -> KeptLease<A> {
        KeptLease { lease, store: PhantomData }
    }

    /// Grants a lease and keeps it alive, like [`Client::lease`](crate::Client::lease).
    ///
    /// # Errors
    /// `Invalid` if `ttl` is not between `limits.lease_ttl_min` and `limits.lease_ttl_max`; any error from a
    /// write.
    pub async fn grant(api: &A, ttl: Duration, options: CallOptions) -> Result<KeptLease<A>, Error> {
        OwnedLease::grant(&api.shared_backend(), ttl, options).await.map(KeptLease::new)
    }

    /// Keeps a granted lease alive. `sent` is the moment before the grant was requested.
    #[doc(hidden)]
    pub fn keep(api: &A, granted: Granted, sent: Moment) -> KeptLease<A> {
        KeptLease::new(OwnedLease::keep(&api.shared_backend(), granted, sent))
    }

    /// The id of the lease.
    pub fn id(&self) -> LeaseId {
        self.lease.id()
    }

    /// How long the lease lives without a keep-alive.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// Declares that the caller relies on the lease. From then on, the lease is permanently lost
    /// when its deadline passes.
    ///
    /// ```no_run
    /// # async fn example(lease: quorate_client::recipes::KeptLease<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// # async fn process_next_job() {}
    /// lease.hold().await?;
    /// while lease.is_held() {
    ///     process_next_job().await;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease no longer exists. If less than half of the time to live remains, a keep-alive
    /// is sent first. Its error is returned if the deadline has passed.
    pub async fn hold(&self) -> Result<(), Error> {
        self.lease.hold().await
    }

    /// The time until the deadline, by this machine's clock. Zero once the lease is lost.
    pub fn remaining(&self) -> Duration {
        self.lease.remaining()
    }

    /// Whether the deadline is in the future, by this machine's clock.
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// A token that is cancelled when the lease is lost. This happens before the server can expire the lease,
    /// unless this process or its machine is paused.
    ///
    /// ```no_run
    /// # async fn example(lease: quorate_client::recipes::KeptLease<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// # async fn process_jobs() {}
    /// lease.hold().await?;
    /// lease.lost().run_until_cancelled(process_jobs()).await;
    /// # Ok(()) }
    /// ```
    pub fn lost(&self) -> CancellationToken {
        self.lease.lost()
    }

    /// Why the lease is lost, or `None` if it is not.
    pub fn loss(&self) -> Option<Loss> {
        self.lease.loss()
    }

    /// Resolves when the cluster reports that the lease no longer exists.
    ///
    /// ```no_run
    /// # async fn example(lease: quorate_client::recipes::KeptLease<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// lease.ended().await;
    /// println!("lease {} is gone, so the worker must register again", lease.id());
    /// # Ok(()) }
    /// ```
    pub async fn ended(&self) {
        self.lease.ended().await;
    }

    /// Revokes the lease and waits for the answer. If the cluster does not answer within the timeout, a few
    /// more attempts run in the background, and then the lease is left to expire.
    ///
    /// ```no_run
    /// # async fn example(lease: quorate_client::recipes::KeptLease<quorate_client::Client>)
    /// # -> Result<(), quorate_client::Error> {
    /// // A process that exits may not complete the background revocation of a dropped lease.
    /// lease.end().await;
    /// # Ok(()) }
    /// ```
    pub async fn end(self) {
        self.lease.revoke().await;
    }
}

impl<A: Api> fmt::Debug for KeptLease<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptLease")
            .field("id", &self.id())
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}
