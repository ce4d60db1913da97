//! The background tasks that keep a member's data small and durable.
//!
//! `auto_compaction` discards old revisions, and `pressure` newer ones if room runs out. `compaction` removes their
//! records. `flush` writes buffers out. `disk` takes snapshots and keeps space free.

pub mod auto_compaction;
pub mod compaction;
pub mod disk;
pub mod flush;
pub mod pressure;

use std::sync::Arc;

use quorate_raft::health::Health;
use quorate_raft::log_store::LogStore;
use quorate_raft::peers::Peers;
use quorate_raft::snapshots::SnapshotStore;
use quorate_raft::space::DiskSpace;
use quorate_raft::state_machine::Applier;
use quorate_raft::types::Raft;
use quorate_store::state::StateReader;

use self::{disk::reclaim::Defragmenter, pressure::Pressure};
use crate::base::Base;
use crate::leader::Leadership;

/// Keeps the member's data within its disk and its memory.
pub struct Room {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub raft: Raft<Applier>,
    pub log: LogStore,
    pub state: StateReader,
    pub snapshots: Arc<SnapshotStore>,
    pub health: Arc<Health>,
    pub peers: Arc<Peers>,
    pub space: Arc<DiskSpace>,
    pub defragmenter: Defragmenter,
    pub history: Pressure,
}
