//! Decides how to free disk space and index memory, from one set of measurements. Steps that lose no data come first.
//! History is compacted early only as a last resort, and only if that would relieve the shortage.

#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_common::env::Moment;
use quorate_config::Config;
use quorate_store::state::{IndexUse, RevisionTimes};
use quorate_types::Revision;

use super::ages::Records;
use crate::base::is_clock_set;

/// The time between two plans while the index is more than half full.
pub const QUICK_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two steps for the disk. Freed space shows only after a snapshot.
pub const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// The size of a member's files, as a multiple of the data in them. Measuring the state's files would be slow.
const FILES_FACTOR: u64 = 3;

/// When disk space is low, a snapshot is due after this many log bytes (the maximum segment size).
const LOW_LOG_BYTES: u64 = 16 << 20;

/// While the data only grows, the log may reach this multiple of the last snapshot, up to a size that is read quickly
/// at a restart. The disk must have room for several such logs.
const GROWTH_FACTOR: u64 = 3;
const GROWTH_BYTES_MAX: u64 = 1 << 30;
const ROOMY_FACTOR: u64 = 4;

/// The least pause between two searches for waste in the files, and the pause as a multiple of the last one's duration.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);
const RECLAIM_PAUSE_FACTOR: u32 = 10;

/// History is not worth discarding if it takes less of the disk than this, or less than this fraction of the index.
const HISTORY_FILE_BYTES_MIN: u64 = 8 << 20;
const HISTORY_INDEX_FRACTION_MIN: u64 = 16;

/// With default settings, a history below both sizes is kept at any age. A watch of an etcd client resumes at its last
/// event, however old that is, and ends if that revision is compacted.
const SMALL_HISTORY_BYTES: u64 = 128 << 20;
const SMALL_HISTORY_INDEX_BYTES: u64 = 4 << 20;

/// The least memory that an earlier value takes in the index.
const INDEX_BYTES_PER_VALUE: u64 = 5;

/// All that a plan depends on. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub now: Moment,
    pub leads: bool,
    pub revision: Revision,
    pub compact_revision: Revision,
    /// The compact revision whose records have been removed.
    pub removed_upto: Revision,
    pub index: IndexUse,
    /// The smallest limit among the voters.
    pub index_limit: u64,
    pub free: u64,
    pub reserve: u64,
    /// Whether this member would refuse a request of the largest size.
    pub is_tight: bool,
    /// Whether this leader refuses writes for lack of space, here or on its followers.
    pub is_refusing: bool,
    /// How many bytes of free space are missing on the member that causes writes to be refused, which can be a
    /// follower.
    pub missing: u64,
    /// Whether the voters with ample disk space form a quorum. If this leader is not among them, it will hand over.
    pub has_roomy_quorum: bool,
    /// The bytes that a quorum of the voters can still write, if this member reaches one.
    pub quorum_left: Option<u64>,
    pub log: u64,
    pub snapshot: u64,
    /// The entries that were applied since the snapshot.
    pub applied: u64,
    /// An upper bound on the size of a stored value.
    pub value_max: u64,
    pub is_snapshot_damaged: bool,
    pub is_writing_snapshot: bool,
    pub is_compacting: bool,
    /// The last search for waste in the files, or `None` while one is running.
    pub reclaimed: Option<Reclaimed>,
}

#[derive(Clone, Copy, Debug)]
pub struct Reclaimed {
    pub ended: Moment,
    pub took: Duration,
    /// The compact revision whose records had been removed when the last successful search for waste began.
    pub upto: Option<Revision>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Lifts the throttle of the snapshot that is being written.
    HurrySnapshot,
    /// Removes all entries that the snapshot covers, even those that are kept for lagging followers.
    Purge,
    Snapshot,
    /// Searches the files for waste, and rewrites them if they have much.
    Reclaim,
    Compact(Revision, Cause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The history is older than `history_kept`.
    Age,
    Index,
    Disk,
}

impl Sizes {
    /// The free space beyond the reserve, or 0 while writes are refused.
    fn disk_left(&self) -> u64 {
        if self.is_tight || self.is_refusing { 0 } else { self.free.saturating_sub(self.reserve) }
    }

    /// The bytes that clients can still write. A leader with a large disk must not wait until its followers are full,
    /// because they need room to free any.
    fn cluster_left(&self) -> u64 {
        self.disk_left().min(self.quorum_left.unwrap_or(u64::MAX))
    }

    /// Returns the amount of free space above which no step is needed. It grows with the files, because freeing space
    /// requires writing new copies of them.
    fn disk_ample(&self) -> u64 {
        self.reserve.max((self.snapshot + self.log) * FILES_FACTOR)
    }

    pub fn has_disk_room(&self) -> bool {
        self.disk_left() >= self.disk_ample()
    }

    fn is_log_in_the_way(&self) -> bool {
        self.is_tight || self.log * FILES_FACTOR > self.free.saturating_sub(self.reserve)
    }

    /// An upper bound on the size of the earlier values.
    fn history_bytes(&self) -> u64 {
        let earlier_values = self.index.history / INDEX_BYTES_PER_VALUE;
        (self.snapshot + self.applied).min(earlier_values.saturating_mul(self.value_max))
    }

    fn is_history_small(&self) -> bool {
        self.history_bytes() < SMALL_HISTORY_BYTES && self.index.history < SMALL_HISTORY_INDEX_BYTES
    }

    /// Whether the history may take enough of the disk to end the shortage. This errs towards yes.
    fn may_history_free_disk(&self) -> bool {
        self.may_free_disk(self.history_bytes())
    }

    /// Whether discarding this much data may end the shortage.
    fn may_free_disk(&self, bytes: u64) -> bool {
        bytes * FILES_FACTOR
            >= self.reserve.saturating_sub(self.free).max(self.missing).max(HISTORY_FILE_BYTES_MIN)
    }

    fn index_left(&self) -> u64 {
        self.index_limit.saturating_sub(self.index.total())
    }

    /// Returns the room in the index above which no step is needed.
    fn index_ample(&self) -> u64 {
        self.index_limit / 4
    }

    /// Whether the index or the disks are so full that the history of a large change may be compacted early. A delete
    /// does not affect the answer, so a member can give it before it has applied the delete.
    pub fn is_room_short(&self) -> bool {
        let are_disks_short = !self.has_roomy_quorum
            && self.cluster_left() < self.disk_ample()
            && self.may_free_disk(self.snapshot + self.applied);
        self.index_left() < self.index_ample() || are_disks_short
    }

    /// Whether puts would have noticeably more room without the history.
    fn would_history_free_index(&self) -> bool {
        self.index.live <= self.index_limit
            && self.index.history >= self.index_limit / HISTORY_INDEX_FRACTION_MIN
    }
}

/// Remembers what a plan needs from earlier ones.
pub struct Planner {
    snapshot_log_bytes: u64,
    /// The revision samples that tell which history is older than `history_kept` (`aged`) and than `history_kept_min`
    /// (`expendable`). Each is `None` if that kind of compaction is disabled.
    aged: Option<Records>,
    expendable: Option<Records>,
    keeps_small_history: bool,
    index: Margin,
    disk: Margin,
    planned_disk_at: Option<Moment>,
    /// The compact revision at the time of the last snapshot.
    snapshot_compacted: Revision,
}

impl Planner {
    pub fn new(config: &Config, compact_revision: Revision) -> Planner {
        Planner {
            snapshot_log_bytes: config.snapshot_log_bytes,
            aged: (!config.history_kept.is_zero()).then(|| Records::new(config.history_kept)),
            expendable: config.history_kept_under_pressure().map(Records::new),
            keeps_small_history: config.has_default_history(),
            index: Margin { parts: 2, peak: None },
            // The disk needs earlier steps, because freeing its space takes time, and more space.
            disk: Margin { parts: 8, peak: None },
            planned_disk_at: None,
            snapshot_compacted: compact_revision,
        }
    }

    /// Learns the ages of the revisions from before this member's start. `unix_ms` is the wall-clock time at `now`.
    pub fn inherit_ages(&mut self, now: Moment, unix_ms: u64, times: &RevisionTimes) {
        // An earlier release may have recorded the time of a clock that was not set.
        let revision_at = |unix_ms| {
            let recorded = times.at(unix_ms)?;
            is_clock_set(Duration::from_millis(recorded.unix_ms)).then_some(recorded.revision)
        };
        for records in self.aged.iter_mut().chain(&mut self.expendable) {
            records.inherit(now, unix_ms, revision_at);
        }
    }

    pub fn plan(&mut self, sizes: &Sizes) -> Vec<Step> {
        let is_disk_due =
            self.planned_disk_at.is_none_or(|at| sizes.now.since(at) > DISK_INTERVAL - QUICK_INTERVAL / 2);
        let mut steps = Vec::new();
        if is_disk_due {
            self.planned_disk_at = Some(sizes.now);
            let is_snapshot_due = sizes.is_snapshot_damaged || sizes.applied >= self.log_bytes_max(sizes);
            let harmless = [
                (
                    Step::HurrySnapshot,
                    sizes.is_log_in_the_way() || is_snapshot_due && sizes.is_writing_snapshot,
                ),
                (Step::Purge, sizes.is_log_in_the_way()),
                (Step::Snapshot, is_snapshot_due && !sizes.is_writing_snapshot),
                (Step::Reclaim, is_reclaim_due(sizes)),
            ];
            steps.extend(harmless.into_iter().filter_map(|(step, is_due)| is_due.then_some(step)));
        }
        if steps.contains(&Step::Snapshot) {
            self.snapshot_compacted = sizes.compact_revision;
        }
        steps.extend(self.compaction(sizes, is_disk_due));
        steps
    }

    /// A snapshot is due when the log has grown by the size of the last one, and by at least `snapshot_log_bytes`. This
    /// keeps the I/O for snapshots proportional to that for the log.
    fn log_bytes_max(&self, sizes: &Sizes) -> u64 {
        let usual = self.snapshot_log_bytes.max(sizes.snapshot);
        // Without a compaction, a new snapshot is as large as the old one and the log together, and frees nothing.
        let frees_space = sizes.compact_revision != self.snapshot_compacted;
        match frees_space {
            _ if sizes.is_tight => usual.min(LOW_LOG_BYTES),
            true if sizes.is_log_in_the_way() => usual.min(LOW_LOG_BYTES.max(sizes.snapshot)),
            false if sizes.free / ROOMY_FACTOR > GROWTH_BYTES_MAX => {
                usual.max((sizes.snapshot * GROWTH_FACTOR).min(GROWTH_BYTES_MAX))
            }
            _ => usual,
        }
    }

    /// Returns the compaction that is due, if any. A shortage of index memory or disk space causes an early
    /// compaction, which discards the older half of the history, or all of it if no room is left. History that is
    /// younger than `history_kept_min` is always kept.
    pub fn compaction(&mut self, sizes: &Sizes, is_disk_due: bool) -> Option<Step> {
        let Sizes { now, revision, compact_revision, index_limit, .. } = *sizes;
        let [aged, expendable] = [&mut self.aged, &mut self.expendable]
            .map(|ages| ages.as_mut()?.sample(now, revision).filter(|old| *old > compact_revision));
        if !sizes.leads || sizes.is_compacting {
            return None;
        }

        // A leader that has no reports from a quorum, as during a restart, knows of no shortage.
        let has_disk_room = sizes.has_roomy_quorum || sizes.quorum_left.is_none();
        let has_room = has_disk_room && sizes.index.total() <= index_limit / 2;
        let may_keep_all = self.keeps_small_history && sizes.is_history_small() && has_room;
        if let Some(revision) = aged
            && !may_keep_all
        {
            return Some(Step::Compact(revision, Cause::Age));
        }

        let expendable = expendable.filter(|_| sizes.removed_upto >= compact_revision)?;
        let index_left = sizes.index_left();
        let may_help_disk = is_disk_due && !sizes.has_roomy_quorum && sizes.may_history_free_disk();
        let (cause, left) =
            if sizes.would_history_free_index() && self.index.needs_step(index_left, sizes.index_ample()) {
                (Cause::Index, index_left)
            } else if may_help_disk && self.disk.needs_step(sizes.cluster_left(), sizes.disk_ample()) {
                (Cause::Disk, sizes.cluster_left())
            } else {
                return None;
            };
        let wanted = if left == 0 { revision } else { revision.midpoint(compact_revision) };
        (wanted > compact_revision).then_some(Step::Compact(wanted.min(expendable), cause))
    }
}

/// Whether to search the files for wasted space. A search reads the whole state, so it runs only after a compaction
/// has removed records or while the disk is nearly full, and with a pause since the last search.
fn is_reclaim_due(sizes: &Sizes) -> bool {
    let Some(last) = sizes.reclaimed else { return false };
    let is_smaller = last.upto < Some(sizes.removed_upto);
    let pause = match is_smaller && !sizes.has_disk_room() {
        true => last.took,
        false => RECLAIM_INTERVAL.max(last.took * RECLAIM_PAUSE_FACTOR),
    };
    (is_smaller || sizes.is_tight) && sizes.now.since(last.ended) >= pause
}

/// Spaces out the early compactions for the index or for the disk, because each reads the whole state.
struct Margin {
    /// The next compaction is due when the remaining room has shrunk by `peak / parts` from its peak.
    parts: u64,
    /// The most room since the last step, or `None` before the first step.
    peak: Option<u64>,
}

impl Margin {
    /// Whether a step is due. `left` is the room that remains, and no step is needed while it is at least `ample`.
    fn needs_step(&mut self, left: u64, ample: u64) -> bool {
        self.peak = self.peak.map(|peak| peak.max(left));
        let is_due = left < ample && self.peak.is_none_or(|peak| left <= peak - peak / self.parts);
        if is_due {
            self.peak = Some(left);
        }
        is_due
    }
}
