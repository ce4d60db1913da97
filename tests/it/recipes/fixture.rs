//! An in-process, three-member cluster with helpers for leases and locks.

use std::time::Duration;

use quorate::Node;
use quorate_client::{
    api::LeaseApi,
    recipes::lock::{self, Waiter},
};
use quorate_types::{
    Acquire, CallOptions, Error, Grant, Held, KeyRange, KeyValue, LeaseId, LockMode, LockProgress,
};

use crate::support::{SOON, embedded, members::Members};

/// A time to live that outlasts every test.
pub const LONG: Duration = Duration::from_secs(600);

/// A cluster with in-memory logs.
pub struct Nodes(Members);

impl Nodes {
    /// Starts three members, and waits until they are ready. The first one leads until it stops.
    pub async fn three() -> Nodes {
        Nodes(Members::start(embedded::quick_and_stable).await)
    }

    /// Starts three members, and puts them and the test on [idle time](crate::support::idle_time).
    pub async fn on_idle_time() -> Nodes {
        Nodes(Members::on_idle_time(embedded::quick_and_stable).await)
    }

    /// Returns the member at index `which`, modulo the size of the cluster.
    pub fn node(&self, which: usize) -> &Node {
        self.0.node(which as u64 % 3 + 1)
    }

    /// Grants a lease.
    pub async fn lease(&self, ttl: Duration) -> LeaseId {
        let grant = Grant { id: 0, ttl, session: false };
        self.node(0).grant(grant, CallOptions::default()).await.expect("a lease").result.id
    }

    /// Revokes a lease.
    pub async fn revoke(&self, lease: LeaseId) {
        self.node(1).revoke(lease, CallOptions::default()).await.expect("the lease exists");
    }

    /// Requests a lock with a new session, and waits for the first progress report.
    pub async fn contend(&self, which: usize, name: &str, mode: LockMode) -> Contender {
        let session = self.lease(LONG).await;
        self.contend_as(which, session, acquire_of(name, session, mode)).await.expect("a place in the queue")
    }

    /// Sends a specific request, and waits for the first progress report.
    pub async fn contend_as(
        &self,
        which: usize,
        session: LeaseId,
        request: Acquire,
    ) -> Result<Contender, Error> {
        let mut acquiring = lock::acquire(self.node(which), request, CallOptions::default()).await?;
        let first = acquiring.next().await?;
        Ok(Contender { session, acquiring, first })
    }

    /// All keys with this prefix.
    pub async fn pairs(&self, prefix: &str) -> Vec<KeyValue> {
        self.node(2).range(KeyRange::prefix(prefix.to_owned())).await.expect("a read").result.kvs
    }

    /// Releases a lock.
    pub async fn release(&self, held: &Held) -> Result<(), Error> {
        lock::release(self.node(1), held.guard(), CallOptions::default()).await.map(drop)
    }
}

pub fn acquire_of(name: &str, session: LeaseId, mode: LockMode) -> Acquire {
    Acquire { name: name.to_owned().into(), session, mode, value: "".into() }
}

/// A client that has requested a lock.
pub struct Contender {
    pub session: LeaseId,
    pub acquiring: Waiter<Node>,
    /// The first progress report.
    pub first: LockProgress,
}

impl Contender {
    /// The number of clients ahead in the queue. Panics if the lock was granted immediately.
    pub fn position(&self) -> u64 {
        match self.first {
            LockProgress::Queued { position, .. } => position,
            LockProgress::Granted(_) => panic!("the lock was granted immediately"),
        }
    }

    /// The grant. Panics if the client has to wait.
    pub fn held(&self) -> Held {
        match &self.first {
            LockProgress::Granted(held) => held.clone(),
            LockProgress::Queued { position, .. } => panic!("{position} clients are ahead"),
        }
    }

    /// Waits for the grant.
    pub async fn granted(mut self) -> Held {
        let granted = async {
            loop {
                if let LockProgress::Granted(held) = self.acquiring.next().await.expect("a grant") {
                    return held;
                }
            }
        };
        tokio::time::timeout(SOON, granted).await.expect("granted in time")
    }

    /// Whether the client is still waiting after 200 ms.
    pub async fn is_still_waiting(&mut self) -> bool {
        let next = self.acquiring.next();
        matches!(
            tokio::time::timeout(Duration::from_millis(200), next).await,
            Err(_) | Ok(Ok(LockProgress::Queued { .. }))
        )
    }

    /// Waits until the acquisition fails, and returns the error.
    pub async fn refused(mut self) -> Error {
        loop {
            match tokio::time::timeout(SOON, self.acquiring.next()).await.expect("an error in time") {
                Ok(LockProgress::Queued { .. }) => {}
                Ok(LockProgress::Granted(held)) => panic!("granted: {held:?}"),
                Err(error) => return error,
            }
        }
    }
}
