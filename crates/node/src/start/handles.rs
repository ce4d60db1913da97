//! The handles that must exist before Raft starts, because Raft and the member's parts share them.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_raft::{
    health::{Health, Stopwatch},
    log_store::LogStore,
    members::Members,
    network::Network,
    peer_clients::PeerClients,
    peers::Peers,
    promises::Promises,
    read_lease::ReadLeases,
    service::PeerContext,
    snapshots::SnapshotStore,
    space::DiskSpace,
    state_machine::Applier,
};
use quorate_store::state::{Compactor, StateReader};
use quorate_types::Error;
use quorate_watch::Hub;
use tokio::sync::Notify;

use crate::{
    Inner,
    applied::{ApplyProgress, Publisher},
    base::Base,
    data_dir::{crash_recovery::RecoveredState, identity_file::IdentityFile},
    divergence::Divergence,
    leases::deadlines::Deadlines,
    peers::NodeHandler,
};

pub struct Handles {
    pub base: Arc<Base>,
    pub log: LogStore,
    pub state: StateReader,
    pub compactor: Compactor,
    pub snapshots: Arc<SnapshotStore>,
    pub space: Arc<DiskSpace>,
    pub members: Arc<Members>,
    pub peer_clients: Arc<PeerClients>,
    pub peers: Arc<Peers>,
    pub health: Arc<Health>,
    pub promises: Arc<Promises>,
    pub read_leases: Arc<ReadLeases>,
    pub applied: Arc<ApplyProgress>,
    /// The size of the entries that were applied since the last snapshot.
    pub applied_bytes: Arc<AtomicU64>,
    /// Times the batches that are applied.
    pub applying: Stopwatch,
    pub deadlines: Arc<Deadlines>,
    pub divergence: Arc<Divergence>,
    pub watches: Hub,
    pub auth_changed: Arc<Notify>,
}

impl Handles {
    /// Returns the handles, and the state machine that Raft will drive.
    pub fn open(
        base: Arc<Base>,
        identity: &Arc<IdentityFile>,
        process: u64,
        recovered: RecoveredState,
    ) -> Result<(Handles, Applier), Error> {
        let RecoveredState { log, generations, machine, snapshots, bytes_since_snapshot } = recovered;
        let (config, recovered_to) = (&base.config, log.state().last.map(|at| at.index));
        let (read_leases, voter) = (Arc::new(ReadLeases::new(base.env.clone(), config)), identity.clone());
        let log = LogStore::new(log, config.entry_cache_bytes)
            .with_stages(base.stages.clone())
            .with_write_times(base.measures.log_writes.clone())
            .with_tracer(base.tracer.clone())
            .with_read_leases(read_leases.clone())
            .with_snapshots(snapshots.clone())
            .on_vote(move || voter.record_initialized().map_err(io::Error::other));

        machine.set_cache_bytes(config.value_cache_bytes);
        let (state, compactor) = (machine.reader(), machine.compactor());
        let publisher = Publisher {
            env: base.env.clone(),
            stages: base.stages.clone(),
            watches: Hub::new(state.clone(), config.limits.watches_max),
            deadlines: Arc::default(),
            divergence: Arc::default(),
            auth_changed: Arc::default(),
        };
        publisher.divergence.record_position(&state.view());
        let applier =
            Applier::new(machine, generations, log.clone(), snapshots.clone(), Box::new(publisher.clone()));
        // Otherwise a member that restarts often would never take a snapshot.
        applier.applied_bytes().fetch_add(bytes_since_snapshot, Ordering::Relaxed);
        let is_new = identity.identity().is_some_and(|own| own.awaits_data);
        let applied =
            ApplyProgress { progress: applier.progress(), recovered_to, is_new, acknowledged: 0.into() };

        let (members, dir) = (applier.members()?, identity.dir().clone());
        let peer_clients =
            PeerClients::new(config.id, base.cluster_id, base.env.net(), config.peer_dial.clone())
                .with_process(process, &config.advertised().peer)
                .with_members(members.clone())
                .with_heartbeat(config.heartbeat);
        let space =
            DiskSpace::new(config.free_bytes_min, config.limits.request_bytes_max, move || dir.free_space());
        let handles = Handles {
            log,
            state,
            compactor,
            snapshots,
            space: Arc::new(space),
            members,
            peer_clients: Arc::new(peer_clients),
            peers: Arc::new(Peers::new(config)),
            health: Arc::new(Health::new(config)),
            promises: Arc::new(Promises::new(config.promise())),
            read_leases,
            applied: Arc::new(applied),
            applied_bytes: applier.applied_bytes(),
            applying: applier.batches(),
            deadlines: publisher.deadlines,
            divergence: publisher.divergence,
            watches: publisher.watches,
            auth_changed: publisher.auth_changed,
            base,
        };
        Ok((handles, applier))
    }

    /// Returns what Raft needs to call the other members.
    pub fn network(&self) -> Network {
        Network {
            me: self.base.config.id,
            health: self.health.clone(),
            peer_clients: self.peer_clients.clone(),
            snapshots: self.snapshots.clone(),
            promises: self.promises.clone(),
            read_leases: self.read_leases.clone(),
            peers: self.peers.clone(),
            answer_timeout: self.base.config.election_timeout_max,
        }
    }

    /// Returns what the peer port needs to answer the other members.
    pub fn peer_context(&self, inner: &Arc<Inner>, vote_guard: Duration) -> PeerContext<NodeHandler> {
        let leadership = Arc::downgrade(&inner.leadership);
        PeerContext {
            raft: inner.leadership.raft.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            space: self.space.clone(),
            members: self.members.clone(),
            peer_clients: self.peer_clients.clone(),
            read_leases: self.read_leases.clone(),
            health: self.health.clone(),
            peers: self.peers.clone(),
            promise: self.base.config.promise(),
            vote_guard_until: self.base.env.now() + vote_guard,
            leader_contact: Box::new(move || {
                if let Some(leadership) = leadership.upgrade() {
                    leadership.contact.record(leadership.base.env.now());
                }
            }),
            leader: NodeHandler(Arc::downgrade(inner)),
        }
    }
}
