//! Founds a new cluster, and refuses to start a member that has lost its data.
//!
//! The founder, which is the member with the lowest id, bootstraps the cluster once. It asks all other
//! members for their identity. When all have answered and none has started Raft, it chooses a
//! cluster id, sends it to every member (`Found`), and starts Raft. Each member writes the id to
//! disk before it answers.
//!
//! A member without an identity does not take part in Raft. It may be a voter whose disk was wiped and that
//! has forgotten votes and entries that the other members rely on. It therefore refuses to start if a peer
//! has already started Raft. The founding members may no longer be the whole cluster, so the founder also
//! listens for calls from a cluster that it has forgotten (`wiped`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_client::env::{Env, blocking, random};
use quorate_config::{Config, MemberAddr};
use quorate_raft::{
    envelope::Envelope, format::LOG_FORMAT, peer_clients::PeerClients, service::BootstrapHandler,
    types::Peer, wire::IdentifyReply,
};
use quorate_telemetry::{info, warn};
use quorate_types::{ClusterId, Error, LogId, NodeId};
use tokio::{sync::Notify, time::timeout};

use super::{
    identity::{DataDir, Identity},
    join::at,
    wiped::Strangers,
};
use crate::{StartCause, StartError, lifecycle::Lifecycle};

/// The delay between attempts to reach the other members.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout for a single request to a peer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of attempts between log messages about missing members.
const ATTEMPTS_PER_REPORT: u32 = 25;

/// Holds a member's identity and runs its side of the bootstrap protocol. The identity is empty until the
/// member belongs to a cluster.
pub struct Bootstrap {
    pub config: Config,
    pub dir: Arc<DataDir>,
    identity: Mutex<Option<Identity>>,
    /// Held while a change of the identity is written. Readers do not wait for the disk.
    updating: Mutex<()>,
    cluster_id: Arc<OnceLock<ClusterId>>,
    /// Signalled when this member joins a cluster.
    joined: Notify,
    /// A random number that distinguishes this process from others with the same member id.
    pub process: u64,
    /// The newest log format that all founding members can read, or 0 until they have answered.
    format: AtomicU32,
    /// Why the founding members that are missing did not answer the last call.
    absences: Mutex<Vec<String>>,
    pub strangers: Strangers,
    /// The addresses in `members` that the operator has added since the last start.
    new_addresses: Mutex<BTreeMap<NodeId, String>>,
}

impl Bootstrap {
    /// Reads the identity from the data directory, if there is one.
    pub fn open(config: &Config, dir: Arc<DataDir>) -> Result<Bootstrap, StartError> {
        let identity = dir.identity(config)?;
        let strangers = Strangers::new(dir.clone());
        if is_founder(config) || identity.is_some() {
            strangers
                .refuse_recorded(identity.as_ref().map_or(0, |own| own.cluster_id))
                .map_err(lost_data)?;
        }
        let cluster_id = identity.as_ref().map_or_else(OnceLock::new, |own| own.cluster_id.into());
        let configured = config.members.iter().map(|(id, addr)| (*id, addr.peer.clone()));
        let is_new = |addr: &String| identity.as_ref().is_some_and(|own| !own.addresses.contains(addr));
        Ok(Bootstrap {
            new_addresses: Mutex::new(configured.filter(|(_, addr)| is_new(addr)).collect()),
            config: config.clone(),
            dir,
            identity: Mutex::new(identity),
            updating: Mutex::default(),
            cluster_id: Arc::new(cluster_id),
            joined: Notify::new(),
            process: random(),
            format: AtomicU32::new(0),
            absences: Mutex::default(),
            strangers,
        })
    }

    /// Returns the cluster's id, which is empty until this member belongs to a cluster.
    pub fn cluster_id(&self) -> Arc<OnceLock<ClusterId>> {
        self.cluster_id.clone()
    }

    /// Returns this member's identity, or `None` if it does not belong to a cluster yet.
    pub fn identity(&self) -> Option<Identity> {
        self.identity.lock().clone()
    }

    /// Returns whether the operator has confirmed that member `id` has moved to `addr`. An address that was in the settings
    /// before confirms nothing, because settings become outdated. Each new one counts until the member's next move.
    pub fn confirms_move(&self, id: NodeId, addr: &str) -> bool {
        let mut new = self.new_addresses.lock();
        new.retain(|other, configured| *other != id || configured == addr);
        new.contains_key(&id)
    }

    /// Returns the founding members and their addresses, as configured.
    pub fn founding_members(&self) -> BTreeMap<NodeId, Peer> {
        founding_members(&self.config)
    }

    /// Returns the founding members for the cluster's initial membership, including their log format.
    pub fn initial_members(&self) -> BTreeMap<NodeId, Peer> {
        let format = self.format.load(Ordering::Relaxed);
        self.founding_members().into_iter().map(|(id, peer)| (id, Peer { format, ..peer })).collect()
    }

    /// Records on disk that Raft has started here. From then on, an empty log means that the log
    /// was lost.
    pub fn record_initialized(&self) -> Result<(), Error> {
        // Each vote passes here, and must not wait for another change.
        if self.identity().is_some_and(|own| own.initialized) {
            return Ok(());
        }
        self.update(|own| own.initialized = true).map(drop)
    }

    /// Records on disk that the log lacks `entry`, which this member had acknowledged. The member then
    /// refuses to start without the entry, even if there is no other evidence of the loss. `None` clears the
    /// record.
    pub fn record_lost_entry(&self, entry: Option<LogId>) -> Result<(), Error> {
        self.update(|own| own.lost_entry = entry).map(drop)
    }

    /// Records on disk that this member was removed from its cluster, so that it does not start again.
    pub fn record_removed(&self) -> Result<(), Error> {
        self.update(|own| own.removed = true).map(drop)
    }

    /// Records on disk that this member's state is wrong, so that it does not start again.
    pub fn record_diverged(&self) -> Result<(), Error> {
        self.update(Identity::mark_diverged).map(drop)
    }

    /// Records on disk that this member's state is a copy of another member's at the log index `index`.
    pub fn record_copied(&self, index: u64) -> Result<(), Error> {
        self.update(|own| own.copied_at = own.copied_at.max(Some(index))).map(drop)
    }

    /// Records on disk that all voters have confirmed the whole state, from the log index `since` on.
    pub fn record_confirmed(&self, since: u64) -> Result<(), Error> {
        self.update(|own| own.copied_at = own.copied_at.filter(|index| *index > since)).map(drop)
    }

    /// Records on disk that older versions must not open the data directory.
    pub fn record_fence(&self) -> Result<(), Error> {
        self.update(Identity::fence).map(drop)
    }

    /// Records on disk that this member has caught up with its cluster once.
    pub fn record_caught_up(&self) -> Result<(), Error> {
        self.update(|own| own.awaits_data = false).map(drop)
    }

    /// Records on disk who founded this member's cluster, and that these addresses have belonged to it.
    pub fn record_history(&self, founders: BTreeSet<NodeId>, addresses: Vec<String>) -> Result<(), Error> {
        let record = |own: &mut Identity| {
            own.founders = founders;
            own.addresses.extend(addresses);
        };
        self.update(record).map(drop)
    }

    /// Records this member's promise on disk: how long it will refuse to vote for another candidate after
    /// hearing from a leader. Returns the longest promise that may still be in effect, including those of
    /// earlier runs.
    pub fn record_promise(&self) -> Result<Duration, Error> {
        let promise_ms = self.config.promise().as_millis() as u64;
        let identity = self.update(|own| own.promise_ms = own.promise_ms.max(promise_ms))?;
        Ok(Duration::from_millis(identity.promise_ms))
    }

    /// Records on disk that the promises of earlier runs have expired.
    pub fn clear_former_promises(&self) -> Result<(), Error> {
        let promise_ms = self.config.promise().as_millis() as u64;
        self.update(|own| own.promise_ms = promise_ms).map(drop)
    }

    /// Changes the identity on a blocking thread, so that heartbeats go on. A shutdown waits for the change.
    pub async fn record(
        self: &Arc<Self>,
        lifecycle: &Lifecycle,
        change: impl FnOnce(&Bootstrap) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (bootstrap, (done, result)) = (self.clone(), tokio::sync::oneshot::channel());
        lifecycle.spawn_last("identity", blocking(move || done.send(change(&bootstrap))).map(|_| None));
        result.await.unwrap_or(Err(Error::ShuttingDown))
    }

    /// Changes the identity, first on disk and then in memory.
    fn update(&self, change: impl FnOnce(&mut Identity)) -> Result<Identity, Error> {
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

    /// Returns the id of this member's cluster. Waits until the cluster exists, and bootstraps it if this
    /// member is the founder. `format_min` is the log format that all founding members must support.
    ///
    /// # Errors
    /// Fails if this member has no identity, but its cluster already exists: the member has lost
    /// its data.
    pub async fn join_cluster(&self, env: &Env, format_min: u32) -> Result<ClusterId, StartError> {
        if self.identity().is_some_and(|own| own.initialized || !is_founder(&self.config)) {
            return Ok(self.joined_cluster()?);
        }
        let peer_clients = PeerClients::new(self.config.id, 0, env.net(), self.config.peer_dial.clone());
        let mut attempts = 0;
        loop {
            let missing = match is_founder(&self.config) {
                true => self.try_to_found(&peer_clients, env, format_min).await?,
                false => self.check_peers(&peer_clients).await?,
            };
            if (missing.is_empty() || !is_founder(&self.config))
                && let Ok(cluster_id) = self.joined_cluster()
            {
                return Ok(cluster_id);
            }
            if attempts % ATTEMPTS_PER_REPORT == 0 {
                let reason = match &self.absences.lock()[..] {
                    [] => "the member with the lowest id has not founded the cluster yet: see its log"
                        .to_owned(),
                    absences => absences.join("; "),
                };
                info!(?missing, reason, "waiting for the founding members");
            }
            attempts += 1;
            let _ = timeout(RETRY_INTERVAL, self.joined.notified()).await;
        }
    }

    fn joined_cluster(&self) -> Result<ClusterId, Error> {
        let cluster_id = self.cluster_id.get().copied();
        cluster_id.ok_or_else(|| Error::NotReady("it has not joined a cluster yet".to_owned()))
    }

    /// Asks the other members for their identity. Returns the ids of the members that did not respond,
    /// along with the replies received.
    async fn identify_all(&self, peer_clients: &PeerClients) -> (Vec<NodeId>, Vec<IdentifyReply>) {
        let others = self.config.members.iter().filter(|(id, _)| **id != self.config.id);
        let answers = others.map(|(id, addr)| async move {
            try_identify(peer_clients, *id, &addr.peer)
                .await
                .map_err(|error| (*id, format!("member {id}: {error}")))
        });
        let answers = futures::future::join_all(answers).await;
        let (missing, absences) = answers.iter().filter_map(|answer| answer.as_ref().err().cloned()).unzip();
        *self.absences.lock() = absences;
        (missing, answers.into_iter().flatten().collect())
    }

    /// Returns whether this founder started Raft in an earlier run but stopped before recording it. Its peers
    /// start Raft only when it asks for their votes, so if a peer has started Raft, the founder must have
    /// too. In that case the founder must also have a log, because it syncs its log before it requests any
    /// vote.
    fn has_started_raft(&self, present: &[IdentifyReply]) -> bool {
        let own = self.identity().map(|own| own.cluster_id);
        present.iter().any(|peer| peer.initialized && Some(peer.cluster_id) == own)
    }

    /// Fails if a peer has started Raft while this member has not.
    fn refuse_existing_cluster(&self, present: &[IdentifyReply]) -> Result<(), Error> {
        match present.iter().find(|peer| peer.initialized) {
            None => Ok(()),
            Some(peer) if self.identity().is_some() => Err(Error::Invalid(format!(
                "data directory {} would found a new cluster, but member {} has the data of cluster {}. To \
                 replace that cluster, stop that member and move its data aside. Otherwise member {} has lost \
                 its data and must not come back under its old id (docs/runbook.md, \"Wiped voter\")",
                self.dir.path().display(),
                peer.member_id,
                peer.cluster_id,
                self.config.id
            ))),
            Some(peer) => Err(Error::Invalid(format!(
                "data directory {} is new, but member {} says that cluster {} already exists: member {} \
                 has lost its data and must not come back under its old id (docs/runbook.md, \
                 \"Wiped voter\"), or these addresses belong to another cluster",
                self.dir.path().display(),
                peer.member_id,
                peer.cluster_id,
                self.config.id
            ))),
        }
    }

    /// Fails if the peers show that this member has lost its data. Returns the members that did not
    /// answer.
    async fn check_peers(&self, peer_clients: &PeerClients) -> Result<Vec<NodeId>, StartError> {
        let (missing, present) = self.identify_all(peer_clients).await;
        // Skip the check if the founder has enrolled this member in the meantime, because the peers are then
        // expected to start Raft.
        if self.joined_cluster().is_err() {
            self.refuse_existing_cluster(&present).map_err(lost_data)?;
        }
        Ok(missing)
    }

    /// Bootstraps the cluster if all members answer and none has started Raft. Otherwise returns
    /// the members that are missing.
    async fn try_to_found(
        &self,
        peer_clients: &PeerClients,
        env: &Env,
        format_min: u32,
    ) -> Result<Vec<NodeId>, StartError> {
        let (missing, present) = self.identify_all(peer_clients).await;
        if self.has_started_raft(&present) {
            self.record_initialized()?;
            return Ok(Vec::new());
        }
        self.refuse_existing_cluster(&present).map_err(lost_data)?;
        if !missing.is_empty() {
            return Ok(missing);
        }
        match self.identity() {
            None => self.strangers.listen_before_founding(self.config.heartbeat).await.map_err(lost_data)?,
            Some(_) => {
                self.strangers.listen_before_restoring(self.config.heartbeat).await.map_err(lost_data)?
            }
        }
        let format = present.iter().map(|peer| peer.format).fold(LOG_FORMAT, u32::min);
        if format < format_min {
            let why = "a founding member runs an older version, which cannot read the restored data: upgrade it first";
            return Err(Error::Invalid(why.to_owned()).into());
        }
        self.format.store(format, Ordering::Relaxed);
        let mut ids: Vec<ClusterId> =
            present.iter().map(|peer| peer.cluster_id).filter(|id| *id != 0).collect();
        ids.extend(self.identity().map(|own| own.cluster_id));
        ids.dedup();
        let cluster_id = match ids[..] {
            [] => env.random().max(1),
            // Reuse the id chosen by an earlier attempt that was interrupted.
            [one] => one,
            _ => {
                return Err(
                    Error::WrongCluster(format!("the founding members belong to clusters {ids:?}")).into()
                );
            }
        };
        let members = self.founding_members();
        for (id, peer) in members.iter().filter(|(id, _)| **id != self.config.id) {
            let mut client = peer_clients.to(*id, &peer.peer_addr).map_err(Error::Invalid)?;
            let founded = timeout(REQUEST_TIMEOUT, client.found(cluster_id, &members)).await;
            let no_answer = |_| Err(Error::NotReady(format!("member {id} did not respond")));
            if let Err(error) = founded.unwrap_or_else(no_answer) {
                warn!(member = id, %error, "a member could not join the new cluster");
                return Ok(vec![*id]);
            }
        }
        self.adopt(cluster_id)?;
        info!(cluster_id, members = ?members.keys().collect::<Vec<_>>(), "founded the cluster");
        Ok(Vec::new())
    }

    /// Records that this member belongs to `cluster_id`, first on disk and then in memory.
    fn adopt(&self, cluster_id: ClusterId) -> Result<(), Error> {
        let mut identity = self.identity.lock();
        match identity.as_ref() {
            Some(own) if own.cluster_id == cluster_id => {}
            Some(own) => {
                return Err(Error::WrongCluster(format!(
                    "member {} belongs to cluster {}, not to {cluster_id}",
                    self.config.id, own.cluster_id
                )));
            }
            None => {
                let mut own = Identity::new(&self.config, cluster_id);
                own.founded_alone = self.config.members.len() == 1;
                self.dir.save_identity(&own)?;
                *identity = Some(own);
            }
        }
        self.cluster_id.get_or_init(|| cluster_id);
        self.joined.notify_one();
        Ok(())
    }
}

/// Returns whether this member bootstraps the cluster. The founder is the founding member with the
/// lowest id.
pub fn is_founder(config: &Config) -> bool {
    config.join.is_empty() && config.members.keys().next() == Some(&config.id)
}

/// Returns the configured founding members and their addresses.
pub fn founding_members(config: &Config) -> BTreeMap<NodeId, Peer> {
    let peer = |addr: &MemberAddr| Peer {
        peer_addr: addr.peer.clone(),
        client_addr: addr.client.clone(),
        ..Peer::default()
    };
    config.members.iter().map(|(id, addr)| (*id, peer(addr))).collect()
}

/// Checks that the founder bootstraps the cluster that `config` describes.
pub fn check_founders(
    config: &Config,
    cluster_id: ClusterId,
    members: &BTreeMap<NodeId, Peer>,
) -> Result<(), Error> {
    if cluster_id == 0 {
        return Err(Error::Invalid("0 is not a valid cluster id".to_owned()));
    }
    if *members != founding_members(config) {
        return Err(Error::WrongCluster(format!(
            "member {} is configured with members {}, but the founder has {}: give all the same list",
            config.id,
            listed(&founding_members(config)),
            listed(members)
        )));
    }
    Ok(())
}

fn lost_data(error: Error) -> StartError {
    StartCause::LostData.of(error)
}

fn listed(members: &BTreeMap<NodeId, Peer>) -> String {
    let entry = |(id, peer): (&NodeId, &Peer)| format!("{id}={},{}", peer.peer_addr, peer.client_addr);
    members.iter().map(entry).collect::<Vec<_>>().join(";")
}

/// Asks the member at an address for its identity. Returns `None` if member `id` does not answer there. If
/// `id` is 0, any member may answer.
pub async fn identify(peer_clients: &PeerClients, id: NodeId, addr: &str) -> Option<IdentifyReply> {
    try_identify(peer_clients, id, addr).await.ok()
}

/// Asks whichever process answers at an address, on a new connection. The call names no sender and no cluster.
pub async fn identify_at(env: &Env, addr: &str) -> Result<IdentifyReply, Error> {
    try_identify(&PeerClients::anonymous(env.net(), BTreeMap::new()), 0, addr).await
}

/// Like [`identify`], but says why there is no answer.
pub async fn try_identify(
    peer_clients: &PeerClients,
    id: NodeId,
    addr: &str,
) -> Result<IdentifyReply, Error> {
    let mut client = peer_clients.to(id, addr).map_err(Error::Invalid)?;
    let late = |_| Err(Error::deadline(format!("an answer from {addr}")));
    timeout(REQUEST_TIMEOUT, client.identify()).await.unwrap_or_else(late).map_err(|error| at(addr, error))
}

impl BootstrapHandler for Bootstrap {
    fn identify(&self) -> IdentifyReply {
        let identity = self.identity();
        let initialized = identity.as_ref().is_some_and(|own| own.initialized);
        IdentifyReply {
            member_id: self.config.id,
            cluster_id: identity.as_ref().map_or(0, |own| own.cluster_id),
            initialized,
            peers: self.config.peers.clone(),
            is_vacant: !initialized && self.config.members == self.config.founding_peers(),
            founders: self.config.founding_peers().len() as u32,
            process: self.process,
            format: LOG_FORMAT,
            index_bytes_max: self.config.index_bytes_max,
            ..IdentifyReply::default()
        }
    }

    fn found(&self, cluster_id: ClusterId, members: BTreeMap<NodeId, Peer>) -> Result<(), Error> {
        check_founders(&self.config, cluster_id, &members)?;
        self.adopt(cluster_id)
    }

    fn called_by_stranger(&self, call: Envelope) {
        self.strangers.note(call);
    }

    fn called_by_other_leader(&self, call: Envelope) {
        self.strangers.note_leader(call);
    }
}
