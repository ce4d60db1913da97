//! Waits for sled to release a database that was just closed.
//!
//! sled locks its file, and jobs in its thread pool can hold the lock for a moment after the `Db` is dropped.
//! Reopening the database immediately could therefore fail. Retrying the open is not an option, because sled
//! reports a held lock like any other I/O error.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
    thread,
    time::Duration,
};

/// The pause between attempts to lock the file.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The number of attempts before [`wait`] gives up: 5 s in total.
const ATTEMPTS_MAX: u32 = 1000;

/// Waits until the lock on the database in `dir` is free. Returns immediately if there is no
/// database.
///
/// # Errors
/// `WouldBlock`: the database is still in use after 5 s. Any other error is the file system's.
pub(crate) fn wait(dir: &Path) -> io::Result<()> {
    wait_attempts(&dir.join("db"), ATTEMPTS_MAX)
}

fn wait_attempts(path: &Path, attempts: u32) -> io::Result<()> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    let Ok(file) = File::options().write(true).open(path) else { return Ok(()) };

    for _ in 0..attempts {
        match file.try_lock() {
            Ok(()) => return file.unlock(),
            Err(TryLockError::WouldBlock) => thread::park_timeout(RETRY_INTERVAL),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::new(io::ErrorKind::WouldBlock, format!("{} is in use", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        log::{self, Kind, Owner},
        storage::SledEngine,
    };

    /// Opens a database while its file is still locked, and releases the lock 100 ms later.
    fn opens_after_release<T>(path: &Path, open: impl Fn() -> T) {
        drop(open());
        wait_attempts(path, ATTEMPTS_MAX).unwrap();
        let file = File::open(path).unwrap();
        file.lock().unwrap();
        assert_eq!(wait_attempts(path, 2).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let release = thread::spawn(move || {
            thread::park_timeout(Duration::from_millis(100));
            drop(file);
        });
        drop(open());
        release.join().unwrap();
    }

    #[test]
    fn opening_a_database_waits_for_its_lock() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        opens_after_release(&state.join("db"), || SledEngine::open(&state, 1 << 20).unwrap());
        let log = dir.path().join("log");
        let owner = Owner { cluster_id: 1, node_id: 1 };
        opens_after_release(&log.join("sled/db"), || log::open(Kind::Sled, &log, owner).unwrap());
    }
}
