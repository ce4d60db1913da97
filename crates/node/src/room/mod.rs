//! Keeps the member's data within its disk and its memory.
//!
//! One task measures all sizes, asks `plan` what to do, and does it: it takes `snapshots`, purges the log, `reclaim`s
//! the space of deleted data, and compacts history. `removal` deletes what a compaction has made obsolete, and `flush`
//! writes buffers out. A leader that is short of disk space hands over by itself (`health::give_way`).

mod ages;
pub mod flush;
mod plan;
pub mod reclaim;
pub mod removal;
mod snapshots;
pub mod task;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use quorate_raft::{
    log_store::LogStore,
    peers::Peers,
    snapshots::SnapshotStore,
    space::{DiskSpace, Purpose},
    state_machine::Applier,
    types::Raft,
};
use quorate_store::state::StateReader;
use quorate_types::Error;

use self::reclaim::Defragmenter;
use crate::{base::Base, leader::Leadership};

/// Says whether there is room for a write, and makes room.
pub struct Room {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub raft: Raft<Applier>,
    pub log: LogStore,
    pub state: StateReader,
    pub snapshots: Arc<SnapshotStore>,
    pub peers: Arc<Peers>,
    pub space: Arc<DiskSpace>,
    pub defragmenter: Defragmenter,
    /// The size of the entries that were applied since the last snapshot.
    pub applied_bytes: Arc<AtomicU64>,
    /// The compact revision whose records have been removed.
    pub removed_upto: AtomicU64,
}

impl Room {
    /// Returns the error for writes that add data if disk space is low, either on this member or, if it is
    /// the leader, on too many followers.
    pub fn low_space(&self) -> Option<Error> {
        let own = self.space.check(Purpose::Add).map_err(|shortage| shortage.on(self.base.config.id));
        let on_followers = || self.peers.check_space(Purpose::Add, || self.leadership.voters());
        own.and_then(|()| if self.leadership.leads() { on_followers() } else { Ok(()) }).err()
    }

    /// Whether compacted records should be removed at full speed.
    fn is_short_of_room(&self) -> bool {
        self.is_index_half_full() || !self.space.has_room.load(Relaxed)
    }

    fn is_index_half_full(&self) -> bool {
        self.state.index_bytes() > self.peers.summary().index_limit.bytes / 2
    }
}
