//! The identity file of a running member. Each change reaches the disk before anybody can read it.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_config::Config;
use quorate_identity::Memory;
use quorate_raft::peers::IndexLimit;
use quorate_types::{ClusterId, Error, LogId, NodeId};

use super::identity::{DataDir, Identity};
use crate::{lifecycle::Lifecycle, start_error::StartError};

/// Holds a member's identity, which is empty until the member belongs to a cluster.
pub struct IdentityFile {
    dir: Arc<DataDir>,
    /// How long this run refuses to vote for another candidate after hearing from a leader.
    promise_ms: u64,
    identity: Mutex<Option<Identity>>,
    /// Held while a change of the identity is written. Readers do not wait for the disk.
    updating: Mutex<()>,
    cluster_id: Arc<OnceLock<ClusterId>>,
}

impl IdentityFile {
    /// Reads the identity from the data directory, if there is one.
    pub fn open(config: &Config, dir: Arc<DataDir>) -> Result<IdentityFile, StartError> {
        let identity = dir.identity(config)?;
        let cluster_id = identity.as_ref().map_or_else(OnceLock::new, |own| own.cluster_id.into());
        Ok(IdentityFile {
            dir,
            promise_ms: config.promise().as_millis() as u64,
            identity: Mutex::new(identity),
            updating: Mutex::default(),
            cluster_id: Arc::new(cluster_id),
        })
    }

    pub fn dir(&self) -> &Arc<DataDir> {
        &self.dir
    }

    /// Returns the cluster's id, which is empty until this member belongs to a cluster.
    pub fn cluster_id(&self) -> Arc<OnceLock<ClusterId>> {
        self.cluster_id.clone()
    }

    /// Returns this member's identity, or `None` if it does not belong to a cluster yet.
    pub fn identity(&self) -> Option<Identity> {
        self.identity.lock().clone()
    }

    /// Returns the cluster's id, or 0, and whether Raft has started here.
    pub fn cluster(&self) -> (ClusterId, bool) {
        self.identity.lock().as_ref().map_or((0, false), |own| (own.cluster_id, own.initialized))
    }

    /// Makes this member a part of the cluster that `new` names, unless it is one already.
    pub fn adopt(&self, new: Identity) -> Result<(), StartError> {
        let (mut identity, cluster_id) = (self.identity.lock(), new.cluster_id);
        match identity.as_ref() {
            Some(own) if own.cluster_id == cluster_id => {}
            Some(own) => {
                return Err(Error::WrongCluster(format!(
                    "member {} belongs to cluster {}, not to {cluster_id}",
                    own.node_id, own.cluster_id
                ))
                .into());
            }
            None => {
                self.dir.save_identity(&new)?;
                *identity = Some(new);
            }
        }
        self.cluster_id.get_or_init(|| cluster_id);
        Ok(())
    }

    /// Records on disk that Raft has started here. From then on, an empty log means that the log
    /// was lost.
    pub fn record_initialized(&self) -> Result<(), StartError> {
        // Each vote passes here, and must not wait for another change.
        if self.cluster().1 {
            return Ok(());
        }
        self.update(|own| own.initialized = true).map(drop)
    }

    /// Records on disk that the log lacks `entry`, which this member had acknowledged. The member then
    /// refuses to start without the entry, even if there is no other evidence of the loss. `None` clears the
    /// record.
    pub fn record_lost_entry(&self, entry: Option<LogId>) -> Result<(), StartError> {
        self.update(|own| own.lost_entry = entry).map(drop)
    }

    /// Records on disk that this member was removed from its cluster, so that it does not start again.
    pub fn record_removed(&self) -> Result<(), StartError> {
        self.update(|own| own.removed = true).map(drop)
    }

    /// Records on disk that this member's state is wrong, so that it does not start again.
    pub fn record_diverged(&self) -> Result<(), StartError> {
        self.update(Identity::mark_diverged).map(drop)
    }

    /// Records on disk that this member's state is a copy of another member's at the log index `index`.
    pub fn record_copied(&self, index: u64) -> Result<(), StartError> {
        self.update(|own| own.copied_at = own.copied_at.max(Some(index))).map(drop)
    }

    /// Records on disk that all voters have confirmed the whole state, from the log index `since` on.
    pub fn record_confirmed(&self, since: u64) -> Result<(), StartError> {
        self.update(|own| own.copied_at = own.copied_at.filter(|index| *index > since)).map(drop)
    }

    /// Records on disk that older versions must not open the data directory.
    pub fn record_fence(&self) -> Result<(), StartError> {
        self.update(Identity::fence).map(drop)
    }

    /// Records on disk that this member has caught up with its cluster once.
    pub fn record_caught_up(&self) -> Result<(), StartError> {
        self.update(|own| own.awaits_data = false).map(drop)
    }

    /// Records on disk who founded this member's cluster, and that these addresses have belonged to it.
    pub fn record_history(
        &self,
        founders: BTreeSet<NodeId>,
        addresses: BTreeSet<String>,
    ) -> Result<(), StartError> {
        let record = |own: &mut Identity| {
            own.founders = founders;
            own.addresses.extend(addresses);
        };
        self.update(record).map(drop)
    }

    /// Records on disk what the member has learned about other clusters, and about its own origin.
    pub fn record_memory(&self, memory: Memory) -> Result<(), StartError> {
        self.update(|own| own.memory = Some(memory)).map(drop)
    }

    /// Records on disk which voter limits the index, so that the limit holds even if that voter is down after a restart.
    pub fn record_smallest_voter(&self, limit: Option<IndexLimit>) -> Result<(), StartError> {
        self.update(|own| own.smallest_voter = limit.map(|limit| (limit.member, limit.bytes))).map(drop)
    }

    /// Records this member's promise on disk: how long it will refuse to vote for another candidate after
    /// hearing from a leader. Returns the longest promise that may still be in effect, including those of
    /// earlier runs.
    pub fn record_promise(&self) -> Result<Duration, StartError> {
        let identity = self.update(|own| own.promise_ms = own.promise_ms.max(self.promise_ms))?;
        Ok(Duration::from_millis(identity.promise_ms))
    }

    /// Records on disk that the promises of earlier runs have expired.
    pub fn clear_former_promises(&self) -> Result<(), StartError> {
        self.update(|own| own.promise_ms = self.promise_ms).map(drop)
    }

    /// Changes the identity on a blocking thread, so that heartbeats go on. A shutdown waits for the change.
    pub async fn record(
        self: &Arc<Self>,
        lifecycle: &Lifecycle,
        change: impl FnOnce(&IdentityFile) -> Result<(), StartError> + Send + 'static,
    ) -> Result<(), Error> {
        let (file, (done, result)) = (self.clone(), tokio::sync::oneshot::channel());
        lifecycle.spawn_last("identity", blocking(move || done.send(change(&file))).map(|_| None));
        result.await.map_err(|_| Error::ShuttingDown)?.map_err(Error::from)
    }

    /// Changes the identity, first on disk and then in memory.
    fn update(&self, change: impl FnOnce(&mut Identity)) -> Result<Identity, StartError> {
        let _updating = self.updating.lock();
        let own = self.identity().ok_or_else(|| Error::NotReady("it has no identity".to_owned()))?;
        let mut changed = own.clone();
        change(&mut changed);
        if own != changed {
            self.dir.save_identity(&changed)?;
            *self.identity.lock() = Some(changed.clone());
        }
        Ok(changed)
    }
}
