//! The lock that keeps a second member out of a data directory.
//!
//! A stopped member holds it until its last task has ended, because that task may still write. Some tasks, such as
//! openraft's, end a moment after the shutdown. A start in the same process waits for them.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata, TryLockError},
    os::unix::fs::MetadataExt,
    path::Path,
};

use parking_lot::Mutex;
use quorate_store::FileLock;
use tokio_util::sync::CancellationToken;

use super::{contents::LOCK, error::DataError};
use crate::start_error::{StartCause, StartError};

/// The lock files that this process holds. The key is not a path, because a directory can be moved or replaced.
static HOLDERS: Mutex<BTreeMap<Inode, Holder>> = Mutex::new(BTreeMap::new());

/// The device and the number of a file.
pub type Inode = (u64, u64);

pub fn inode(file: Metadata) -> Inode {
    (file.dev(), file.ino())
}

#[derive(Clone, Default)]
struct Holder {
    stopped: CancellationToken,
    released: CancellationToken,
}

/// Keeps a data directory locked until it is dropped.
pub struct DirLock {
    inode: Inode,
    /// `None` only during the drop.
    file: Option<FileLock>,
}

impl DirLock {
    /// Locks the directory without waiting.
    pub fn take(dir: &Path) -> Result<DirLock, StartError> {
        let fail = |action, error| DataError::file(action, dir, error).explain(dir);
        let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK));
        let file = file.map_err(|error| fail("write to data directory", error))?;
        let inode = file.metadata().map(inode).map_err(|error| fail("lock data directory", error))?;

        // Lock the file and record that in one step, or a simultaneous start could blame another process.
        let mut holders = HOLDERS.lock();
        let file = FileLock::new(file).map_err(|error| match error {
            TryLockError::WouldBlock => in_use(dir, holders.contains_key(&inode)),
            TryLockError::Error(error) => fail("lock data directory", error),
        })?;
        holders.insert(inode, Holder::default());

        Ok(DirLock { inode, file: Some(file) })
    }

    /// Makes [`await_stopped_holder`] wait for this lock once `stopped` is cancelled.
    pub fn expect_release_after(&self, stopped: CancellationToken) {
        HOLDERS.lock().entry(self.inode).and_modify(|holder| holder.stopped = stopped);
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Both steps are under the mutex. So a start that finds no holder also finds the file unlocked, and the entry that
        // is removed is not that of the next holder.
        let mut holders = HOLDERS.lock();
        self.file = None;
        let holder = holders.remove(&self.inode);
        drop(holders);

        if let Some(holder) = holder {
            holder.released.cancel();
        }
    }
}

/// If a stopped member of this process still holds the directory, waits until it lets go.
pub async fn await_stopped_holder(dir: &Path) {
    let Ok(inode) = fs::metadata(dir.join(LOCK)).map(inode) else { return };
    let Some(holder) = HOLDERS.lock().get(&inode).cloned() else { return };

    if holder.stopped.is_cancelled() {
        holder.released.cancelled().await;
    }
}

fn in_use(dir: &Path, is_held_here: bool) -> StartError {
    let user = match is_held_here {
        true => {
            "a member in this process: shut that member down, and drop all its handles, including watches, mirrors and lock guards"
        }
        false => "another process",
    };
    let why = format!("data directory {} is in use by {user}", dir.display());
    StartCause::DataDirInUse.because(why)
}
