//! The task that measures all sizes, and carries out the plan.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::future::{Fuse, FusedFuture, FutureExt};
use quorate_common::log_limit::LogLimit;
use quorate_store::state::Compactor;
use quorate_telemetry::{debug, error, info, warn};
use quorate_types::{Error, Revision};

use super::{
    Capacity,
    plan::{Cause, DISK_INTERVAL, Planner, QUICK_INTERVAL, Reclaimed, Sizes, Step},
    reclaim::{Reclaimer, Requests},
    snapshots::check_newest_snapshot,
};
use crate::lifecycle::Failure;

/// An upper bound on the size of a value, as long as the state reports no slow reads.
const SMALL_VALUE_BYTES: u64 = 32 << 10;

/// Runs until the member stops. A compaction and a rewrite take long, so the measurements go on beside them.
pub async fn make_room(capacity: Arc<Capacity>, compactor: Compactor, mut requests: Requests) -> Failure {
    check_newest_snapshot(capacity.snapshots.clone()).await;

    let mut planner = capacity.planner();
    let last = Reclaimed { ended: capacity.base.env.now(), took: Duration::ZERO, upto: None };
    let mut idle = Some(Reclaimer::new(capacity.clone(), compactor, last));

    // What has been logged already, so that a problem is not reported in every round.
    let mut was_low = false;
    let mut lacked_space = false;
    let compaction_log = LogLimit::default();

    // The work that runs beside the loop. The reclaimer is either in `idle` or in `reclaiming`.
    let mut reclaiming = Box::pin(Fuse::terminated());
    let mut compacting = Box::pin(Fuse::terminated());

    loop {
        // Wait until some work ends, a caller asks to reclaim space, or the next measurement is due.
        let is_urgent = capacity.is_index_half_full() && capacity.leadership.leads();
        let interval = if is_urgent { QUICK_INTERVAL } else { DISK_INTERVAL };
        tokio::select! {
            biased;
            reclaimer = &mut reclaiming => idle = Some(reclaimer),
            () = &mut compacting => {}
            callers = requests.next(), if idle.is_some() => {
                if let Some(reclaimer) = idle.take() {
                    reclaiming.set(reclaimer.run(callers).fuse());
                }
            }
            () = capacity.base.tick(interval) => {}
        }

        // Measure the disk first, because the sizes include its free space.
        capacity.measure_disk(&mut was_low);
        let reclaimed = idle.as_ref().map(|reclaimer| reclaimer.last);
        let is_compacting = !compacting.is_terminated();
        let sizes = capacity.sizes(reclaimed, is_compacting);

        for step in planner.plan(&sizes) {
            match step {
                Step::HurrySnapshot => capacity.snapshots.pacing().speed_up(),
                Step::Purge => capacity.purge_log().await,
                Step::Snapshot => {
                    let taken =
                        capacity.take_snapshot(sizes.snapshot, sizes.applied, &mut lacked_space).await;
                    if let Err(fatal) = taken {
                        return fatal;
                    }
                }
                Step::Reclaim => {
                    if let Some(reclaimer) = idle.take() {
                        reclaiming.set(reclaimer.run(Vec::new()).fuse());
                    }
                }
                Step::Compact(revision, cause) => {
                    compacting.set(compact(&capacity, revision, cause, &compaction_log).fuse())
                }
            }
        }
    }
}

async fn compact(capacity: &Capacity, revision: Revision, cause: Cause, log: &LogLimit) {
    if let Err(error) = capacity.writes.propose_compaction(revision).await {
        debug!(%error, revision, "the history was not compacted");
        // The next plan follows at once, and would only fail again.
        return tokio::time::sleep(DISK_INTERVAL).await;
    }

    let what = match cause {
        Cause::Age => {
            return info!(revision, kept = ?capacity.base.config.history_kept, "compacted the history");
        }
        Cause::Index => "the index (index_bytes_max)",
        Cause::Disk => "the disk",
    };

    capacity.base.measures.early_compactions.fetch_add(1, Relaxed);
    if log.allows() {
        warn!(revision, "compacted history that is younger than history_kept, because {what} is nearly full");
    }
}

impl Capacity {
    /// Compacts the history if that is due, without waiting for the next plan.
    pub async fn compact_if_due(&self) {
        // The sizes must not be older than the samples that the planner inherits.
        let mut planner = self.planner();
        let sizes = self.sizes(None, false);

        if let Some(Step::Compact(revision, cause)) = planner.compaction(&sizes, false) {
            compact(self, revision, cause, &LogLimit::default()).await;
        }
    }

    /// Whether the cluster may soon compact history that is younger than `history_kept`, to make room.
    pub fn is_history_at_risk(&self) -> bool {
        self.base.config.history_kept_under_pressure().is_some() && self.sizes(None, false).is_room_short()
    }

    fn planner(&self) -> Planner {
        let mut planner = Planner::new(&self.base.config, self.state.view().compact_revision);
        let unix_ms = self.base.env.clock().since_1970().as_millis() as u64;
        planner.inherit_ages(self.base.env.now(), unix_ms, &self.state.times());
        planner
    }

    /// Measures the free space, and logs when it runs low or recovers.
    fn measure_disk(&self, was_low: &mut bool) {
        if let Err(error) = self.space.measure() {
            error!(%error, "cannot read the disk's free space");
        }

        let low = self.space.measured_shortage();
        match (mem::replace(was_low, low.is_some()), low) {
            (false, Some(shortage)) => {
                let why = shortage.on(self.base.config.id);
                warn!(%why, "while it is the leader, this member will refuse writes that add data");
            }
            (true, None) => info!(free = self.space.free_bytes(), "disk space is no longer low"),
            _ => {}
        }
    }

    /// Collects the record for a plan, and publishes whether this member's disk has room.
    fn sizes(&self, reclaimed: Option<Reclaimed>, is_compacting: bool) -> Sizes {
        let config = &self.base.config;
        let view = self.state.view();
        let large_value = config.limits.value_bytes_max as u64;
        let refusal = self.low_space();

        let sizes = Sizes {
            now: self.base.env.now(),
            leads: self.leadership.leads(),
            revision: view.revision,
            compact_revision: view.compact_revision,
            removed_upto: self.removed_upto.load(Relaxed),
            index: self.state.index_use(),
            index_limit: self.peers.summary().index_limit.bytes,
            free: self.space.free_bytes(),
            reserve: config.free_bytes_min,
            is_tight: self.space.is_tight(),
            is_refusing: refusal.is_some(),
            missing: match refusal {
                Some(Error::NoSpace { free, needed, .. }) => needed.saturating_sub(free),
                _ => 0,
            },
            has_roomy_quorum: false,
            quorum_left: self.peers.disk_left_in_quorum(&self.leadership.voters(), self.space.bytes_left()),
            log: self.log.size(),
            snapshot: self.snapshot_bytes(),
            applied: self.applied_bytes.load(Relaxed),
            value_max: if self.state.has_slow_reads() { large_value } else { SMALL_VALUE_BYTES },
            is_snapshot_damaged: self.snapshots.needs_replacement() && view.applied.is_some(),
            is_writing_snapshot: self.snapshots.is_writing(),
            is_compacting,
            reclaimed,
        };

        // Whether a quorum has room depends on this member's own answer, so it is filled in last.
        self.space.has_room.store(sizes.has_disk_room(), Relaxed);
        Sizes {
            has_roomy_quorum: self.peers.has_roomy_quorum(&self.leadership.voters(), sizes.has_disk_room()),
            ..sizes
        }
    }
}
