//! Writes a large file without stalling the log.
//!
//! A log sync waits for whatever else the disk is writing. If a snapshot were synced only once complete,
//! client writes would stall until the whole file reached the disk.

use std::{
    fs::File,
    io::{self, Write},
    thread,
    time::{Duration, Instant},
};

/// The number of bytes written between syncs, at full speed.
const STEP_BYTES: usize = 8 << 20;
/// The number of bytes written between syncs, while throttled.
const THROTTLED_STEP_BYTES: usize = 512 << 10;
/// The pause after a throttled step, as a multiple of the step's duration.
const PAUSE_FACTOR: u32 = 3;
/// How often a pause checks whether the pace has changed.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Limits the disk bandwidth and CPU time used to write a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Full speed, for a snapshot that must keep up with the log.
    Full,
    /// A quarter of full speed, for a snapshot that is not urgent.
    Throttled,
    /// The file is no longer needed, so writing it fails.
    Cancelled,
}

/// A file that is synced in steps. The caller must sync the last step.
pub struct PacedFile<P> {
    file: File,
    /// Returns the pace, which can change while the file is being written.
    pace: P,
    unsynced_bytes: usize,
    step_began: Instant,
}

impl<P: Fn() -> Pace> PacedFile<P> {
    pub fn new(file: File, pace: P) -> Self {
        PacedFile { file, pace, unsynced_bytes: 0, step_began: Instant::now() }
    }

    fn end_step(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        let pause_ends = Instant::now() + self.step_began.elapsed() * PAUSE_FACTOR;
        while (self.pace)() == Pace::Throttled
            && let Some(left) = pause_ends.checked_duration_since(Instant::now())
        {
            thread::sleep(left.min(PAUSE_CHECK_INTERVAL));
        }
        (self.unsynced_bytes, self.step_began) = (0, Instant::now());
        Ok(())
    }
}

impl<P: Fn() -> Pace> Write for PacedFile<P> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let step_bytes = match (self.pace)() {
            Pace::Full => STEP_BYTES,
            Pace::Throttled => THROTTLED_STEP_BYTES,
            Pace::Cancelled => return Err(io::Error::other("the file is no longer needed")),
        };
        if self.unsynced_bytes >= step_bytes {
            self.end_step()?;
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_throttled_file_can_be_sped_up_and_cancelled() -> io::Result<()> {
        let pace = Cell::new(Pace::Throttled);
        let mut file = PacedFile::new(tempfile::tempfile()?, || pace.get());
        let step = vec![0; THROTTLED_STEP_BYTES];
        file.write_all(&step)?;
        file.write_all(&step)?;
        assert_eq!(file.unsynced_bytes, step.len());
        pace.set(Pace::Full);
        file.write_all(&step)?;
        assert_eq!(file.unsynced_bytes, 2 * step.len());
        pace.set(Pace::Cancelled);
        assert!(file.write_all(&step).is_err());
        Ok(())
    }

    #[test]
    fn a_pause_ends_when_the_file_is_sped_up() -> io::Result<()> {
        const STEP: Duration = Duration::from_secs(10);
        let checks = Cell::new(0);
        let pace = || if checks.replace(checks.get() + 1) < 5 { Pace::Throttled } else { Pace::Full };
        let mut file = PacedFile::new(tempfile::tempfile()?, pace);
        file.step_began -= STEP;
        file.end_step()?;
        assert_eq!(checks.get(), 6, "the pause ends at the first check that finds the full pace");
        Ok(())
    }
}
