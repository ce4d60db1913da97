//! Injects clock skew, full disks and file corruption.

use std::{
    fs, io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate_types::NodeId;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tokio::time::sleep;

use super::{FaultInjector, Injected, Nemesis, PlannedFault, plan::Target};
use crate::torture::{
    TortureError,
    cluster::{Cluster, empty_dir},
};

/// The most that [`Nemesis::Clock`] changes a clock's rate. The rates of two members differ by at most twice
/// this amount, which is less than [`CLOCK_BOUND`](crate::torture::CLOCK_BOUND).
const SKEW_WITHIN_BOUND: f64 = 0.02;

/// A disk with less free space than this counts as full. [`FaultInjector::fill_disk`] always leaves less than
/// this free.
const FULL_BELOW_BYTES: u64 = 8 << 20;

/// A member whose log has failed can report that it is ready for up to a second.
const REACTION_TIME: Duration = Duration::from_millis(1500);

impl FaultInjector {
    /// Skews a clock for the duration of the fault.
    pub(super) async fn skew_clock(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let id = nodes[0];
        let is_beyond = planned.nemesis == Nemesis::ClockBeyond;

        let mut rng = SmallRng::seed_from_u64(planned.seed);
        let (rate, jump_s) = match (is_beyond, planned.target) {
            // The worst cases: a leader that trusts its lease for too long, and a follower that
            // votes too early.
            (true, Target::Leader) => (0.2, 0),
            (true, _) if rng.random_bool(0.5) => (4.0, 0),
            (true, _) => (1.0, rng.random_range(1..5)),
            (false, _) => (1.0 + rng.random_range(-SKEW_WITHIN_BOUND..SKEW_WITHIN_BOUND), 0),
        };

        // The member is given the sum of all jumps, so that a later fault does not take this one back.
        let jumped = {
            let mut affected = self.affected.lock();
            let jumped = affected.jumped.entry(id).or_default();
            *jumped += Duration::from_secs(jump_s);
            *jumped
        };

        let cluster = self.cluster.lock().await;
        let log_offset = cluster.log_bytes(id);
        let set = cluster.set_clock(id, rate, jumped);
        drop(cluster);
        self.wait(planned.duration).await;

        let cluster = self.cluster.lock().await;
        let landed = set.is_ok() && cluster.log_since(id, log_offset).contains("clock is skewed");
        if let Err(error) = cluster.set_clock(id, 1.0, jumped) {
            self.recorder.warn(error.to_string());
        }

        let what = match jump_s {
            0 => format!("the clock of member {id} runs at {rate:.3} times the real rate"),
            jump_s => format!("the clock of member {id} jumps ahead by {jump_s} s"),
        };
        let breaks = is_beyond.then(|| format!("clock rates differ by less than the bound: {what}"));
        Injected { breaks, ..Injected::new(what, nodes, landed) }
    }

    /// Fills a member's disk for the duration of the fault. Restarts the member if it has exited.
    pub(super) async fn fill_disk(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let left_bytes = SmallRng::seed_from_u64(planned.seed).random_range(0..4) * (1 << 20);
        let id = nodes[0];

        let is_filled = {
            let cluster = self.cluster.lock().await;
            cluster.disk(id).is_some_and(|disk| disk.fill(left_bytes).is_ok())
        };
        if !is_filled {
            return Injected::new(format!("cannot fill member {id}'s disk"), nodes, false);
        }

        self.wait(planned.duration).await;

        // A member that notices a full disk reports it or exits. Look before the space is freed.
        let monitor = self.cluster.lock().await.monitor().clone();
        let is_noticed =
            monitor.status(id).await.is_ok_and(|status| status.free_disk_bytes <= FULL_BELOW_BYTES);
        let cluster = self.cluster.lock().await;
        let landed = is_noticed || !cluster.is_alive(id);
        if let Some(Err(error)) = cluster.disk(id).map(|disk| disk.empty()) {
            self.recorder.warn(format!("cannot free space on member {id}'s disk: {error}"));
        }
        drop(cluster);

        // The member may have exited, and can only start once there is space again.
        self.start(nodes).await;
        self.outlast_reaction(id).await;
        Injected::new(format!("member {id}'s disk has only {} MiB free", left_bytes >> 20), nodes, landed)
    }

    /// Kills a member, damages one of its files, and restarts it. If the member refuses to start, restores
    /// its state and snapshots from before the damage. The log is not restored, because the member may have
    /// voted or acknowledged entries in the meantime, and must not forget that.
    pub(super) async fn corrupt(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let id = nodes[0];
        let (mut what, landed) = match self.damage_file(planned, id).await {
            Ok(what) => (what, true),
            Err(error) => (error.to_string(), false),
        };

        if !self.start(nodes).await {
            let mut cluster = self.cluster.lock().await;
            if let Err(error) = cluster.kill(id).and_then(|_| restore(&cluster, id)) {
                self.recorder.warn(error.to_string());
            }
            drop(cluster);
            self.start(nodes).await;
            what.push_str("; the member refused to start, and its files were restored");
        }

        self.outlast_reaction(id).await;
        Injected::new(what, nodes, landed)
    }

    /// Waits until a member has reacted to a fault of its disk, and restarts it if it exits. The fault excuses that exit only
    /// while it lasts.
    async fn outlast_reaction(&self, id: NodeId) {
        sleep(REACTION_TIME).await;
        if !self.wait_ready(id).await {
            self.start(&[id]).await;
        }
    }

    /// Damages one of a member's files at random. Returns a description.
    async fn damage_file(&self, planned: &PlannedFault, id: NodeId) -> Result<String, TortureError> {
        let mut rng = SmallRng::seed_from_u64(planned.seed);
        let mut cluster = self.cluster.lock().await;

        // The copy is taken after the kill, so that it is a state from which the member can start.
        cluster.kill(id)?;
        back_up(&cluster, id)?;

        let data = cluster.data_dir(id);
        let files = files_to_damage(&data).map_err(TortureError::io("cannot list files"))?;
        let no_files = || TortureError::Invalid(format!("member {id} has no files to damage"));
        let file = files.choose(&mut rng).ok_or_else(no_files)?;
        let damage = damage(file, &mut rng).map_err(TortureError::io("cannot damage a file"))?;

        Ok(format!("member {id}: {damage} in {}", file.strip_prefix(&data).unwrap_or(file).display()))
    }
}

/// The directories whose files the `corrupt` fault may damage. A member can rebuild them from its log and its
/// peers. Damage at the end of the log looks like a torn write, so log corruption is left to tests
/// that know what was written.
const DAMAGED_DIRS: [&str; 2] = ["state", "snapshots"];

/// Lists all non-empty files, except those that the member has set aside as damaged.
fn files_to_damage(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut dirs: Vec<PathBuf> = DAMAGED_DIRS.iter().map(|dir| data.join(dir)).collect();

    while let Some(dir) = dirs.pop() {
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if entry.file_name().to_string_lossy().contains("damaged") {
                continue;
            }

            if metadata.is_dir() {
                dirs.push(entry.path());
            } else if metadata.len() > 0 {
                files.push(entry.path());
            }
        }
    }

    // The order of a directory's entries varies, and the seed must decide the choice.
    files.sort();
    Ok(files)
}

/// Truncates a file or flips a bit in it. Returns a description.
fn damage(file: &Path, rng: &mut SmallRng) -> io::Result<String> {
    let handle = fs::File::options().read(true).write(true).open(file)?;
    let length = handle.metadata()?.len();

    if rng.random_bool(0.5) {
        let removed = rng.random_range(1..=length.min(4096));
        handle.set_len(length - removed)?;
        return Ok(format!("the last {removed} bytes are missing"));
    }

    let offset = rng.random_range(0..length);
    let mut byte = [0];
    handle.read_exact_at(&mut byte, offset)?;
    byte[0] ^= 1 << rng.random_range(0..8);
    handle.write_all_at(&byte, offset)?;
    Ok(format!("one bit of byte {offset} is flipped"))
}

fn back_up(cluster: &Cluster, id: NodeId) -> Result<(), TortureError> {
    let (data, backup) = (cluster.data_dir(id), cluster.data_dir(id).with_extension("backup"));
    DAMAGED_DIRS.iter().try_for_each(|dir| replace_dir(&data.join(dir), &backup.join(dir)))
}

fn restore(cluster: &Cluster, id: NodeId) -> Result<(), TortureError> {
    let (data, backup) = (cluster.data_dir(id), cluster.data_dir(id).with_extension("backup"));
    DAMAGED_DIRS.iter().try_for_each(|dir| replace_dir(&backup.join(dir), &data.join(dir)))?;
    cluster.sync_disk(id)
}

/// Replaces the directory `to` with a copy of `from`. Removes `to` if `from` does not exist.
fn replace_dir(from: &Path, to: &Path) -> Result<(), TortureError> {
    let _ = fs::remove_dir_all(to);
    if from.exists() { copy_dir(from, to) } else { Ok(()) }
}

/// Replaces the contents of the directory `to`, which may be a mount point, with copies of those of `from`.
pub(super) fn copy_dir(from: &Path, to: &Path) -> Result<(), TortureError> {
    fs::create_dir_all(to)
        .and_then(|()| empty_dir(to))
        .map_err(TortureError::io("cannot empty a directory"))?;

    let failed = TortureError::io("cannot copy a member's files");
    match Command::new("cp").arg("-a").arg(from.join(".")).arg(to).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(failed(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))),
        Err(error) => Err(failed(error)),
    }
}
