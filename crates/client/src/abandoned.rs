//! The leases of locks that a handle has given up, but could not revoke.
//!
//! Leases do not age during an outage, so such a lease keeps its place in the queue for a whole time to live afterwards.
//! Any attempt of the handle at the same lock revokes it, or it would wait behind itself.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_types::LeaseId;
use tokio::sync::watch;

use crate::turns::Turns;

/// Beyond this number, the oldest lease is forgotten, and left to expire.
const LEASES_MAX: usize = 1024;

/// Leases that nothing relies on any more, each with the name of its lock.
#[derive(Default)]
pub struct Abandoned {
    leases: watch::Sender<VecDeque<(Bytes, LeaseId)>>,
    /// The waiters of a lock take turns to revoke its leases. Otherwise each lease would cost one call per waiter.
    pub(crate) revokers: Turns,
}

impl Abandoned {
    pub(crate) fn add(&self, lock: &Bytes, lease: LeaseId) {
        self.forget(lease);

        self.leases.send_modify(|leases| {
            if leases.len() == LEASES_MAX {
                leases.pop_front();
            }
            leases.push_back((lock.clone(), lease));
        });
    }

    pub(crate) fn first_of(&self, lock: &Bytes) -> Option<LeaseId> {
        self.leases.borrow().iter().find(|(name, _)| name == lock).map(|(_, lease)| *lease)
    }

    /// Waits until there is a lease of `lock`.
    pub(crate) async fn wait_for(&self, lock: &Bytes) {
        let _ = self.leases.subscribe().wait_for(|leases| leases.iter().any(|(name, _)| name == lock)).await;
    }

    pub(crate) fn forget(&self, lease: LeaseId) {
        // Wakes nobody, because waiters look only for new leases.
        self.leases.send_if_modified(|leases| {
            leases.retain(|(_, other)| *other != lease);
            false
        });
    }
}
