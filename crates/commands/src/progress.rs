//! Reports the progress of a long-running command on standard error.

use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::termios::tcgetwinsize;

/// Prints progress as a line that is overwritten on a terminal, and as separate lines elsewhere.
pub struct Progress {
    in_place: bool,
    interval: Duration,
    printed: Mutex<Instant>,
}

impl Progress {
    /// Creates a printer. `interval` is the minimum time between lines when standard error is not a terminal.
    pub fn new(interval: Duration) -> Progress {
        Progress { in_place: io::stderr().is_terminal(), interval, printed: Mutex::new(Instant::now()) }
    }

    /// Creates a printer that prints only urgent lines.
    pub(crate) fn silent() -> Progress {
        Progress { in_place: false, ..Progress::new(Duration::MAX) }
    }

    /// Prints a line. If `urgent` is set, the minimum interval does not apply.
    pub fn print(&self, line: &str, urgent: bool) {
        if self.in_place {
            // A line that wraps cannot be overwritten. A terminal of unknown size reports 0 columns.
            let columns = tcgetwinsize(io::stderr()).map_or(0, |size| usize::from(size.ws_col));
            let width = columns.checked_sub(1).unwrap_or(usize::MAX);
            let line: String = line.chars().take(width).collect();
            let _ = write!(io::stderr(), "\r\x1b[K{line}");
            return;
        }
        let mut printed = self.printed.lock();
        if urgent || printed.elapsed() >= self.interval {
            *printed = Instant::now();
            let _ = writeln!(io::stderr(), "{line}");
        }
    }

    /// Erases the line on a terminal.
    pub fn clear(&self) {
        if self.in_place {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
