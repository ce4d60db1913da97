//! Background tasks that keep disk space free. They take snapshots so that the log can be purged, and `reclaim`
//! the space of deleted data. `presence` stops a member whose data directory is gone.

pub mod presence;
pub mod reclaim;

use std::{
    convert::Infallible,
    fs::File,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use quorate_client::env::blocking;
use quorate_raft::{
    snapshots::{SnapshotFile, SnapshotStore},
    space::Purpose,
};
use quorate_telemetry::{error, info, warn};
use quorate_types::Error;
use tokio::time::sleep;

use crate::maintenance::Room;

/// How often to check the free space, and whether a snapshot is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether a requested snapshot is complete.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// When disk space is low, a snapshot is due after this many log bytes (the maximum segment size).
const LOW_LOG_BYTES: u64 = 16 << 20;

/// While the data only grows, the log may reach this multiple of the last snapshot, up to a size that is read quickly
/// at a restart. The disk must have room for several such logs.
const GROWTH_FACTOR: u64 = 3;
const GROWTH_BYTES_MAX: u64 = 1 << 30;
const ROOMY_FACTOR: u64 = 4;

/// An upper bound on the size of changes not yet written to the engine's files.
const BUFFERED_BYTES_MAX: u64 = 8 << 20;

impl Room {
    /// Returns the error for writes that add data if disk space is low, either on this member or, if it is
    /// the leader, on too many followers.
    pub fn low_space(&self) -> Option<Error> {
        let own = self.space.check(Purpose::Add).map_err(|shortage| shortage.on(self.base.config.id));
        own.and_then(|()| {
            if self.leadership.leads() {
                self.peers.check_space(Purpose::Add, || self.leadership.voters())
            } else {
                Ok(())
            }
        })
        .err()
    }
}

/// Monitors free disk space and logs when it runs low or recovers. While space is tight, this task purges
/// the log, and tries to transfer leadership to a member with more space.
pub async fn watch(room: Arc<Room>) -> Infallible {
    let mut was_low = false;
    loop {
        if let Err(error) = room.space.measure() {
            error!(%error, "cannot read the disk's free space");
        }
        let low = room.space.measured_shortage();
        match low {
            Some(shortage) if !was_low => {
                let why = shortage.on(room.base.config.id);
                warn!(%why, "while it is the leader, this member will refuse writes that add data");
            }
            None if was_low => info!(free = room.space.free_bytes(), "disk space is no longer low"),
            _ => {}
        }
        was_low = low.is_some();
        if room.is_log_in_the_way() {
            room.snapshots.pacing().speed_up();
            room.purge_log().await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

impl Room {
    /// The size of the newest snapshot, or 0 if there is none.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.newest().ok().flatten().map_or(0, |file| file.size())
    }

    /// The last index that the newest snapshot covers, and the last one that was purged from the log.
    fn snapshot_and_purged(&self) -> (Option<u64>, Option<u64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.snapshot.map(|at| at.index()), metrics.purged.map(|at| at.index()))
    }

    /// Removes all log entries that the newest snapshot covers, including those normally retained for lagging
    /// followers.
    async fn purge_log(&self) {
        let (snapshot, purged) = self.snapshot_and_purged();
        if let Some(upto) = snapshot.filter(|upto| purged.is_none_or(|purged| purged < *upto)) {
            // This fails only if Raft has stopped.
            let _ = self.raft.trigger().purge_log(upto).await;
        }
    }
}

impl Room {
    /// Opens a snapshot that covers the log up to `index`. Takes one if necessary.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if the snapshot might not fit on the disk.
    pub async fn open_snapshot(&self, index: u64) -> Result<File, Error> {
        let existing = || {
            let opened = self.snapshots.open_newest(index);
            opened.map_err(|error| Error::NotReady(format!("it cannot read its snapshot: {error}")))
        };
        if let Some(file) = existing()? {
            return Ok(file);
        }
        let _throttle = self.snapshots.pacing().throttle(index);
        // Do not throttle the snapshot if space is low or the member is not ready. If space runs low or a
        // shutdown begins later on, the disk monitor or the shutdown lifts the throttle.
        if self.space.is_tight() || !self.base.lifecycle.is_ready() {
            self.snapshots.pacing().speed_up();
        }
        let mut checked = None;
        loop {
            // Check the free space again only after another snapshot has been published. The previous check
            // already accounted for the snapshot in progress.
            let newest = self.snapshots.newest().ok().flatten().and_then(|file| file.position());
            if checked != Some(newest) {
                let size = snapshot_size(u64::MAX, 0, self.state.size());
                let measured = self.space.measure();
                measured.map_err(|error| Error::NotReady(format!("it cannot check disk space: {error}")))?;
                self.space.check_snapshot(size).map_err(|shortage| shortage.on(self.base.config.id))?;
                checked = Some(newest);
            }
            // Raft ignores the trigger while another snapshot is in progress. That snapshot may not reach
            // `index`, so keep triggering.
            let triggered = self.raft.trigger().snapshot().await;
            triggered.map_err(|fatal| Error::Stopped(fatal.to_string()))?;
            sleep(SNAPSHOT_POLL_INTERVAL).await;
            if let Some(file) = existing()? {
                return Ok(file);
            }
        }
    }
}

/// Takes a snapshot when the newest one is damaged, or when the log has grown by the size of the last
/// snapshot and by at least `snapshot_log_bytes`. This keeps snapshot I/O proportional to log I/O. When disk
/// space is low, snapshots are taken earlier.
///
/// A snapshot that might not fit on the disk is postponed, because a full disk would stop this member.
pub async fn take_snapshots(room: Arc<Room>, applied_bytes: Arc<AtomicU64>) -> String {
    check_newest_snapshot(room.snapshots.clone()).await;
    let (mut is_waiting, mut compacted_before) = (false, room.state.view().compact_revision);
    loop {
        sleep(CHECK_INTERVAL).await;
        let log_bytes = applied_bytes.load(Ordering::Relaxed);
        let last_size = room.snapshot_bytes();
        let must_replace = room.snapshots.needs_replacement() && room.state.view().applied.is_some();
        // Without a compaction, a new snapshot is as large as the old one and the log together, and frees nothing.
        let compacted = room.state.view().compact_revision;
        let can_wait =
            compacted == compacted_before && room.space.free_bytes() / ROOMY_FACTOR > GROWTH_BYTES_MAX;
        let patient = (last_size * GROWTH_FACTOR).min(GROWTH_BYTES_MAX);
        let due = room.base.config.snapshot_log_bytes.max(last_size).max(if can_wait { patient } else { 0 });
        let due = if room.space.is_tight() {
            due.min(LOW_LOG_BYTES)
        } else if compacted != compacted_before && room.is_log_in_the_way() {
            due.min(LOW_LOG_BYTES.max(last_size))
        } else {
            due
        };
        if !must_replace && log_bytes < due {
            continue;
        }
        // Raft ignores the trigger while it is taking a snapshot. That one now holds up the purge of the log.
        if room.snapshots.is_writing() {
            room.snapshots.pacing().speed_up();
            continue;
        }
        let size = snapshot_size(last_size, log_bytes, room.state.size());
        if let Err(shortage) = room.space.check_snapshot(size) {
            if !is_waiting {
                let why = shortage.on(room.base.config.id);
                warn!(%why, log_bytes, "no space for a snapshot: the log will grow until space is freed");
            }
            is_waiting = true;
            continue;
        }
        info!(log_bytes, last_size, "taking a snapshot");
        (is_waiting, compacted_before) = (false, compacted);
        if let Err(fatal) = room.raft.trigger().snapshot().await {
            return fatal.to_string();
        }
    }
}

/// Verifies the newest snapshot once at startup. This detects damage while a replacement can still be taken
/// from the state, rather than when the snapshot is needed.
async fn check_newest_snapshot(snapshots: Arc<SnapshotStore>) {
    let checked = blocking(move || match snapshots.newest()? {
        Some(file) => snapshots.set_aside_if_damaged(&file, SnapshotFile::verify),
        None => Ok(()),
    });
    // The file is missing if a newer snapshot has replaced it.
    if let Err(error) = checked.await.map_err(io::Error::other).flatten()
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(%error, "cannot read the newest snapshot");
    }
}

/// Estimates the maximum size of a new snapshot. The estimate is the size of the last snapshot plus the log
/// written since, or the size of the state if that is smaller (after a compaction, for example).
fn snapshot_size(last_size: u64, log_bytes: u64, state_bytes: u64) -> u64 {
    with_margin(last_size.saturating_add(log_bytes).min(state_bytes.saturating_add(BUFFERED_BYTES_MAX)))
}

/// Adds a fifth to a snapshot's expected size, for encoding overhead and for writes in the meantime.
fn with_margin(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 5)
}
