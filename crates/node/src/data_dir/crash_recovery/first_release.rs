//! Takes over a data directory from the first release, 2bb5c89.
//!
//! Its files are read where they are, and none is rewritten. At most one record is added to the log, so a
//! crash or a full disk leaves the directory either as it was or migrated.

use std::{io, sync::mpsc};

use quorate_raft::snapshots::{SnapshotFile, SnapshotStore};
use quorate_store::log::RaftLog;
use quorate_telemetry::info;
use quorate_types::LogId;

/// Completes the installation of a snapshot during which the first release was killed.
///
/// That release published a snapshot from the leader first, and purged the log up to it afterwards. In its
/// data, a snapshot that is ahead of the log therefore does not mean that the log has lost entries.
pub(super) fn complete_installation(log: &dyn RaftLog, snapshots: &SnapshotStore) -> io::Result<()> {
    if !log.is_of_first_release() {
        return Ok(());
    }
    let Some((file, _)) = snapshot_ahead_of(log, snapshots)? else { return Ok(()) };
    // After the purge, the snapshot is the only copy of the entries.
    snapshots.set_aside_if_damaged(&file, SnapshotFile::verify)?;
    let Some((_, last)) = snapshot_ahead_of(log, snapshots)? else { return Ok(()) };
    log.purge(last)?;
    let (synced, wait) = mpsc::sync_channel(1);
    log.sync(Box::new(move |result| drop(synced.send(result))))?;
    wait.recv().map_err(io::Error::other)??;
    info!(%last, "completed the installation of a snapshot that the first release had begun");
    Ok(())
}

/// Returns the newest snapshot and its last entry, if it ends after the log and a leader can have sent it.
/// A leader's term is stored as the vote before its snapshot is accepted.
fn snapshot_ahead_of(
    log: &dyn RaftLog,
    snapshots: &SnapshotStore,
) -> io::Result<Option<(SnapshotFile, LogId)>> {
    let state = log.state();
    let is_ahead = |at: &LogId| state.last.is_none_or(|last| last.index < at.index);
    let is_voted = |at: &LogId| state.vote.is_some_and(|vote| vote.term >= at.term);
    let newest = snapshots.newest()?;
    let last = newest.as_ref().and_then(SnapshotFile::position).filter(is_ahead).filter(is_voted);
    Ok(newest.zip(last))
}
