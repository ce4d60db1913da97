//! Compacts history early, before a full index or disk makes the leader refuse writes.
//!
//! Each step discards the older half of the history. A compaction reads the whole state, so the next step waits until
//! a part of the remaining room is used up too. At the limit, all history goes.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_client::log_limit::LogLimit;
use quorate_telemetry::{debug, warn};
use quorate_types::{Error, Limit};

use super::auto_compaction::Records;
use crate::maintenance::Room;
use crate::write::Writes;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Freed disk space shows only after a snapshot, so this many checks lie between two steps for the disk.
const CHECKS_PER_DISK_STEP: u32 = 10;

/// The size of a member's files, as a multiple of its snapshot and log. Measuring the state's files would be slow.
const FILES_FACTOR: u64 = 3;

/// How far compaction has come on this member.
#[derive(Default)]
pub struct Pressure {
    /// The compact revision whose records have been removed.
    pub(super) removed_upto: AtomicU64,
    /// Whether the index is too large even without the history that may go.
    is_index_full: AtomicBool,
}

/// The room in the index or on the disk.
#[derive(Default)]
struct Margin {
    /// The next step is due when the room has shrunk by one of this many parts.
    parts: u64,
    /// The most that has been left since the last step.
    peak: u64,
    has_stepped: bool,
}

impl Margin {
    /// Whether it is time for a step, given that `left` bytes are left, and `ample` would be no reason for concern.
    fn needs_step(&mut self, left: u64, ample: u64) -> bool {
        self.peak = self.peak.max(left);
        let is_due = left < ample && (!self.has_stepped || left <= self.peak - self.peak / self.parts);
        if is_due {
            *self = Margin { peak: left, has_stepped: true, ..*self };
        }
        is_due
    }
}

/// Keeps at least `kept` of the history. Runs until the member stops.
pub async fn make_room(room: Arc<Room>, writes: Arc<Writes>, kept: Duration) -> Infallible {
    // The disk needs earlier steps, because freeing its space takes time, and more space.
    let [mut index, mut disk] = [2, 8].map(|parts| Margin { parts, ..Margin::default() });
    let mut records = Records::new(kept);
    let (log, mut checks) = (<LogLimit>::default(), 0);
    loop {
        room.base.tick(CHECK_INTERVAL).await;
        checks = CHECKS_PER_DISK_STEP.min(checks + 1);
        let view = room.state.view();
        let oldest_kept = records.sample(room.base.env.now(), view.revision).unwrap_or(0);
        if !room.leadership.leads() || room.history.removed_upto.load(Relaxed) < view.compact_revision {
            continue;
        }
        let (used, limit) = (room.state.index_bytes(), room.base.config.index_bytes_max);
        let is_irreducible = used > limit && oldest_kept <= view.compact_revision;
        room.history.is_index_full.store(is_irreducible, Relaxed);
        let (cause, left) = if index.needs_step(limit.saturating_sub(used), limit / 4) {
            ("the index (index_bytes_max)", limit.saturating_sub(used))
        } else if checks >= CHECKS_PER_DISK_STEP {
            checks = 0;
            let (left, ample) = room.disk_room();
            if !disk.needs_step(left, ample) {
                continue;
            }
            ("the disk", left)
        } else {
            continue;
        };
        let wanted = if left == 0 { view.revision } else { view.revision.midpoint(view.compact_revision) };
        let revision = wanted.min(oldest_kept);
        if revision <= view.compact_revision {
            continue;
        }
        if let Err(error) = writes.propose_compaction(revision).await {
            debug!(%error, revision, "the history was not compacted");
            continue;
        }
        room.base.measures.early_compactions.fetch_add(1, Relaxed);
        if log.allows() {
            warn!(
                revision,
                "compacted history that is younger than history_kept, because {cause} is nearly full"
            );
        }
    }
}

impl Room {
    /// Returns the free space beyond the reserve, and how much of it would be ample. Freeing space takes new
    /// copies of the files.
    fn disk_room(&self) -> (u64, u64) {
        let ample =
            self.base.config.free_bytes_min.max((self.snapshot_bytes() + self.log.size()) * FILES_FACTOR);
        match self.space.is_tight() || self.low_space().is_some() {
            true => (0, ample),
            false => (self.space.free_bytes().saturating_sub(self.base.config.free_bytes_min), ample),
        }
    }

    /// Whether compacted records should be removed at full speed.
    pub(super) fn is_short_of_room(&self) -> bool {
        self.state.index_bytes() > self.base.config.index_bytes_max / 2 || self.is_short_of_disk()
    }

    pub(super) fn is_short_of_disk(&self) -> bool {
        let (left, ample) = self.disk_room();
        left < ample
    }

    /// Whether the log takes so much of the remaining room that it should be replaced by a snapshot early.
    pub(super) fn is_log_in_the_way(&self) -> bool {
        self.space.is_tight()
            || self.log.size() * FILES_FACTOR
                > self.space.free_bytes().saturating_sub(self.base.config.free_bytes_min)
    }

    /// Fails if the index is full. While history is making room, it may exceed its limit by a quarter.
    pub(crate) fn check_index(&self) -> Result<(), Error> {
        let (limit, actual) = (self.base.config.index_bytes_max, self.state.index_bytes());
        let is_final = || {
            self.base.config.history_kept_under_pressure().is_none()
                || self.history.is_index_full.load(Relaxed)
        };
        match actual.saturating_sub(limit) {
            0 => Ok(()),
            _ if is_final() => Err(Error::TooLarge { what: Limit::IndexBytes.into(), limit, actual }),
            excess if excess <= limit / 4 => Ok(()),
            _ => {
                Err(Error::Overloaded { what: Limit::IndexBytes.into(), limit, retry_after: CHECK_INTERVAL })
            }
        }
    }
}
