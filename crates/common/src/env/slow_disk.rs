//! Slow disks for tests: `quorate torture` and the playground make the syncs of a member's log crawl or hang.

use std::{
    fs,
    path::PathBuf,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

/// The environment variable that makes `quorate serve` call [`follow_disk_file`] with its value. For tests only.
pub const DISK_VARIABLE: &str = "QUORATE_TEST_DISK";

/// How often a sync that waits reads the file again.
const READ_INTERVAL: Duration = Duration::from_millis(10);

static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Makes each [`delay_sync`] of this process wait for as many milliseconds as a file says. A missing or malformed
/// file means no delay.
pub fn follow_disk_file(path: PathBuf) {
    FILE.get_or_init(|| path);
}

/// Blocks the calling thread as [`follow_disk_file`] has asked. Otherwise it returns at once.
pub fn delay_sync() {
    let Some(file) = FILE.get() else { return };
    let delay = || Some(Duration::from_millis(fs::read_to_string(file).ok()?.trim().parse().ok()?));
    let began = Instant::now();
    while let Some(left) = delay().and_then(|delay| delay.checked_sub(began.elapsed())) {
        thread::sleep(left.min(READ_INTERVAL));
    }
}
