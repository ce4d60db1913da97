//! Access to a member's storage. The simulator replaces it to make disks stall and lose unsynced data.

use std::{io, path::Path, sync::Arc};

use quorate_config::Config;
use quorate_store::{
    log::{self, OpenError, Owner, RaftLog},
    storage::{DiskGenerations, Generations},
};

pub use quorate_raft::space::FreeSpace;

/// The free space of a file system that reports no size. It is more than any store needs, and sums of it do not overflow.
const UNSIZED_FREE_BYTES: u64 = 1 << 50;

/// Opens the storage of a member. The methods may block on disk I/O.
pub trait Stores: Send + Sync + 'static {
    /// Opens the Raft log of `owner` in `dir`.
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError>;

    /// Returns the storage engine generations that hold the state in `dir`.
    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations>;

    /// Returns the free space on the disk that holds `dir`.
    fn free_space(&self, dir: &Path) -> io::Result<FreeSpace> {
        let stat = rustix::fs::statvfs(dir)?;

        // A file system that allocates on demand, such as ramfs, reports a total of zero.
        let inodes = if stat.f_files == 0 { u64::MAX } else { stat.f_favail };
        let bytes =
            if stat.f_blocks == 0 { UNSIZED_FREE_BYTES } else { stat.f_bavail.saturating_mul(stat.f_frsize) };
        Ok(FreeSpace { bytes, inodes })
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

#[test]
fn a_file_system_that_reports_no_size_is_not_full() {
    // Like ramfs, procfs reports zero blocks.
    let free = Disks.free_space(Path::new("/proc")).expect("statvfs works on procfs");
    assert_eq!(free.bytes, UNSIZED_FREE_BYTES);
}
