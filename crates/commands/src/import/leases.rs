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
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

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
    /// Held while a lease is replaced, so that its replacement is not revoked as well.
    replacing: Mutex<()>,
}

struct Renewal {
    due: Instant,
    interval: Duration,
}

impl<'a> Leases<'a> {
    pub fn new(source: &'a Source, target: &'a Client) -> Self {
        Leases { source, target, renewals: RefCell::default(), replacing: Mutex::default() }
    }

    /// Grants a lease with the same id and time to live, unless this run is already renewing it.
    pub async fn copy(&self, lease: LeaseId) -> Result<(), Error> {
        if lease == 0 || self.renewals.borrow().contains_key(&lease) {
            return Ok(());
        }
        let ttl = self.source.lease_ttl(lease).await?.unwrap_or(ENDED_TTL);
        if !self.renew_or_grant(lease, ttl).await? {
            self.replace(lease, ttl).await?;
        }
        let interval = ttl / RENEWALS;
        self.renewals.borrow_mut().insert(lease, Renewal { due: Instant::now() + interval, interval });
        Ok(())
    }

    /// Renews a lease that is left over from an earlier run, or grants it. Returns false if neither is possible.
    async fn renew_or_grant(&self, lease: LeaseId, ttl: Duration) -> Result<bool, Error> {
        match self.target.keep_alive(lease, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => {}
            renewed => return renewed.map(|_| true),
        }
        match self.target.grant(Grant { id: lease, ttl, session: false }, CallOptions::default()).await {
            Err(Error::LeaseExists(_)) => Ok(false),
            granted => granted.map(|_| true),
        }
    }

    /// Ends a lease that cannot be renewed, for example after a restore, and grants it again. Its keys are then
    /// copied like those of a lease that has expired.
    async fn replace(&self, lease: LeaseId, ttl: Duration) -> Result<(), Error> {
        let _turn = self.replacing.lock().await;
        // A concurrent copy may just have granted the lease.
        if self.renew_or_grant(lease, ttl).await? {
            return Ok(());
        }
        match self.target.revoke(lease, CallOptions::default()).await {
            Ok(_) | Err(Error::LeaseNotFound(_)) => self.renew_or_grant(lease, ttl).await.map(drop),
            Err(error) => Err(error),
        }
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
