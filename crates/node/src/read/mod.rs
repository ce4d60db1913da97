//! Reads: how a member proves each consistency level, which docs/consistency.md defines.
//!
//! `level` decides what a read waits for. `index` obtains a read index from the leader, which relies on
//! a quorum or on its `leader_lease`; `quorum` saves that round in a cluster of three. `local` keeps the
//! lease that lets a member answer without any of that. `staleness` bounds the age of the local state, and `touch` says
//! when that is too old for watches. `data` then reads the pairs.

mod data;
pub mod index;
mod leader_lease;
mod level;
mod local;
mod quorum;
mod recovery;
mod renewal;
mod staleness;
mod touch;

use std::sync::Arc;

use quorate_common::self_wakes::absorb_self_wakes;
use quorate_raft::{
    health::Health, log_store::LogStore, peer_clients::PeerClients, peers::Peers, read_lease::ReadLeases,
    state_machine::Applier, types::Raft,
};
use quorate_store::state::StateReader;
use tokio::sync::watch;

use self::{
    index::{Batcher, Proof, ReadIndex, mutants},
    leader_lease::LeaderLease,
};
use crate::{
    admission::Admission, applied::ApplyProgress, base::Base, handles::Handles, leader::LeaderTracker,
    lifecycle::Tasks, write::Writes,
};

/// Proves the consistency level of reads.
pub struct Reads {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    writes: Arc<Writes>,
    raft: Raft<Applier>,
    log: LogStore,
    state: StateReader,
    applied: Arc<ApplyProgress>,
    health: Arc<Health>,
    peers: Arc<Peers>,
    peer_clients: Arc<PeerClients>,
    read_leases: Arc<ReadLeases>,
    admission: Arc<Admission>,
    read_index: ReadIndex,
    touch_alerts: watch::Sender<()>,
}

impl Reads {
    /// Builds the part, and adds its tasks.
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        leadership: &Arc<LeaderTracker>,
        writes: &Arc<Writes>,
        tasks: &mut Tasks,
    ) -> Arc<Reads> {
        let config = &handles.base.config;
        let (by_quorum, quorum_reads) = Batcher::new(config.limits.inflight_reads_max);
        let (by_lease, lease_reads) = Batcher::new(config.limits.inflight_reads_max);
        let lease = LeaderLease::new(handles.promises.clone(), config, handles.base.env.clock());
        let reads = Arc::new(Reads {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            writes: writes.clone(),
            raft: raft.clone(),
            log: handles.log.clone(),
            state: handles.state.clone(),
            applied: handles.applied.clone(),
            health: handles.health.clone(),
            peers: handles.peers.clone(),
            peer_clients: handles.peer_clients.clone(),
            read_leases: handles.read_leases.clone(),
            admission: handles.admission.clone(),
            read_index: ReadIndex { by_quorum, by_lease, lease, staleness: Default::default() },
            touch_alerts: Default::default(),
        });
        let quorum_reads = mutants::inject(&reads, quorum_reads);
        let confirm =
            |proof, joined| absorb_self_wakes(Box::pin(reads.clone().confirm_batches(proof, joined)));
        tasks.add("quorum reads", confirm(Proof::Quorum, quorum_reads));
        tasks.add("lease reads", confirm(Proof::Lease, lease_reads));
        tasks.add("staleness bounds", renewal::renew_staleness_bound(reads.clone()));
        tasks.add("alerts for watches", touch::alert_while_out_of_touch(reads.clone()));
        tasks.add_finite("readiness", recovery::become_ready(reads.clone(), handles.identity.clone()));
        if config.local_reads {
            tasks.add("local reads", local::keep_lease(reads.clone()));
        }
        reads
    }
}
