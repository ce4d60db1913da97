//! An exclusive lock on a file, which is free as soon as its owner drops it.
//!
//! Closing the file is not enough for that. A child process shares its parent's open files until it runs
//! another program, and a lock lasts until all of them have closed the file. So a program that starts
//! processes could not reliably restart its embedded member.

use std::{
    fs::{File, TryLockError},
    process,
};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct FileLock {
    file: File,
    owner_pid: u32,
}

impl FileLock {
    /// Locks `file` without waiting.
    ///
    /// # Errors
    /// The file is already locked, or its file system has no locks.
    pub fn new(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock()?;
        Ok(FileLock { file, owner_pid: process::id() })
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // A forked child must not release its parent's lock.
        if self.owner_pid == process::id() {
            // If this fails, closing the file releases the lock.
            let _ = self.file.unlock();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_releases_a_lock_that_a_child_shares() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || FileLock::new(file.reopen().unwrap());
        let held = lock().unwrap();
        let inherited = || FileLock { file: held.file.try_clone().unwrap(), owner_pid: process::id() + 1 };

        drop(inherited());
        assert!(lock().is_err());

        let _in_a_child = inherited();
        drop(held);
        lock().unwrap();
    }
}
