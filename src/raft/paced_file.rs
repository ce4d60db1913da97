//! Writes a large file without stalling the log.
//!
//! A log sync waits for whatever else the disk is writing. If a snapshot were synced only once complete,
//! client writes would stall until the whole file reached the disk.

use std::{
    fs::File,
    io::{self, Write},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

/// Limits the disk bandwidth and CPU time used to write a file.
#[derive(Clone, Copy)]
struct Pace {
    /// The number of bytes written between syncs.
    step_bytes: usize,
    /// The pause after a step, as a multiple of the step's duration.
    pause_factor: u32,
}

impl Pace {
    /// Full speed, for a snapshot that must keep up with the log.
    const FULL: Pace = Pace { step_bytes: 8 << 20, pause_factor: 0 };
    /// A throttled pace, for a snapshot that is not urgent.
    const THROTTLED: Pace = Pace { step_bytes: 512 << 10, pause_factor: 3 };
}

/// A file that is synced in steps. The caller must sync the last step.
pub struct PacedFile<'a> {
    file: File,
    /// Selects the pace. It can change while the file is being written.
    is_throttled: &'a AtomicBool,
    unsynced_bytes: usize,
    step_began: Instant,
}

impl<'a> PacedFile<'a> {
    pub fn new(file: File, is_throttled: &'a AtomicBool) -> Self {
        PacedFile { file, is_throttled, unsynced_bytes: 0, step_began: Instant::now() }
    }
}

impl Write for PacedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let pace = if self.is_throttled.load(Ordering::Relaxed) { Pace::THROTTLED } else { Pace::FULL };
        if self.unsynced_bytes >= pace.step_bytes {
            self.file.sync_data()?;
            thread::sleep(self.step_began.elapsed() * pace.pause_factor);
            (self.unsynced_bytes, self.step_began) = (0, Instant::now());
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttled_file_can_be_sped_up() -> io::Result<()> {
        let is_throttled = AtomicBool::new(true);
        let mut file = PacedFile::new(tempfile::tempfile()?, &is_throttled);
        let step = vec![0; Pace::THROTTLED.step_bytes];
        file.write_all(&step)?;
        file.write_all(&step)?;
        assert_eq!(file.unsynced_bytes, step.len());
        is_throttled.store(false, Ordering::Relaxed);
        file.write_all(&step)?;
        assert_eq!(file.unsynced_bytes, 2 * step.len());
        Ok(())
    }
}
