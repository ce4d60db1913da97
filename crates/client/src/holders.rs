//! Lets an embedded member end the locks, elections and registrations of its program before it stops.
//!
//! The member only tells the holders that their leases are lost. A lease is revoked when its holder drops it, so a lock
//! never passes on while work under it may still be running.

use std::{future::pending, sync::Arc};

use parking_lot::Mutex;
use quorate_common::end::End;
use quorate_types::Error;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// The leases that a program keeps through one member.
pub struct Holders {
    dismissed: Mutex<CancellationToken>,
    /// Why the member refuses all requests, while it does.
    refusal: watch::Sender<Option<Error>>,
    end: Arc<End>,
    /// Counts each lease until it is revoked, or left to expire.
    leases: TaskTracker,
}

impl Holders {
    /// Creates the holders of the member that has this `end`.
    pub fn new(end: Arc<End>) -> Holders {
        Holders {
            dismissed: Mutex::default(),
            refusal: watch::Sender::default(),
            end,
            leases: TaskTracker::new(),
        }
    }

    /// Tells all holders and waiters to stop, and refuses new ones. Returns the number of leases that are still in use at
    /// `deadline`.
    pub async fn dismiss(&self, deadline: Instant) -> usize {
        self.dismissed.lock().cancel();
        self.leases.close();
        let _ = timeout_at(deadline, self.leases.wait()).await;
        self.leases.len()
    }

    /// Accepts new holders again, because the member goes on running.
    pub fn readmit(&self) {
        *self.dismissed.lock() = CancellationToken::new();
    }

    /// Makes all leases count as lost while the member refuses every request with `refusal`. Another cluster may be handing
    /// out the same locks, so their holders must not wait for the time to live.
    pub fn set_refusal(&self, refusal: Option<Error>) {
        self.refusal.send_replace(refusal);
    }

    pub(crate) fn count_lease(&self) -> TaskTrackerToken {
        self.leases.token()
    }
}

/// Resolves when the member that has these `holders` is about to stop. Never resolves for a client, which has none.
pub(crate) fn dismissal(holders: Option<&Holders>) -> impl Future<Output = ()> + use<> {
    let dismissed = holders.map(|holders| holders.dismissed.lock().clone());
    async move {
        match dismissed {
            Some(dismissed) => dismissed.cancelled().await,
            None => pending().await,
        }
    }
}

/// Resolves with the reason when the member that has these `holders` refuses all requests, for now or for good. Never
/// resolves for a client.
pub(crate) async fn refusal(holders: Option<&Holders>) -> Error {
    let Some(holders) = holders else { return pending().await };
    let mut refusals = holders.refusal.subscribe();
    let refused = async { refusals.wait_for(Option::is_some).await.ok()?.clone() };

    tokio::select! {
        biased;
        cause = holders.end.closed() => cause,
        Some(refusal) = refused => refusal,
    }
}

/// Resolves with the cause when the member that has these `holders` has ended. Never resolves for a client.
pub(crate) async fn end(holders: Option<&Holders>) -> Error {
    let Some(holders) = holders else { return pending().await };
    holders.end.closed().await
}
