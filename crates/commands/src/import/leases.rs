//! Copies leases, and renews them while etcd still has them. Otherwise, their keys would disappear
//! before the clients have migrated.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
    convert::Infallible,
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, api::LeaseApi};
use quorate_types::{CallOptions, Error, Grant, LeaseId};
use tokio::time::{Instant, sleep};

use super::{Failure, source::Source};

/// The number of renewals per time to live.
const RENEWALS: u32 = 3;
/// How often to look for leases that are due for renewal.
const RENEW_INTERVAL: Duration = Duration::from_millis(100);
/// How often to list etcd's leases.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of concurrent grants or renewals.
const CONCURRENCY: usize = 64;
/// The time to live for a lease that is already gone from etcd. The watch will delete its keys later.
const ENDED_TTL: Duration = Duration::from_secs(60);

/// The leases that this run has copied.
pub struct Leases<'a> {
    source: &'a Source,
    target: &'a Client,
    renewals: RefCell<HashMap<LeaseId, Renewal>>,
}

struct Renewal {
    due: Instant,
    interval: Duration,
}

impl<'a> Leases<'a> {
    pub fn new(source: &'a Source, target: &'a Client) -> Self {
        Leases { source, target, renewals: RefCell::default() }
    }

    /// Grants a lease with the same id and time to live, unless this run is already renewing it.
    pub async fn copy(&self, lease: LeaseId) -> Result<(), Error> {
        if lease == 0 || self.renewals.borrow().contains_key(&lease) {
            return Ok(());
        }
        let ttl = self.source.lease_ttl(lease).await?.unwrap_or(ENDED_TTL);
        // The lease may be left over from an earlier run and about to expire, so try to renew it first.
        let copied = match self.target.keep_alive(lease, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => self
                .target
                .grant(Grant { id: lease, ttl, session: false }, CallOptions::default())
                .await
                .map(drop),
            renewed => renewed.map(drop),
        };
        match copied {
            Ok(()) | Err(Error::LeaseExists(_)) => {}
            Err(error) => return Err(error),
        }
        let interval = ttl / RENEWALS;
        self.renewals.borrow_mut().insert(lease, Renewal { due: Instant::now() + interval, interval });
        Ok(())
    }

    /// Copies new leases, including those without keys, and stops renewing those that are gone from etcd.
    pub async fn follow(&self) -> Infallible {
        loop {
            // After an error, the next round tries again.
            if let Ok(listed) = self.source.leases().await {
                let known: HashSet<_> = self.renewals.borrow().keys().copied().collect();
                let update = async |lease: &LeaseId| {
                    if listed.contains(lease) {
                        let _ = self.copy(*lease).await;
                    } else if self.source.lease_ttl(*lease).await == Ok(None) {
                        // The list may be stale, but etcd's leader has now confirmed that the lease is gone.
                        self.renewals.borrow_mut().remove(lease);
                    }
                };
                stream::iter(known.symmetric_difference(&listed))
                    .for_each_concurrent(CONCURRENCY, update)
                    .await;
            }
            sleep(LIST_INTERVAL).await;
        }
    }

    /// Renews the leases, even while etcd is unreachable. Returns only if a lease is gone from Quorate.
    pub async fn renew(&self) -> Failure {
        loop {
            sleep(RENEW_INTERVAL).await;
            let due = stream::iter(self.take_due()).map(Ok);
            if let Err(failure) =
                due.try_for_each_concurrent(CONCURRENCY, |lease| self.renew_one(lease)).await
            {
                return failure;
            }
        }
    }

    fn take_due(&self) -> Vec<LeaseId> {
        let (now, mut due) = (Instant::now(), Vec::new());
        for (lease, renewal) in
            self.renewals.borrow_mut().iter_mut().filter(|(_, renewal)| renewal.due <= now)
        {
            renewal.due = now + renewal.interval;
            due.push(*lease);
        }
        due
    }

    async fn renew_one(&self, lease: LeaseId) -> Result<(), Failure> {
        match self.target.keep_alive(lease, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => Err(Failure::new(
                3,
                format!("lease {lease} is gone from Quorate: run the import again to restore its keys"),
            )),
            // Other errors are tolerated, because the next renewal is due before the lease expires.
            _ => Ok(()),
        }
    }
}
