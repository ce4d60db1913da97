//! What a holder keeps: [`LockGuard`] and [`Leadership`], which release their lock when they are dropped.

use std::{fmt, ops::Deref, time::Duration};

use bytes::Bytes;
use quorate_types::{Error, Guard, Held, IntoBytes, LeaseId, Revision};
use tokio_util::sync::CancellationToken;

use super::{holding::Holding, loss::Loss, tenure::Tenure};
use crate::api::Api;

/// A lock that was granted. Dropping it releases the lock in the background.
///
/// The lock is held until its lease ends or its key is deleted. The process can be paused at any moment, so even
/// right after [`LockGuard::is_held`] returns true, the lock may be lost. Protect writes to the store with
/// [`LockGuard::guard`], and other resources with the fencing token: see docs/locks.md.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let lock = store.lock("locks/backup").await?;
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
    store: A,
}

impl<A: Api> LockGuard<A> {
    pub(super) fn new(holding: Holding, store: &A) -> LockGuard<A> {
        LockGuard { holding, store: store.clone() }
    }

    /// The fencing token. Later holders of the lock have larger ones.
    pub fn token(&self) -> Revision {
        self.holding.held.fencing_token
    }

    /// The holder's key in the lock's queue.
    pub fn owner_key(&self) -> &Bytes {
        &self.holding.held.owner_key
    }

    /// A guard for [`CallOptions::guards`](crate::CallOptions::guards): a write that carries it fails once the lock is lost.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let lock = store.lock("locks/backup").await?;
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
        self.holding.lease.share().id_for_keys()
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
    ///
    /// This leaves 5 % of the time to live, and at least 50 ms, for clock drift. It accounts for a paused process and
    /// a sleeping machine, but not for a paused virtual machine.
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
    /// let lock = store.lock("locks/backup").await?;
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
    /// # let lock = store.lock("locks/backup").await?;
    /// # use quorate_client as quorate;
    /// use quorate::Error;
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
    pub(crate) fn new(guard: LockGuard<A>) -> Leadership<A> {
        Leadership { guard }
    }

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
    pub async fn proclaim(&self, value: impl IntoBytes) -> Result<(), Error> {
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

// For `quorate lock` and the Python package.
#[doc(hidden)]
impl<A: Api> LockGuard<A> {
    /// Sets the time between two keep-alives, for a holder that must stop well before its lease expires.
    pub fn renew_every(&self, period: Duration) {
        self.holding.lease.share().period.send_replace(period);
    }

    /// Why the lock is lost or is running out, for a holder that stops before it is lost.
    pub fn loss_cause(&self) -> Loss {
        self.holding.lease.share().loss_cause()
    }

    /// Follows the holder's key from now on, for a holder that must notice even an early deletion at once.
    pub fn follow_key_now(&self) {
        self.holding.lease.share().follow_now.notify_one();
    }

    /// Returns a view of this grant for other tasks.
    pub fn tenure(&self) -> Tenure<A> {
        Tenure::new(self.holding.lease.share(), self.guard(), self.store.clone())
    }
}
