//! Takes snapshots, so that the log can be purged and backups can be made.

use std::{fs::File, io, mem, sync::Arc, time::Duration};

use openraft::async_runtime::WatchReceiver;
use quorate_common::env::blocking;
use quorate_raft::snapshots::{SnapshotFile, SnapshotStore};
use quorate_telemetry::{info, warn};
use quorate_types::Error;
use tokio::time::sleep;

use super::Capacity;
use crate::lifecycle::Failure;

/// How often to check whether a requested snapshot is complete.
pub const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An upper bound on the size of changes not yet written to the engine's files.
const BUFFERED_BYTES_MAX: u64 = 8 << 20;

impl Capacity {
    /// The size of the newest snapshot, or 0 if there is none.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.newest().ok().flatten().map_or(0, |file| file.size())
    }

    /// The last index that the newest snapshot covers, and the last one that was purged from the log.
    pub(super) fn snapshot_and_purged(&self) -> (Option<u64>, Option<u64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.snapshot.map(|at| at.index()), metrics.purged.map(|at| at.index()))
    }

    /// Removes all log entries that the newest snapshot covers, including those normally retained for lagging
    /// followers.
    pub(super) async fn purge_log(&self) {
        let (snapshot, purged) = self.snapshot_and_purged();
        if let Some(upto) = snapshot.filter(|upto| purged.is_none_or(|purged| purged < *upto)) {
            // This fails only if Raft has stopped.
            let _ = self.raft.trigger().purge_log(upto).await;
        }
    }

    /// Starts a snapshot, unless it might not fit on the disk: a full disk would stop this member. `lacked_space`
    /// records whether the previous attempt lacked space, so that a shortage is logged only once. Fails if Raft has
    /// stopped.
    pub(super) async fn take_snapshot(
        &self,
        last_size: u64,
        log_bytes: u64,
        lacked_space: &mut bool,
    ) -> Result<(), Failure> {
        let fits = self.space.check_snapshot(snapshot_size(last_size, log_bytes, self.state.size()));
        match (mem::replace(lacked_space, fits.is_err()), fits) {
            (_, Ok(())) => {
                info!(log_bytes, last_size, "taking a snapshot");
                return self.raft.trigger().snapshot().await.map_err(|fatal| Failure::of(&fatal));
            }
            (false, Err(shortage)) => {
                let why = shortage.on(self.base.config.id);
                warn!(%why, log_bytes, "no space for a snapshot: the log will grow until space is freed");
            }
            (true, Err(_)) => {}
        }
        Ok(())
    }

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

/// Verifies the newest snapshot once at startup. This detects damage while a replacement can still be taken
/// from the state, rather than when the snapshot is needed.
pub async fn check_newest_snapshot(snapshots: Arc<SnapshotStore>) {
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
pub fn with_margin(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 5)
}
