//! A writer that never blocks its caller and never fails. A background thread writes the lines, and
//! counts and drops any that it cannot write.
//!
//! The `tracing-appender` crate has a similar writer, but it limits the number of lines rather than their
//! size and does not count failed writes. It also prints to standard output when it is dropped, which can
//! itself block or panic.

use std::{
    io::{self, ErrorKind, Write},
    mem,
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

/// The maximum size of the buffered lines. Further lines are dropped.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// The retry delay when a write would block. Another process can switch a shared pipe or terminal
/// to non-blocking mode.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The writer. All clones write to the same destination.
#[derive(Clone, Default)]
pub struct LossyWriter {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    lines: Mutex<Lines>,
    /// Signalled when `lines` changes.
    changed: Condvar,
}

#[derive(Default)]
struct Lines {
    waiting: Vec<u8>,
    /// Whether the thread is writing lines that it has taken out of `waiting`.
    is_writing: bool,
    /// The number of lines lost since the start.
    lost: usize,
}

impl LossyWriter {
    /// Starts the thread that writes to `out`.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<LossyWriter> {
        let writer = LossyWriter::default();
        let worker = writer.clone();
        thread::Builder::new().name("log-writer".into()).spawn(move || worker.run(out))?;
        Ok(writer)
    }

    /// Waits up to `limit` for all lines to be written.
    pub fn flush_within(&self, limit: Duration) {
        let is_busy = |lines: &mut Lines| lines.is_writing || !lines.waiting.is_empty();
        self.shared.changed.wait_while_for(&mut self.shared.lines.lock(), is_busy, limit);
    }

    /// Writes lines until the process exits. After a loss, logs the number of lost lines as soon as
    /// writing succeeds again.
    fn run(&self, mut out: impl Write) {
        let mut reported = 0;
        loop {
            let waiting = self.take_waiting();
            let unwritten = write(&mut out, &waiting);
            let lost = {
                let mut lines = self.shared.lines.lock();
                lines.lost += unwritten;
                lines.lost
            };
            if unwritten == 0 && lost > reported {
                reported = lost;
                tracing::warn!(
                    lost,
                    "log lines were lost: standard error was closed, full or not being read"
                );
            }
        }
    }

    fn take_waiting(&self) -> Vec<u8> {
        let mut lines = self.shared.lines.lock();
        lines.is_writing = false;
        self.shared.changed.notify_all();
        self.shared.changed.wait_while(&mut lines, |lines| lines.waiting.is_empty());
        lines.is_writing = true;
        mem::take(&mut lines.waiting)
    }
}

/// Accepts log output. Each call must pass whole lines.
impl Write for LossyWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let mut lines = self.shared.lines.lock();
        if lines.waiting.len() + text.len() > WAITING_BYTES_MAX {
            lines.lost += count(text);
            return Ok(text.len());
        }
        lines.waiting.extend_from_slice(text);
        drop(lines);
        self.shared.changed.notify_all();
        Ok(text.len())
    }

    /// Does nothing: see [`LossyWriter::flush_within`].
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes lines, and returns how many of them failed.
fn write(out: &mut impl Write, mut lines: &[u8]) -> usize {
    while !lines.is_empty() {
        match out.write(lines) {
            Ok(0) => break,
            Ok(written) => lines = &lines[written..],
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                thread::sleep(RETRY_PAUSE);
            }
            Err(_) => break,
        }
    }
    count(lines)
}

fn count(lines: &[u8]) -> usize {
    lines.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    const SOON: Duration = Duration::from_secs(60);

    /// A pipe that lets the test decide the result of each write.
    struct Pipe {
        written: SyncSender<String>,
        answers: Receiver<io::Result<()>>,
    }

    impl Write for Pipe {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.written.send(String::from_utf8_lossy(text).into_owned()).map_err(io::Error::other)?;
            self.answers.recv().map_err(io::Error::other)??;
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn pipe() -> (LossyWriter, Receiver<String>, SyncSender<io::Result<()>>) {
        let ((written, read), (answer, answers)) = (sync_channel(8), sync_channel(8));
        (LossyWriter::start(Pipe { written, answers }).expect("a thread"), read, answer)
    }

    #[test]
    fn a_stalled_reader_loses_lines_but_does_not_block_logging() {
        let (mut log, read, answer) = pipe();
        log.write_all(b"first\n").expect("never fails");
        assert_eq!(read.recv().as_deref(), Ok("first\n"));
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        for _ in 0..WAITING_BYTES_MAX / line.len() + 7 {
            log.write_all(&line).expect("never fails");
        }
        log.flush_within(Duration::from_millis(1));
        assert_eq!(log.shared.lines.lock().lost, 7);

        (0..2).for_each(|_| answer.send(Ok(())).expect("the writer thread is running"));
        log.flush_within(SOON);
        assert_eq!(read.recv().map(|text| text.len()), Ok(WAITING_BYTES_MAX));
        assert!(log.shared.lines.lock().waiting.is_empty());
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted() {
        let (mut log, _read, answer) = pipe();
        for (result, lost) in
            [(Err(ErrorKind::BrokenPipe.into()), 2), (Err(ErrorKind::StorageFull.into()), 4), (Ok(()), 4)]
        {
            answer.send(result).expect("the writer thread is running");
            log.write_all(b"one\ntwo\n").expect("never fails");
            log.flush_within(SOON);
            assert_eq!(log.shared.lines.lock().lost, lost);
        }
    }
}
