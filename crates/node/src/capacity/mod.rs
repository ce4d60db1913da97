//! Keeps the member's data within its disk and its memory.
//!
//! One task measures all sizes, asks `plan` what to do, and does it: it takes `snapshots`, purges the log, `reclaim`s
//! the space of deleted data, and compacts history. `removal` deletes what a compaction has made obsolete, and `flush`
//! writes buffers out. A leader that is short of disk space hands over by itself (`health::give_way`).

mod ages;
mod flush;
mod plan;
mod reclaim;
mod removal;
mod snapshots;
mod task;
pub mod waste;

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
use crate::{base::Base, handles::Handles, leader::LeaderTracker, lifecycle::Tasks, write::Writes};

/// Says whether there is room for a write, and makes room.
pub struct Capacity {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    writes: Arc<Writes>,
    raft: Raft<Applier>,
    log: LogStore,
    state: StateReader,
    snapshots: Arc<SnapshotStore>,
    peers: Arc<Peers>,
    space: Arc<DiskSpace>,
    defragmenter: Defragmenter,
    /// The size of the entries that were applied since the last snapshot.
    applied_bytes: Arc<AtomicU64>,
    /// The compact revision whose records have been removed.
    removed_upto: AtomicU64,
}

impl Capacity {
    /// Builds the part, and adds its tasks.
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        leadership: &Arc<LeaderTracker>,
        writes: &Arc<Writes>,
        tasks: &mut Tasks,
    ) -> Arc<Capacity> {
        let (defragmenter, defragmentations) = Defragmenter::new();
        let capacity = Arc::new(Capacity {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            writes: writes.clone(),
            raft: raft.clone(),
            log: handles.log.clone(),
            state: handles.state.clone(),
            snapshots: handles.snapshots.clone(),
            peers: handles.peers.clone(),
            space: handles.space.clone(),
            defragmenter,
            applied_bytes: handles.applied_bytes.clone(),
            removed_upto: 0.into(),
        });
        tasks.add_with_io(
            "compaction",
            removal::compact(capacity.clone(), handles.compactor.clone(), handles.ticker()),
        );
        tasks.add_with_io("log sync", flush::sync_log(capacity.clone()));
        tasks.add_with_io("state flush", flush::flush_state(capacity.clone(), handles.ticker()));
        tasks.add_with_io(
            "capacity",
            task::make_room(capacity.clone(), handles.compactor.clone(), defragmentations),
        );
        capacity
    }

    /// Returns the error for writes that add data if disk space is low, either on this member or, if it is
    /// the leader, on too many followers.
    pub fn low_space(&self) -> Option<Error> {
        let own = self.space.check(Purpose::Add).map_err(|shortage| shortage.on(self.base.config.id));
        let on_followers = || self.peers.check_space(Purpose::Add, || self.leadership.voters());
        own.and_then(|()| if self.leadership.leads() { on_followers() } else { Ok(()) }).err()
    }

    /// Whether compacted records should be removed at full speed. A leader also hurries for the sake of its followers,
    /// because it proposes no early compaction until it has finished the previous one.
    pub(crate) fn is_short_of_room(&self) -> bool {
        self.is_index_half_full()
            || !self.space.has_room.load(Relaxed)
            || self.leadership.leads() && !self.peers.has_roomy_quorum(&self.leadership.voters(), true)
    }

    /// Whether the records of the last compaction are gone. Measuring the state instead would pause their removal.
    #[cfg(test)]
    pub fn has_removed_history(&self) -> bool {
        self.removed_upto.load(Relaxed) >= self.state.view().compact_revision
    }

    fn is_index_half_full(&self) -> bool {
        self.state.index_bytes() > self.peers.summary().index_limit.bytes / 2
    }
}
