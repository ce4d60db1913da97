//! Copies leases, renews them while etcd has them, and revokes them when they end there.

mod grants;

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::api::LeaseApi;
use quorate_types::{CallOptions, ClusterId, Error, LeaseId, Revision};
use tokio::time::{Instant, sleep};

use self::grants::Grants;
use super::{Stop, source::SourceCluster};
use crate::{Failure, GlobalArgs, note};

/// The number of renewals per time to live.
const RENEWALS: u32 = 3;
/// How often to look for leases that are due for renewal.
const RENEW_INTERVAL: Duration = Duration::from_millis(100);
/// How often to list etcd's leases.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of concurrent grants or renewals.
const CONCURRENCY: usize = 64;
/// The maximum number of attempts to grant or revoke a lease.
const ATTEMPTS: usize = 3;
/// The time to live for a lease that is already gone from etcd. The watch will delete its keys later.
const ENDED_TTL: Duration = Duration::from_secs(60);

/// The leases that this run has copied.
pub struct Leases<'a> {
    source: &'a SourceCluster,
    grants: Grants,
    renewals: RefCell<HashMap<LeaseId, Renewal>>,
    /// The leases that have ended in etcd, each with a revision at which its keys were gone.
    ended: RefCell<HashMap<LeaseId, Revision>>,
    /// Whether the user has been told of a lease that cannot be copied.
    has_warned: Cell<bool>,
}

struct Renewal {
    due: Instant,
    interval: Duration,
}

impl<'a> Leases<'a> {
    /// Loads the records of the imported leases. With `adopts`, a lease that exists in both stores counts as imported
    /// even without a record.
    pub async fn load(
        source: &'a SourceCluster,
        global: &GlobalArgs,
        cluster: ClusterId,
        adopts: bool,
    ) -> Result<Self, Error> {
        let grants = Grants::load(global, cluster, adopts).await?;
        Ok(Leases {
            source,
            grants,
            renewals: RefCell::default(),
            ended: RefCell::default(),
            has_warned: Cell::new(false),
        })
    }

    /// Grants a lease with the same id and time to live, unless this run is already renewing it.
    pub async fn copy(&self, lease: LeaseId) -> Result<(), Stop> {
        if lease == 0 || self.renewals.borrow().contains_key(&lease) {
            return Ok(());
        }
        let ttl = self.source.lease_ttl(lease).await?.unwrap_or(ENDED_TTL);
        persist(async || self.grants.grant(lease, ttl).await).await?;
        let interval = ttl / RENEWALS;
        self.renewals.borrow_mut().insert(lease, Renewal { due: Instant::now() + interval, interval });
        Ok(())
    }

    /// Calls [`Leases::update`] periodically.
    pub async fn follow(&self) -> ! {
        loop {
            sleep(LIST_INTERVAL).await;
            // After an error, the next round tries again.
            let _ = self.update().await;
        }
    }

    /// Copies new leases, including those without keys, and finds those that have ended.
    pub async fn update(&self) -> Result<(), Stop> {
        let listed = self.source.leases().await?;
        let renewed: HashSet<_> = self.renewals.borrow().keys().copied().collect();
        stream::iter(listed.difference(&renewed))
            .for_each_concurrent(CONCURRENCY, |lease| self.copy_listed(*lease))
            .await;
        let recorded = self.grants.recorded();
        let unlisted = stream::iter(recorded.difference(&listed)).map(Ok);
        unlisted.try_for_each_concurrent(CONCURRENCY, |lease| self.confirm_end(*lease)).await
    }

    /// A failure does not stop the import, unless a key needs the lease.
    async fn copy_listed(&self, lease: LeaseId) {
        if let Err(Stop::Failed(failure)) = self.copy(lease).await
            && !self.has_warned.replace(true)
        {
            note(format!("a lease is not imported yet: {}", failure.message));
        }
    }

    /// Records that `lease` has ended, if etcd's leader confirms that. The list of leases may be stale.
    async fn confirm_end(&self, lease: LeaseId) -> Result<(), Stop> {
        if !self.ended.borrow().contains_key(&lease) && self.source.lease_ttl(lease).await?.is_none() {
            let revision = self.source.revision().await?;
            self.ended.borrow_mut().insert(lease, revision);
        }
        Ok(())
    }

    /// Revokes the leases that had ended by `revision`. Revoking one earlier would delete its keys ahead of the
    /// changes that precede its end.
    pub async fn revoke_ended(&self, revision: Revision) -> Result<(), Stop> {
        let due: Vec<_> = self.ended.borrow_mut().extract_if(|_, ended| *ended <= revision).collect();
        stream::iter(due).map(Ok).try_for_each_concurrent(CONCURRENCY, |(lease, _)| self.revoke(lease)).await
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), Stop> {
        // A client of etcd may have granted the same id again.
        if self.source.lease_ttl(lease).await?.is_none() && self.grants.is_recorded(lease) {
            self.renewals.borrow_mut().remove(&lease);
            persist(async || self.grants.revoke(lease).await).await?;
        }
        Ok(())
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
        match self.grants.target.keep_alive(lease, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) if self.renewals.borrow().contains_key(&lease) => {
                Err(Failure::other(format!(
                    "lease {lease} is gone from Quorate: run the import again to restore its keys"
                )))
            }
            // Other errors are tolerated, because the next renewal is due before the lease expires.
            _ => Ok(()),
        }
    }
}

/// Repeats a step whose outcome is unknown, for example because Quorate's leader has changed.
async fn persist(step: impl AsyncFn() -> Result<(), Error>) -> Result<(), Error> {
    for _ in 1..ATTEMPTS {
        match step().await {
            Err(error) if error.maybe_committed() => {}
            done => return done,
        }
    }
    step().await
}
