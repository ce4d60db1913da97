//! The lock that elects a worker. It is on the data directory itself, and the member has a lock of its own inside. So a
//! directory that a plain `Node` uses gives an error, and not an endless wait.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
};

pub struct Lock(File);

impl Lock {
    pub fn try_new(data_dir: &Path) -> io::Result<Option<Lock>> {
        Lock::attempt(data_dir, File::try_lock)
    }

    /// Whether no worker holds the lock. Workers that only ask do not see each other.
    pub fn is_free(data_dir: &Path) -> io::Result<bool> {
        Ok(Lock::attempt(data_dir, File::try_lock_shared)?.is_some())
    }

    /// Opens the directory anew each time, because a forked child would share the lock of a file that stays open.
    fn attempt(data_dir: &Path, lock: fn(&File) -> Result<(), TryLockError>) -> io::Result<Option<Lock>> {
        let directory = File::open(data_dir)?;
        match lock(&directory) {
            Ok(()) => Ok(Some(Lock(directory))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for Lock {
    /// A child that has yet to call `exec` would keep a lock that is only closed.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
