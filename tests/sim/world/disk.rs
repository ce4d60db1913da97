//! A member's simulated disk. It outlives the host, and loses unsynced writes in a crash.
//!
//! The Raft log uses `log::Disk` with simulated time: one sync at a time, which takes longer while
//! the disk is stalled. The `engine` module simulates the storage engine. The identity and snapshots are real
//! files, since they are always synced before anything depends on them. A disk can fail, fill up,
//! and flip bits while its member is down.

use std::{
    fs, io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate::node::FreeSpace;
use quorate_config::Config;
use quorate_store::{
    log::{self, OpenError, Owner, Queue, RaftLog, WriteFault},
    storage::Generations,
};
use quorate_types::LogId;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::{
    engine::{EngineFaults, SimGenerations},
    ms,
};

/// Longest sync of a healthy disk, in milliseconds.
const SYNC_MAX: u64 = 4;

/// Interval at which the disk polls for writes to sync.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Which writes a crash loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A random portion of the unsynced writes.
    Some,
    /// All unsynced writes.
    All,
    /// All unsynced log writes, but no engine writes. The kernel may write back files in any order.
    Log,
    /// All unsynced engine writes, but no log writes.
    Engine,
    /// All unsynced writes and, after [`SimDisk::lie`], also those that were reported as synced.
    Synced,
}

/// The log operations lost in a crash.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lost {
    /// Number of lost entries, votes and other operations.
    pub pieces: usize,
    /// Whether an append was torn, so that only some of its entries survived.
    pub torn: bool,
}

/// A disk failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// Log writes fail.
    Log(WriteFault),
    /// Engine writes fail.
    Engine,
}

/// The location of a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flip {
    /// A log record.
    Log,
    /// The state.
    Engine,
    /// The newest snapshot.
    Snapshot,
}

/// One member's disk.
pub struct SimDisk {
    log: log::Disk,
    health: Arc<EngineFaults>,
    generations: Arc<SimGenerations>,
    state: Mutex<State>,
}

struct State {
    driver: Option<Arc<Queue>>,
    stall: Duration,
    lag: Duration,
    hangs: bool,
    /// Replaces the random duration of a sync.
    sync_time: Option<Duration>,
    rng: SmallRng,
    broken: Option<Broken>,
    full: bool,
    log_flipped: bool,
    flipped: bool,
    /// A copy of the log, taken when the disk started lying about syncs.
    honest: Option<log::Image>,
    /// Whether the log has lost synced entries.
    lost_entries: bool,
}

impl SimDisk {
    pub fn new(seed: u64) -> SimDisk {
        let health = Arc::<EngineFaults>::default();
        let state = State {
            driver: None,
            stall: Duration::ZERO,
            lag: Duration::ZERO,
            hangs: false,
            sync_time: None,
            rng: SmallRng::seed_from_u64(seed),
            broken: None,
            full: false,
            log_flipped: false,
            flipped: false,
            honest: None,
            lost_entries: false,
        };
        let generations = Arc::new(SimGenerations::new(health.clone()));
        SimDisk { log: log::Disk::default(), health, generations, state: Mutex::new(state) }
    }

    /// Returns another disk with the durable part of this one's log. Its state is empty, and is rebuilt at the start.
    pub fn copy(&self, seed: u64) -> SimDisk {
        let copy = SimDisk::new(seed);
        *copy.log.image() = self.log.image().clone();
        copy
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the durable part of the log holds the entry at `at`, or has purged it, which implies
    /// that it was committed.
    pub fn holds(&self, at: LogId) -> bool {
        let image = self.log.image();
        let purged = image.state.purged.is_some_and(|purged| purged.index >= at.index);
        purged || image.entries.get(&at.index).is_some_and(|record| record.at == at)
    }

    /// Opens the log. Fails if one of its bits was flipped, since opening reads every record.
    pub fn open_log(&self) -> io::Result<Arc<dyn RaftLog>> {
        if self.state().log_flipped {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a bit was flipped"));
        }
        let (log, driver) = self.log.open();
        self.state().driver = Some(driver);
        Ok(log)
    }

    /// The engine's storage.
    pub fn generations(&self) -> Arc<SimGenerations> {
        self.generations.clone()
    }

    /// Adds `by` to the duration of each sync.
    pub fn stall(&self, by: Duration) {
        self.state().stall = by;
    }

    /// Makes this a slow disk. Stalls come on top.
    pub fn lag(&self, by: Duration) {
        self.state().lag = by;
    }

    /// Keeps syncs from returning, or lets them return again.
    pub fn hang(&self, hangs: bool) {
        self.state().hangs = hangs;
    }

    pub fn hangs(&self) -> bool {
        self.state().hangs
    }

    /// Makes each sync take exactly this long, and begin within a millisecond.
    pub fn fix_sync_time(&self, time: Duration) {
        self.state().sync_time = Some(time);
    }

    /// Makes writes fail from now on.
    pub fn fail_writes(&self, what: Broken) {
        self.state().broken = Some(what);
        match what {
            Broken::Log(how) => self.log.image().failure = Some(how),
            Broken::Engine => self.health.fail_engine(),
        }
    }

    /// Removes all free space. With `hard`, the reserve is used up too, and log writes fail.
    pub fn fill_up(&self, hard: bool) {
        self.state().full = true;
        if hard {
            self.fail_writes(Broken::Log(WriteFault::Full));
        }
    }

    /// Makes writes succeed again. A log that has failed must still be reopened.
    pub fn repair(&self) {
        let mut state = self.state();
        (state.broken, state.full) = (None, false);
        self.log.image().failure = None;
        self.health.repair();
    }

    /// Makes log syncs report success without persisting anything. The next crash can lose
    /// everything written after this call.
    pub fn lie(&self) {
        self.state().honest = Some(log::Image { failure: None, ..self.log.image().clone() });
    }

    /// Whether the log has lost synced entries, so that the member must not start.
    pub fn has_lost_entries(&self) -> bool {
        self.state().lost_entries
    }

    /// Flips a bit while the member is down. Returns false if there was nothing to damage.
    pub fn flip(&self, what: Flip, dir: &Path) -> bool {
        let flipped = match what {
            Flip::Engine => {
                self.generations.damage();
                true
            }
            Flip::Log => {
                self.state().log_flipped = true;
                true
            }
            Flip::Snapshot => flip_in_newest(&dir.join("snapshots"), &mut self.state().rng),
        };
        self.state().flipped |= flipped;
        flipped
    }

    /// The time at which the disk first refused a write. The member must stop soon afterwards.
    pub fn refused(&self) -> Option<Duration> {
        self.health.refused()
    }

    /// Records a write that Raft waits on (an append or a vote). If log writes are failing, the member is now
    /// required to stop. A failed sync alone does not require that, because the error is only reported to
    /// Raft on its next write.
    pub fn record_log_write(&self) {
        if matches!(self.state().broken, Some(Broken::Log(_))) {
            self.health.refuse();
        }
    }

    /// Whether writes or syncs fail.
    pub fn is_broken(&self) -> bool {
        self.state().broken.is_some()
    }

    /// Whether a bit was ever flipped, or synced entries were lost.
    pub fn is_damaged(&self) -> bool {
        let state = self.state();
        state.flipped || state.lost_entries
    }

    /// Whether a member may refuse to start on this disk.
    pub fn is_unhealthy(&self) -> bool {
        let state = self.state();
        state.broken.is_some() || state.full || state.flipped || state.lost_entries
    }

    fn free_bytes(&self) -> u64 {
        if self.state().full { 0 } else { u64::MAX }
    }

    /// Simulates a power failure. Returns what the log has lost.
    pub fn crash(&self, loss: Loss) -> Lost {
        let honest = self.state().honest.take();
        // If the disk lied about its syncs, keep the engine's writes. The applied position can then be
        // ahead of the log, which is how the member detects the lost entries.
        let lost = self.cut_power(if honest.is_some() && loss != Loss::Synced { Loss::Log } else { loss });
        if let Some(earlier) = honest
            && (loss == Loss::Synced
                || self.generations.applied() > earlier.state.last.map(|last| last.index))
        {
            *self.log.image() = earlier;
            self.state().lost_entries = true;
        }
        lost
    }

    fn cut_power(&self, loss: Loss) -> Lost {
        let mut state = self.state();
        let State { driver, rng, .. } = &mut *state;
        let mut keep = |of: usize, takes_all: Loss| match loss {
            _ if of == 0 => 0,
            Loss::Some => rng.random_range(0..=of),
            Loss::All | Loss::Synced => 0,
            loss if loss == takes_all => 0,
            _ => of,
        };
        let mut lost = Lost::default();
        if let Some(driver) = driver.take() {
            let pieces = driver.queued_sizes();
            let all = pieces.iter().sum();
            let kept = keep(all, Loss::Log);
            lost = Lost { pieces: all - kept, torn: is_inside(&pieces, kept) };
            // This fails only on a broken disk.
            let _ = driver.crash(kept);
        }
        self.generations.crash(|of| keep(of, Loss::Engine));
        self.health.forget();
        lost
    }

    /// Syncs the log while the host is running.
    pub async fn run(self: Arc<Self>) {
        loop {
            let sync_time = self.state().sync_time;
            tokio::time::sleep(sync_time.map_or(POLL_INTERVAL, |_| ms(1))).await;
            let (queued, takes) = {
                let mut state = self.state();
                let queued = state.driver.as_ref().map_or(0, |driver| driver.queued_sizes().len());
                let takes = ms(state.rng.random_range(0..=SYNC_MAX)) + state.stall + state.lag;
                (queued, sync_time.unwrap_or(takes))
            };
            if queued > 0 && !takes.is_zero() {
                tokio::time::sleep(takes).await;
            }
            while queued > 0 && self.state().hangs {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let driver = self.state().driver.clone();
            if let Some(driver) = driver {
                driver.pump(queued);
            }
        }
    }
}

/// Whether keeping only the first `kept` pieces leaves an operation partly written. `pieces` holds the size
/// of each queued operation; an append has one piece per entry.
fn is_inside(pieces: &[usize], kept: usize) -> bool {
    let mut whole = 0;
    for pieces in pieces {
        if whole >= kept {
            return whole > kept;
        }
        whole += pieces;
    }
    whole > kept
}

/// Flips a bit in the newest snapshot of a directory. Returns false if there is none.
fn flip_in_newest(dir: &Path, rng: &mut SmallRng) -> bool {
    let Ok(files) = fs::read_dir(dir) else { return false };
    let snapshots = files.filter_map(|file| Some(file.ok()?.path()));
    let newest = snapshots.filter(|path| path.extension().is_some_and(|found| found == "snapshot")).max();
    let Some((path, mut bytes)) = newest.and_then(|path| fs::read(&path).ok().map(|bytes| (path, bytes)))
    else {
        return false;
    };
    if bytes.is_empty() {
        return false;
    }
    let at = rng.random_range(0..bytes.len());
    bytes[at] ^= 1 << rng.random_range(0..8);
    fs::write(path, bytes).is_ok()
}

/// Opens a member's stores on its simulated disk. `watch` wraps the log, to observe it.
pub struct SimStores<W> {
    pub disk: Arc<SimDisk>,
    pub watch: W,
}

impl<W> quorate::node::Stores for SimStores<W>
where
    W: Fn(Arc<dyn RaftLog>) -> Arc<dyn RaftLog> + Send + Sync + 'static,
{
    fn log(&self, _: &Config, dir: &Path, _: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
        let refused = |source| OpenError::Log { kind: log::Kind::Memory, dir: dir.to_owned(), source };
        Ok((self.watch)(self.disk.open_log().map_err(refused)?))
    }

    fn generations(&self, _: &Config, _: &Path) -> Arc<dyn Generations> {
        self.disk.generations()
    }

    fn free_space(&self, _: &Path) -> io::Result<FreeSpace> {
        Ok(FreeSpace { bytes: self.disk.free_bytes(), ..FreeSpace::UNLIMITED })
    }
}
