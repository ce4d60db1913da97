//! Shows on standard error how far a long step of `check` is.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Write},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use quorate_check::Progress;

/// The delay before a step first reports progress, and the interval between updates in a terminal.
const INTERVAL: Duration = Duration::from_secs(1);

/// A log gets a line for one in this many updates.
const UPDATES_PER_LINE: u64 = 10;

/// Runs `work`, and shows its `status` if it takes a while.
pub(super) fn with_progress<T>(status: impl Fn() -> String + Send, work: impl FnOnce() -> T) -> T {
    let started = Instant::now();
    let in_place = io::stderr().is_terminal();
    let (done, is_done) = mpsc::sync_channel::<()>(1);

    thread::scope(|scope| {
        scope.spawn(move || {
            let mut updates: u64 = 0;
            while is_done.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                let line = format!("{} ({} s)", status(), started.elapsed().as_secs());
                if in_place {
                    let _ = write!(io::stderr(), "\r\x1b[K{line}");
                } else if updates.is_multiple_of(UPDATES_PER_LINE) {
                    let _ = writeln!(io::stderr(), "quorate: {line}");
                }
                updates += 1;
            }

            if updates > 0 && in_place {
                let _ = write!(io::stderr(), "\r\x1b[K");
            }
        });

        // Closing the channel ends the thread, which the scope waits for.
        let result = work();
        drop(done);
        result
    })
}

/// Returns the status of reading. The size of a pipe is not known.
pub(super) fn reading(bytes: &Progress) -> String {
    match bytes.get() {
        (_, 0) => "reading".to_owned(),
        (done, total) if done >= total => "reading: converting the rows".to_owned(),
        (done, total) => format!("reading: {} %", 100 * done / total),
    }
}

/// Returns the status of the check. Only its searches can take long, and count their operations.
pub(super) fn checking(operations: &Progress, deadline: Duration) -> String {
    match operations.get() {
        (_, 0) => "checking".to_owned(),
        (done, total) => format!("checking, for at most {deadline:?}: {done} of {total} operations"),
    }
}

/// A file that counts the bytes that are read from it.
pub(super) struct Counted<'a> {
    pub file: File,
    pub bytes: &'a Progress,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.bytes.advance(count as u64);
        Ok(count)
    }
}
