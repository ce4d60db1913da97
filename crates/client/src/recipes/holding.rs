//! A lock that is held under a lease of its own. [`LockGuard`](super::LockGuard) is its public type.

use futures::future::BoxFuture;
use quorate_types::{Acquire, CallOptions, Error, Held};
use tokio_util::task::AbortOnDropHandle;

use super::{
    keeper::{OwnedLease, revoke_abandoned},
    lock::{self, CleanUp},
    loss::{Loss, lock_lost},
    options::LockOptions,
};
use crate::backend::SharedBackend;

/// A lock that is held, and its lease.
pub(super) struct Holding {
    /// The task that notices when the holder's key is gone.
    follower: AbortOnDropHandle<()>,
    pub lease: OwnedLease,
    pub held: Held,
}

impl Holding {
    /// Starts to follow the key of a lock that was granted. [`OwnedLease::hold`] must have succeeded for `lease`.
    pub fn new(lease: OwnedLease, held: Held) -> Holding {
        let task = tokio::spawn(lease.share().follow_entry(held.guard()));
        Holding { follower: AbortOnDropHandle::new(task), lease, held }
    }

    /// Takes a lock without waiting. Returns `None` if it is not free.
    pub fn if_free(
        api: &SharedBackend,
        options: LockOptions,
    ) -> BoxFuture<'_, Result<Option<Holding>, Error>> {
        Box::pin(async move {
            let LockOptions { name, mode, ttl, value, .. } = options;
            revoke_abandoned(api, &name, None).await?;
            let lease = OwnedLease::grant(api, ttl, CallOptions::default()).await?.for_lock(&name);

            let acquire = Acquire { name, session: lease.id(), mode, value };
            let (_, held) = lock::take_if_free(api, acquire, CleanUp::Lease, CallOptions::default()).await?;
            let Some(held) = held else {
                lease.revoke().await;
                return Ok(None);
            };

            lease.note_joined();
            lease.hold().await?;
            Ok(Some(Holding::new(lease, held)))
        })
    }

    /// Releases the lock and revokes its lease in one write. Only an overwritten key needs a second one.
    pub fn release(mut self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            // Stop following the key before the write, so that its deletion is not reported as a loss.
            let is_key_gone = self.lease.loss() == Some(Loss::KeyDeleted);
            self.follower.abort();
            self.lease.begin_release();

            let options = CallOptions { guards: vec![self.held.guard()], ..CallOptions::default() };
            let revoked = match self.lease.api().revoke(self.lease.id(), options).await {
                Ok(revoked) => Ok(revoked.result.deleted),
                Err(lost @ Error::LockLost { .. }) => Err(lost),
                // The guard has passed, so the key has outlived its lease.
                Err(Error::LeaseNotFound(_)) => Err(lock_lost(self.held.guard())),
                // Dropping the lease revokes it in the background.
                Err(error) => return Err(error),
            };

            let deleted = *revoked.as_ref().unwrap_or(&0);
            let cleaned_up = self.lease.share().delete_detached_entry(deleted).await;
            if cleaned_up.is_ok() {
                self.lease.disarm();
            }

            match revoked? {
                // The store accepts the guard of a key that has moved to another lease.
                _ if is_key_gone => Err(lock_lost(self.held.guard())),
                0 => cleaned_up,
                // The key has almost certainly gone with the lease, and an error would say that nothing has changed.
                _ => Ok(()),
            }
        })
    }
}
