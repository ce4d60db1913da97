//! Returns the space of deleted and compacted data to the file system.
//!
//! Such data stays in the log, in the newest snapshot, and as holes in the state's files that only the engine can
//! reuse. A member reclaims it when its files are mostly `waste`, earlier if its disk is nearly full, and on request.

use std::{
    cmp::Ordering,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use quorate_common::env::{blocking, is_simulated};
use quorate_config::machine;
use quorate_raft::{runtime::on_disk, space::Purpose};
use quorate_store::state::{Compactor, Step};
use quorate_telemetry::{info, warn};
use quorate_types::{Error, LogId, Revision};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use super::{
    Capacity,
    plan::Reclaimed,
    snapshots::{SNAPSHOT_POLL_INTERVAL, with_margin},
    waste::{Disk, Files},
};

/// The expected size of a rewritten state, as a multiple of the size of its snapshot. Large values take more.
const REWRITTEN_SIZE_FACTOR: u64 = 2;

/// What a copy can write between two checks of the space.
const COPY_MARGIN_BYTES: u64 = 8 << 20;

/// The memory that a copy of the state needs besides its index: the caches and buffers of a second engine.
const COPY_MEMORY_BYTES: u64 = 32 << 20;

/// The capacity of the queue of defragmentation requests. When it is full, callers wait for a free slot.
const REQUESTS_MAX: usize = 16;

/// How long a request waits for the log to be purged. A leader keeps entries that it is sending to a follower.
const PURGE_WAIT: Duration = Duration::from_secs(1);

/// How many bytes a compaction step reads while a request waits for it.
const COMPACTION_BYTES: usize = 1 << 20;

pub type Request = oneshot::Sender<Result<(), Error>>;

/// Passes requests for defragmentation to the [`Reclaimer`].
pub struct Defragmenter(mpsc::Sender<Request>);

pub struct Requests(mpsc::Receiver<Request>);

impl Defragmenter {
    pub fn new() -> (Defragmenter, Requests) {
        let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
        (Defragmenter(sender), Requests(receiver))
    }
}

impl Requests {
    /// Waits for a request, and returns all that have arrived.
    pub async fn next(&mut self) -> Vec<Request> {
        let mut callers = Vec::new();
        // The channel stays open, because the task that waits here has the `Capacity` with the sender.
        self.0.recv_many(&mut callers, REQUESTS_MAX).await;
        callers
    }
}

/// Rewrites files, one at a time.
pub struct Reclaimer {
    capacity: Arc<Capacity>,
    compactor: Compactor,
    pub last: Reclaimed,
    last_rewrite: Option<Rewritten>,
}

impl Reclaimer {
    pub fn new(capacity: Arc<Capacity>, compactor: Compactor, last: Reclaimed) -> Reclaimer {
        Reclaimer { capacity, compactor, last, last_rewrite: None }
    }

    /// Defragments for these callers. If there are none, rewrites only the files that are mostly waste.
    pub async fn run(mut self, callers: Vec<Request>) -> Reclaimer {
        let (began, upto) = (Instant::now(), self.capacity.removed_upto.load(Relaxed));
        if callers.is_empty() {
            match self.capacity.reclaim_if_sparse(&mut self.last_rewrite).await {
                Ok(()) => self.last.upto = Some(upto),
                Err(why) => warn!(%why, "cannot rewrite files to free disk space"),
            }
            self.last.took = began.elapsed();
        } else {
            let done = self.capacity.defragment(&self.compactor).await;
            for caller in callers {
                let _ = caller.send(done.clone());
            }
        }
        self.last.ended = self.capacity.base.env.now();
        self
    }
}

async fn has_finished(compactor: &Compactor, revision: Revision) -> bool {
    let compactor = compactor.clone();
    blocking(move || compactor.has_finished(revision)).await.unwrap_or(false)
}

/// The sizes after an automatic rewrite, whether or not it succeeded.
#[derive(Clone, Copy)]
struct Rewritten {
    data: u64,
    files: u64,
    /// The free space that the rewrite could use, if it failed.
    failed_with_free: Option<u64>,
}

impl Rewritten {
    /// Whether another rewrite may do better: the files hold much more waste, or a failed one has much more space.
    fn is_outdated(self, data: u64, files: u64, free: u64) -> bool {
        let expected_files = data as f64 * self.files as f64 / self.data.max(1) as f64;
        files as f64 > expected_files * 1.25
            || self.failed_with_free.is_some_and(|then| free > with_margin(then))
    }
}

struct Measured {
    /// The last entry that was applied when the measurement began.
    applied: Option<LogId>,
    /// The size that a snapshot of the state would have.
    size: u64,
}

impl Capacity {
    /// Has the task defragment this member's files, and waits until it is done.
    pub async fn request_defragmentation(&self) -> Result<(), Error> {
        let (request, done) = oneshot::channel();
        self.defragmenter.0.send(request).await.map_err(|_| Error::ShuttingDown)?;
        done.await.map_err(|_| Error::ShuttingDown)?
    }

    async fn defragment(&self, compactor: &Compactor) -> Result<(), Error> {
        info!("defragmenting on request");
        self.finish_compaction(compactor).await?;
        let Measured { applied, size } = self.measure_data().await?;
        // The snapshot comes first, because the space that it frees may be needed for the copy of the state.
        self.replace_log(applied, size).await?;
        match self.has_memory_for_copy() {
            true => self.rewrite_state(size).await,
            false => Err(failed("a second copy of its index does not fit into its memory")),
        }
    }

    /// Whether a rewrite fits into the memory, with a second index and lease table. Logs a warning if it does not.
    fn has_memory_for_copy(&self) -> bool {
        // The leader's deadlines, which are most of a lease's memory, are not copied.
        let table_bytes = self.state.table_use().total() / 2 + self.state.session_bytes();
        let needed = (self.state.index_bytes() + table_bytes) * 3 / 2 + COPY_MEMORY_BYTES;
        let free = if is_simulated() { u64::MAX } else { machine::free_memory() };
        if free < needed {
            warn!(
                free,
                needed,
                "too little memory to rewrite the state: its files keep their size (docs/sizing.md#memory)"
            );
        }
        free >= needed
    }

    /// Removes the compacted records without the usual pauses, as far as space and running scans allow.
    async fn finish_compaction(&self, compactor: &Compactor) -> Result<(), Error> {
        let revision = self.state.view().compact_revision;
        while !has_finished(compactor, revision).await && self.space.check(Purpose::Reclaim).is_ok() {
            let compactor = compactor.clone();
            match blocking(move || compactor.step(COMPACTION_BYTES)).await.map_err(failed)?.map_err(failed)? {
                Step::More | Step::Lagging => {}
                Step::Paused => sleep(SNAPSHOT_POLL_INTERVAL).await,
                Step::Idle | Step::Held => break,
            }
        }
        Ok(())
    }

    fn files(&self) -> Files {
        let disk = if self.space.is_tight() {
            Disk::Tight
        } else if self.space.has_room.load(Relaxed) {
            Disk::Roomy
        } else {
            Disk::Filling
        };
        Files {
            disk,
            snapshot: self.snapshot_bytes(),
            log: self.log.size(),
            state: self.state.size(),
            usual_log: self.base.config.snapshot_log_bytes,
        }
    }

    async fn reclaim_if_sparse(&self, last: &mut Option<Rewritten>) -> Result<(), Error> {
        let files = self.files();
        let (log_upto, state_upto) = (files.replace_log_upto(), files.rewrite_state_upto());
        if log_upto.is_none() && state_upto.is_none() {
            return Ok(());
        }
        let Measured { applied, size } = self.measure_data().await?;
        let is_worthwhile = |data_max: Option<u64>| data_max.is_some_and(|max| size <= max);
        let fits = |bytes| self.space.check_snapshot(bytes).is_ok();
        let is_replaced = self.snapshot_and_purged().1 >= applied.map(|at| at.index)
            && self.snapshot_bytes() <= with_margin(size);
        if is_worthwhile(log_upto) && !is_replaced && fits(with_margin(size)) {
            self.replace_log(applied, size).await?;
        }
        // As in `space_guard`, the reserve is available only on a tight disk.
        self.space.measure().map_err(failed)?;
        let reserve = if self.space.is_tight() { 0 } else { self.base.config.free_bytes_min };
        let free = self.space.free_bytes().saturating_sub(reserve);
        let may_help = last.is_none_or(|last| last.is_outdated(size, files.state, free));
        if is_worthwhile(state_upto) && may_help && fits(size * REWRITTEN_SIZE_FACTOR) {
            if !self.has_memory_for_copy() {
                return Ok(());
            }
            let log_before = self.log.size();
            let rewritten = self.rewrite_state(size).await;
            // Remember the result only if it predicts the next rewrite. A failure other than a lack of space, such as
            // a purge of the log during the copy, may not recur. A copy that competed with many writes is not
            // representative either.
            let was_calm = self.log.size() < log_before + COPY_MARGIN_BYTES.max(size / 4);
            if was_calm && matches!(rewritten, Ok(()) | Err(Error::NoSpace { .. })) {
                let failed_with_free = rewritten.is_err().then_some(free);
                *last = Some(Rewritten { data: size, files: self.state.size(), failed_with_free });
            }
            rewritten?;
        }
        Ok(())
    }

    async fn measure_data(&self) -> Result<Measured, Error> {
        let (applied, state) = (self.state.view().applied, self.state.clone());
        let size = on_disk(move || state.snapshot_size().map_err(io::Error::other)).await.map_err(failed)?;
        Ok(Measured { applied, size })
    }

    fn require_space(&self, bytes: u64) -> Result<(), Error> {
        self.space.measure().map_err(failed)?;
        self.space.check_snapshot(bytes).map_err(|shortage| shortage.on(self.base.config.id))
    }

    /// Replaces the log and the old snapshot with a new snapshot.
    async fn replace_log(&self, applied: Option<LogId>, size: u64) -> Result<(), Error> {
        let Some(applied) = applied else { return Ok(()) };
        info!(log_bytes = self.log.size(), size, "taking a snapshot to free disk space");
        let is_outdated = || match self.snapshot_and_purged().0.cmp(&Some(applied.index)) {
            Ordering::Less => true,
            // A snapshot that was taken during a compaction has the records that were not yet removed.
            Ordering::Equal => self.snapshot_bytes() > with_margin(size),
            Ordering::Greater => false,
        };
        while is_outdated() {
            // Raft ignores the trigger while it takes a snapshot, and that one may be too old.
            if !self.snapshots.is_writing() {
                self.require_space(with_margin(size))?;
                self.raft.trigger().snapshot().await.map_err(failed)?;
            }
            sleep(SNAPSHOT_POLL_INTERVAL).await;
            self.snapshots.pacing().speed_up();
        }
        self.purge_log().await;
        let until = Instant::now() + PURGE_WAIT;
        while self.snapshot_and_purged().1 < Some(applied.index) && Instant::now() < until {
            sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
        self.log.barrier().await.map_err(failed)
    }

    /// Returns a check that aborts a copy of the state before the copy uses so much disk space that this member
    /// refuses writes. If the disk is already that full, the copy is the only way to free space, so it may use the
    /// reserve, as a snapshot does.
    fn space_guard(&self) -> impl Fn() -> io::Result<()> + use<> {
        let (space, id) = (self.space.clone(), self.base.config.id);
        let purpose = if space.is_tight() { Purpose::Follow } else { Purpose::Add };
        move || {
            space.measure()?;
            space
                .check_beside(purpose, COPY_MARGIN_BYTES)
                .map_err(|shortage| io::Error::other(shortage.on(id)))
        }
    }

    async fn rewrite_state(&self, size: u64) -> Result<(), Error> {
        self.require_space(size * REWRITTEN_SIZE_FACTOR)?;
        info!(files = self.state.size(), size, "rewriting the state to free disk space");
        // The first and the last step run on the task that applies entries, and so never during the installation
        // of a snapshot.
        let copy = self.raft.with_state_machine(|applier| Box::pin(applier.begin_rewrite())).await;
        let (copy, state) = (copy.map_err(failed)?.map_err(failed)?, self.state.clone());
        let check_space = self.space_guard();
        let rewrite = on_disk(move || copy(&check_space)?.catch_up(&state, &check_space)).await;
        let rewrite = rewrite.map_err(|error| {
            // The copy is gone, so writes must not be refused because of it.
            let _ = self.space.measure();
            error.downcast().unwrap_or_else(failed)
        })?;
        let former = self.raft.with_state_machine(|applier| Box::pin(applier.finish_rewrite(rewrite))).await;
        let former = former.map_err(failed)?.map_err(failed)?;
        blocking(move || drop(former)).await.map_err(failed)
    }
}

fn failed(error: impl ToString) -> Error {
    Error::NotReady(format!("it cannot rewrite its files: {}", error.to_string()))
}

#[test]
fn a_rewrite_is_repeated_only_if_it_can_do_better() {
    let useless = Rewritten { data: 20, files: 48, failed_with_free: None };
    assert!(!useless.is_outdated(20, 48, 500) && !useless.is_outdated(40, 100, 100));
    assert!(useless.is_outdated(10, 48, 100) && useless.is_outdated(20, 70, 100));
    let aborted = Rewritten { failed_with_free: Some(100), ..useless };
    assert!(!aborted.is_outdated(20, 48, 105) && aborted.is_outdated(20, 48, 200));
}
