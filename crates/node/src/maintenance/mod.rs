//! The background tasks that keep a member's data small and durable.
//!
//! `auto_compaction` discards old revisions, and `pressure` newer ones if room runs out. `compaction` removes their
//! records. `flush` writes buffers out. `disk` takes snapshots and keeps space free.

mod auto_compaction;
mod compaction;
pub mod disk;
mod flush;
pub mod pressure;

use std::sync::{Arc, atomic::AtomicU64};

use futures::FutureExt;
use quorate_store::state::Compactor;

use super::{
    Inner,
    backup::{self, times},
    read::level::renew_staleness_bound,
};

impl Inner {
    /// Starts the background tasks. `applied_bytes` counts the bytes applied since the last snapshot.
    pub fn spawn_maintenance(
        self: &Arc<Self>,
        compactor: Compactor,
        applied_bytes: Arc<AtomicU64>,
        defragmentations: disk::reclaim::Requests,
    ) {
        let lifecycle = &self.lifecycle;
        lifecycle.spawn("staleness bounds", renew_staleness_bound(self.clone()));
        lifecycle.spawn("snapshots", disk::take_snapshots(self.clone(), applied_bytes));
        lifecycle.spawn("log sync", flush::sync_log(self.clone()));
        lifecycle.spawn("disk check", disk::watch(self.clone()));
        lifecycle.spawn(
            "file rewrite",
            disk::reclaim::reclaim_space(self.clone(), compactor.clone(), defragmentations),
        );
        lifecycle.spawn("data directory", disk::presence::watch_directory(self.clone()));
        lifecycle.spawn("state flush", flush::flush_state(self.clone()));
        if !self.config.history_kept.is_zero() {
            lifecycle.spawn("history", auto_compaction::compact_periodically(self.clone()));
        }
        if let Some(kept) = self.config.history_kept_under_pressure() {
            lifecycle.spawn("history under pressure", pressure::make_room(self.clone(), kept));
        }
        lifecycle.spawn("compaction", compaction::compact(self.clone(), compactor));
        if let Some(directory) = self.config.backup_location() {
            lifecycle.spawn_last(
                "scheduled backups",
                backup::run_schedule(self.clone(), directory).map(|()| None),
            );
        }
        lifecycle.spawn("recorded times", times::record_periodically(self.clone()));
    }
}
