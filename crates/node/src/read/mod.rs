//! Reads: how a member proves each consistency level, which docs/consistency.md defines.
//!
//! `level` decides what a read waits for. `index` obtains a read index from the leader, which relies on
//! a quorum or on its `leader_lease`; `quorum` saves that round in a cluster of three. `local` keeps the
//! lease that lets a member answer without any of that. `staleness` bounds the age of the local state. `data` then reads
//! the pairs.

mod data;
pub mod index;
pub mod leader_lease;
pub mod level;
pub mod local;
pub mod quorum;
pub mod recovery;
pub mod renewal;
pub mod staleness;

use std::sync::Arc;

use quorate_raft::health::Health;
use quorate_raft::log_store::LogStore;
use quorate_raft::peer_clients::PeerClients;
use quorate_raft::read_lease::ReadLeases;
use quorate_raft::state_machine::Applier;
use quorate_raft::types::Raft;
use quorate_store::state::StateReader;

use self::index::ReadIndex;
use crate::admission::Admission;
use crate::applied::ApplyProgress;
use crate::base::Base;
use crate::leader::Leadership;
use crate::write::Writes;

/// Proves the consistency level of reads.
pub struct Reads {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub writes: Arc<Writes>,
    pub raft: Raft<Applier>,
    pub log: LogStore,
    pub state: StateReader,
    pub applied: Arc<ApplyProgress>,
    pub health: Arc<Health>,
    pub peer_clients: Arc<PeerClients>,
    pub read_leases: Arc<ReadLeases>,
    pub admission: Arc<Admission>,
    pub read_index: ReadIndex,
}
