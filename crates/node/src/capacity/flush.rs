//! Syncs the log and flushes the state periodically, outside the path of requests.

use std::{sync::Arc, time::Duration};

use quorate_common::env::blocking;

use super::Capacity;
use crate::{lifecycle::Failure, ticker::Ticker};

/// How often to sync the commit index.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum time between flushes of the state. A flush also happens after [`FLUSH_ENTRIES`] entries.
/// Flushing is not needed for durability, but unflushed data occupies memory and is slow to write in one go:
/// a backlog of 100,000 puts takes 300 MB, and 7 s to flush.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// The number of applied entries after which the state is flushed.
const FLUSH_ENTRIES: u64 = 10_000;
/// How often to check whether a flush is due.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Syncs the log every second to make the commit index durable. Otherwise the index would reach the disk only
/// with the next append.
///
/// A restarted member must not serve an older state than before (hazard H9 in ADR 0002). The stored index
/// lets it replay its log without contacting a quorum, unless writes were still in flight when it stopped.
///
/// An idle member has nothing to write, so the sync only detects whether the log has already failed.
pub async fn sync_log(capacity: Arc<Capacity>) -> Failure {
    loop {
        capacity.base.tick(SYNC_INTERVAL).await;
        if let Err(error) = capacity.log.barrier().await {
            return Failure::of(&error);
        }
    }
}

/// Flushes the engine's buffers to the operating system, outside the apply path. This bounds the
/// memory that they use, and the part of the log that is replayed after a crash.
pub async fn flush_state(capacity: Arc<Capacity>, mut ticker: Ticker) -> Failure {
    let applied = || capacity.state.view().applied.map_or(0, |at| at.index);
    let (mut flushed_to, mut flushed_at) = (applied(), capacity.base.env.now());
    loop {
        ticker.next(FLUSH_CHECK_INTERVAL).await;
        let unflushed = applied().saturating_sub(flushed_to);
        let is_due =
            unflushed >= FLUSH_ENTRIES || capacity.base.env.now().since(flushed_at) >= FLUSH_INTERVAL;
        if unflushed == 0 || !is_due {
            continue;
        }
        (flushed_to, flushed_at) = (applied(), capacity.base.env.now());
        let state = capacity.state.clone();
        match blocking(move || state.flush()).await {
            Ok(Ok(())) => {
                capacity.base.measures.state_flushes.record_time(capacity.base.env.now().since(flushed_at))
            }
            Ok(Err(error)) => return Failure::of(&error),
            Err(panic) => return Failure::other(panic),
        }
    }
}
