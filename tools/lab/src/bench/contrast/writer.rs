//! The one key of a run, and the writer that keeps changing it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_client::{Client, api::LeaseApi};
use quorate_types::{CallOptions, ClusterId, Compare, Error, Grant, LeaseId, Op, Put};

use super::{acknowledged::Acknowledged, pause};
use crate::bench::{
    pace::{Pace, Window},
    recorder::Errors,
};

/// How much longer than the measurement the key's lease lasts. This time covers the preparation of the run.
const LEASE_MARGIN: Duration = Duration::from_secs(60);

/// Writes a key with a random name, so that several runs can share a prefix. The key has a lease, and therefore
/// disappears even if the process is killed.
pub struct Writer {
    client: Client,
    key: String,
    lease: LeaseId,
    pub(super) acknowledged: Mutex<Acknowledged>,
}

/// The outcome of the writes.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pub acknowledged: u64,
    pub errors: Errors,
    /// The newest term in which a write was committed.
    pub term: u64,
}

impl Writer {
    /// Grants the lease for a run of this `duration`. Writes no key yet.
    ///
    /// # Errors
    /// Fails if the lease is not granted.
    pub async fn new(client: Client, prefix: &str, duration: Duration) -> Result<Writer, Error> {
        let grant = Grant { id: 0, ttl: duration + LEASE_MARGIN, session: false };
        let lease = client.grant(grant, CallOptions::default()).await?.result.id;
        let key = format!("{prefix}contrast-{:016x}", rand::random::<u64>());
        Ok(Writer { client, key, lease, acknowledged: Mutex::default() })
    }

    /// The name of the key.
    pub fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Creates the key, and returns the id of its cluster. The comparison also checks that the user may read the key.
    pub(super) async fn create_key(&self) -> Result<ClusterId, Error> {
        let put =
            Put { key: self.key.clone().into(), value: "0".into(), lease: self.lease, ..Put::default() };
        let answer = self.client.txn().when(Compare::missing(self.key())).then(Op::Put(put)).await?;
        if !answer.result.succeeded {
            return Err(Error::Invalid(format!("the key {} exists already", self.key)));
        }

        self.acknowledged.lock().push(answer.header.revision, Instant::now());
        Ok(answer.header.cluster_id)
    }

    /// Changes the key until the end of the window. A write that fails makes no read stale, even if it was applied.
    pub(super) async fn run(&self, window: Window) -> Writes {
        let pace = Pace::new(window, None);
        let mut writes = Writes::default();

        while pace.next_start().await.is_some() {
            let value = (writes.acknowledged + 1).to_string();
            match self.client.put(self.key(), value).lease(self.lease).await {
                Ok(answer) => {
                    self.acknowledged.lock().push(answer.header.revision, Instant::now());
                    writes.acknowledged += 1;
                    writes.term = answer.write.log_term;
                }
                Err(error) => *writes.errors.entry(error.reason()).or_default() += 1,
            }
            pause().await;
        }
        writes
    }

    /// Removes the key by revoking its lease. A write that is still on its way then fails, and cannot bring the key back.
    ///
    /// # Errors
    /// Fails if the lease may still exist.
    pub async fn remove_key(&self) -> Result<(), Error> {
        match self.client.revoke(self.lease, CallOptions::default()).await {
            Ok(_) | Err(Error::LeaseNotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
