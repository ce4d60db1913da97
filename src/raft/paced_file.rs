//! Writes a large file without stalling the log.
//!
//! A log sync waits for whatever else the disk is writing. If a snapshot were synced only once complete,
//! client writes would stall until the whole file reached the disk.

use std::{
    fs::File,
    io::{self, Write},
    thread,
    time::Instant,
};

/// Limits the disk bandwidth and CPU time used to write a file.
#[derive(Clone, Copy)]
pub struct Pace {
    /// The number of bytes written between syncs.
    step_bytes: usize,
    /// The pause after a step, as a multiple of the step's duration.
    pause_factor: u32,
}

impl Pace {
    /// Full speed, for a snapshot that must keep up with the log.
    pub const FULL: Pace = Pace { step_bytes: 8 << 20, pause_factor: 0 };
    /// A throttled pace, for a snapshot that is not urgent.
    pub const GENTLE: Pace = Pace { step_bytes: 512 << 10, pause_factor: 3 };
}

/// A file that is synced in steps. The caller must sync the last step.
pub struct PacedFile {
    file: File,
    pace: Pace,
    unsynced_bytes: usize,
    step_began: Instant,
}

impl PacedFile {
    pub fn new(file: File, pace: Pace) -> PacedFile {
        PacedFile { file, pace, unsynced_bytes: 0, step_began: Instant::now() }
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= self.pace.step_bytes {
            self.file.sync_data()?;
            thread::sleep(self.step_began.elapsed() * self.pace.pause_factor);
            (self.unsynced_bytes, self.step_began) = (0, Instant::now());
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
