//! Periodic background tasks: staleness bounds, flushes and compaction. The tasks that manage disk
//! space are in `disk`.

use std::{
    convert::Infallible,
    io,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures::FutureExt;
use quorate_client::env::blocking;
use quorate_store::state::{Compactor, Step};
use tokio::time::{Instant, sleep};

use super::{Inner, backup, disk, times};
use crate::raft::space::Purpose;

/// How often to sync the commit index, and to check whether there is enough space to compact.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum time between flushes of the state. A flush also happens after [`FLUSH_ENTRIES`] entries.
/// Flushing is not needed for durability, but unflushed data occupies memory and is slow to write in one go:
/// a backlog of 100,000 puts was measured at 300 MB and took 7 s to flush.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// The number of applied entries after which the state is flushed.
const FLUSH_ENTRIES: u64 = 10_000;
/// How often to check whether a flush is due.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How often to check for compaction work. This is also the longest pause between compaction steps.
const COMPACTION_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest pause between compaction steps, used while compaction is falling behind.
const COMPACTION_PAUSE_MIN: Duration = Duration::from_millis(2);
/// The pause after a step, as a multiple of the step's duration. It leaves CPU time for reads and writes.
const COMPACTION_PAUSE_FACTOR: u32 = 4;
/// Bytes of block data to read per step. This takes about a millisecond.
const COMPACTION_BYTES: usize = 32 << 10;
/// How many bytes to read per step while compaction is falling behind. The larger step lets compaction
/// reclaim space as fast as clients consume it.
const COMPACTION_BYTES_LAGGING: usize = 256 << 10;
/// How long a scan may delay a compaction. A stalled client must not be able to fill the disk.
const HOLD_MAX: Duration = Duration::from_secs(60);

impl Inner {
    /// Starts the background tasks. `applied_bytes` counts the bytes applied since the last snapshot.
    pub fn spawn_housekeeping(self: &Arc<Self>, compactor: Compactor, applied_bytes: Arc<AtomicU64>) {
        let lifecycle = &self.lifecycle;
        lifecycle.spawn("staleness bounds", renew_staleness_bound(self.clone()));
        lifecycle.spawn("snapshots", disk::take_snapshots(self.clone(), applied_bytes.clone()));
        lifecycle.spawn("log sync", sync_log(self.clone()));
        lifecycle.spawn("disk check", disk::watch(self.clone()));
        lifecycle.spawn("file rewrite", disk::rewrite_files(self.clone(), applied_bytes));
        lifecycle.spawn("state flush", flush_state(self.clone()));
        lifecycle.spawn("compaction", compact(self.clone(), compactor));
        if let Some(directory) = self.config.backup_location() {
            lifecycle.spawn_last(
                "scheduled backups",
                backup::run_schedule(self.clone(), directory).map(|()| None),
            );
        }
        lifecycle.spawn("recorded times", times::record_periodically(self.clone()));
    }
}

/// Obtains a new staleness bound at each interval.
async fn renew_staleness_bound(node: Arc<Inner>) -> Infallible {
    loop {
        // After a failure, the old bound simply gets older.
        let _ = node.read_index.by_quorum.join("").await;
        sleep(node.config.staleness_interval).await;
    }
}

/// Syncs the log every second to make the commit index durable. Otherwise the index would reach the disk only
/// with the next append.
///
/// A restarted member must not serve an older state than before (hazard H9 in ADR 0002). The stored index
/// lets it replay its log without contacting a quorum, unless writes were still in flight when it stopped.
///
/// An idle member has nothing to write, so the sync only detects whether the log has already failed.
async fn sync_log(node: Arc<Inner>) -> io::Error {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = node.log.barrier().await {
            return error;
        }
    }
}

/// Flushes the engine's buffers to the operating system, outside the apply path. This bounds the
/// memory that they use, and the part of the log that is replayed after a crash.
async fn flush_state(node: Arc<Inner>) -> String {
    let applied = || node.state.view().applied.map_or(0, |at| at.index);
    let (mut flushed_to, mut flushed_at) = (applied(), node.env.now());
    loop {
        sleep(FLUSH_CHECK_INTERVAL).await;
        let unflushed = applied().saturating_sub(flushed_to);
        let is_due = unflushed >= FLUSH_ENTRIES || node.env.now().since(flushed_at) >= FLUSH_INTERVAL;
        if unflushed == 0 || !is_due {
            continue;
        }
        (flushed_to, flushed_at) = (applied(), node.env.now());
        let state = node.state.clone();
        match blocking(move || state.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return error.to_string(),
            Err(panic) => return panic.to_string(),
        }
    }
}

/// Incrementally removes data made obsolete by compaction. Pauses while the disk is
/// full, because the engine rewrites the remaining data before it frees any space.
async fn compact(node: Arc<Inner>, compactor: Compactor) -> String {
    let (mut bytes, mut held_since) = (COMPACTION_BYTES, None);
    loop {
        if node.space.check(Purpose::Reclaim).is_err() {
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        let (stepping, started) = (compactor.clone(), Instant::now());
        let step = match blocking(move || stepping.step(bytes)).await {
            Ok(Ok(step)) => step,
            Ok(Err(error)) => return error.to_string(),
            Err(panic) => return panic.to_string(),
        };
        match step {
            Step::Held if held_since.get_or_insert(started).elapsed() >= HOLD_MAX => {
                compactor.break_holds();
                held_since = None;
            }
            Step::Idle => held_since = None,
            _ => {}
        }
        let proportional = started.elapsed() * COMPACTION_PAUSE_FACTOR;
        let pause;
        (bytes, pause) = match step {
            Step::More => (COMPACTION_BYTES, proportional.clamp(COMPACTION_PAUSE_MIN, COMPACTION_INTERVAL)),
            Step::Lagging => (COMPACTION_BYTES_LAGGING, COMPACTION_PAUSE_MIN),
            Step::Idle | Step::Paused | Step::Held => (COMPACTION_BYTES, COMPACTION_INTERVAL),
        };
        sleep(pause).await;
    }
}
