//! Access to a member's storage. The simulator replaces it to make disks stall and lose unsynced data.

use std::{io, path::Path, sync::Arc};

use quorate_config::Config;
use quorate_store::{
    log::{self, OpenError, Owner, RaftLog},
    storage::{DiskGenerations, Generations},
};

pub use quorate_raft::space::FreeSpace;

/// Opens the storage of a member. The methods may block on disk I/O.
pub trait Stores: Send + Sync + 'static {
    /// Opens the Raft log of `owner` in `dir`.
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError>;

    /// Returns the storage engine generations that hold the state in `dir`.
    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations>;

    /// Returns the free space on the disk that holds `dir`.
    fn free_space(&self, dir: &Path) -> io::Result<FreeSpace> {
        let stat = rustix::fs::statvfs(dir)?;
        // Some file systems allocate inodes on demand and report a total of zero.
        let inodes = if stat.f_files == 0 { u64::MAX } else { stat.f_favail };
        Ok(FreeSpace { bytes: stat.f_bavail.saturating_mul(stat.f_frsize), inodes })
    }
}

/// Real storage in the data directory, using the configured log store.
pub struct Disks;

impl Stores for Disks {
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
        log::open(config.log_store, dir, owner)
    }

    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations> {
        Arc::new(DiskGenerations::new(dir, config.engine_cache_bytes))
    }
}
