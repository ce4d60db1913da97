//! Remembers when a lone store took its last reading of the lease clock, so that its next run can count the time in
//! between (docs/adr/0024-lease-clock.md).
//!
//! The file holds the time since boot, which never jumps. It is void after a reboot, and so it needs no sync. Without
//! the file, leases only last longer.

use std::{fs, io, path::PathBuf, time::Duration};

use quorate_common::env::Moment;
use serde::{Deserialize, Serialize};

/// The file's path in the data directory. It belongs to the state, and is set aside with it.
pub const PATH: &str = "state/lease-clock.toml";

#[derive(Clone)]
pub struct ClockFile {
    path: PathBuf,
    boot_id: String,
}

#[derive(Serialize, Deserialize)]
struct Reading {
    term: u64,
    clock_ms: u64,
    since_boot_ns: u64,
    /// This string comes last, so that a file that is cut short does not parse.
    boot_id: String,
}

impl ClockFile {
    /// Returns `None` if the system cannot tell one boot from another.
    pub fn new(path: PathBuf) -> Option<ClockFile> {
        Some(ClockFile { path, boot_id: quorate_platform::boot_id().ok()? })
    }

    /// Notes that the log has the reading `clock_ms`, which the leader of `term` took no later than `at`.
    pub fn write(&self, term: u64, clock_ms: u64, at: Moment) -> io::Result<()> {
        let since_boot_ns = at.since(Moment::from_origin(Duration::ZERO)).as_nanos() as u64;
        let reading = Reading { term, clock_ms, since_boot_ns, boot_id: self.boot_id.clone() };
        fs::write(&self.path, toml::to_string(&reading).map_err(io::Error::other)?)
    }

    /// A file that stays behind becomes void with the log's next reading.
    pub fn remove(&self) {
        let _ = fs::remove_file(&self.path);
    }

    /// Tells the leader of `term` when the log's last reading, `clock_ms`, was taken.
    pub fn taken_at(&self, term: u64, clock_ms: u64) -> Option<Moment> {
        let text = fs::read_to_string(&self.path).ok()?;
        let reading: Reading = toml::from_str(&text).ok()?;

        // A leader in between, such as `quorate serve`, may have renewed leases without writing the file.
        let is_last = reading.term.checked_add(1) == Some(term) && reading.clock_ms == clock_ms;
        let at = Moment::from_origin(Duration::from_nanos(reading.since_boot_ns));
        (is_last && reading.boot_id == self.boot_id).then_some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_reading_of_this_boot_counts() {
        let dir = tempfile::tempdir().unwrap();
        let file = ClockFile::new(dir.path().join("clock")).unwrap();
        let at = Moment::from_origin(Duration::from_secs(90));
        assert_eq!(file.taken_at(8, 500), None, "there is no file");

        file.write(7, 500, at).unwrap();
        assert_eq!(file.taken_at(8, 500), Some(at));
        assert_eq!(file.taken_at(8, 700), None, "the log has a later reading");
        assert_eq!(file.taken_at(9, 500), None, "another leader came in between");
        let after_reboot = ClockFile { boot_id: "another".to_owned(), ..file.clone() };
        assert_eq!(after_reboot.taken_at(8, 500), None);

        let text = fs::read_to_string(&file.path).unwrap();
        for length in 0..text.trim_end().len() {
            fs::write(&file.path, &text[..length]).unwrap();
            assert_eq!(file.taken_at(8, 500), None, "the file is cut at {length}");
        }
    }
}
