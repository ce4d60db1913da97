//! The audit log: one line of JSON for each login, refused call and administrative call, and optionally each write.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! Each member writes its own file, which is not replicated.
//!
//! ```text
//!   API and node ─▶ AuditedCall ─▶ Line ─▶ flood ─▶ buffer ─▶ thread ─▶ file
//! ```
//!
//! The API knows who sent a call, and the node knows what it did. An [`AuditedCall`] travels with the request and
//! collects both. `line` has the format, and `subject` and `writes` describe commands.
//!
//! Serving clients takes precedence over a complete log. Calls only add to a bounded buffer, which a thread empties
//! into the file, so a slow or full disk delays none of them. Lines that do not fit are lost. They are counted, and
//! the file says how many once it can be written again. `flood` keeps one client from filling the disk, and `file`
//! follows a rotation.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod file;
mod flood;
mod line;
mod subject;
#[cfg(test)]
mod tests;
mod writes;

use std::{io, mem, path::Path, sync::Arc, thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use quorate_common::log_limit::LogLimit;
use quorate_config::Config;
use quorate_types::NodeId;

pub use self::line::{AuditedCall, Event, Line};
use self::{
    file::AuditFile,
    flood::{Flood, Sender},
};

/// The maximum size of the lines that wait to be written. Further ones are lost, and counted.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// How often the thread writes, and retries after a failure.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// A member's audit log. Its thread ends when this is dropped.
#[derive(Debug)]
pub struct AuditLog {
    shared: Arc<Shared>,
    logs_writes: bool,
}

#[derive(Debug)]
struct Shared {
    member: NodeId,
    lines: Mutex<Lines>,
    /// Signalled when the thread has nothing left to write.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct Lines {
    waiting: Vec<u8>,
    /// The size of the lines that the thread has taken but not written.
    taken_bytes: usize,
    flood: Flood,
    counts: AuditCounts,
    /// The lost lines that the file does not mention yet.
    unreported: u64,
    is_closed: bool,
}

/// What has become of the lines since the member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditCounts {
    pub written: u64,
    /// Left out because one client caused too many.
    pub suppressed: u64,
    /// Dropped because the buffer was full.
    pub lost: u64,
}

impl AuditLog {
    /// Opens the configured audit log, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn configured(config: &Config) -> io::Result<Option<Arc<AuditLog>>> {
        let path = &config.audit_log;
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        AuditLog::open(path, config.id, config.audit_writes).map(Some)
    }

    fn open(path: &Path, member: NodeId, logs_writes: bool) -> io::Result<Arc<AuditLog>> {
        let file = AuditFile::open(path)?;
        let shared = Arc::new(Shared { member, lines: Mutex::default(), drained: Condvar::new() });
        let writer = shared.clone();
        thread::Builder::new().name("audit-writer".into()).spawn(move || writer.run(file))?;
        Ok(Arc::new(AuditLog { shared, logs_writes }))
    }

    pub fn counts(&self) -> AuditCounts {
        self.shared.lines.lock().counts
    }

    /// The used share of the buffer. It grows while the file cannot be written.
    pub fn saturation(&self) -> f64 {
        self.shared.lines.lock().bytes() as f64 / WAITING_BYTES_MAX as f64
    }

    /// Blocks for at most `limit`, until all lines are in the file. Returns whether they are.
    pub fn flush_within(&self, limit: Duration) -> bool {
        let mut lines = self.shared.lines.lock();
        lines.report_suppressed(self.shared.member);
        self.shared.drained.wait_while_for(
            &mut lines,
            |lines| lines.bytes() > 0 || lines.unreported > 0,
            limit,
        );
        lines.bytes() == 0
    }

    /// Returns whether `sender` may cause another line.
    fn allows(&self, sender: Sender) -> bool {
        let mut lines = self.shared.lines.lock();
        let is_allowed = lines.flood.allows(sender);
        lines.counts.suppressed += u64::from(!is_allowed);
        is_allowed
    }

    fn append(&self, line: &[u8]) {
        self.shared.lines.lock().append(line);
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        let mut lines = self.shared.lines.lock();
        lines.report_suppressed(self.shared.member);
        lines.is_closed = true;
    }
}

impl Shared {
    /// Writes lines until the log is closed. Lines that the file does not take are kept, and tried again.
    fn run(&self, mut file: AuditFile) {
        let (mut taken, complaints, mut is_closed) = (Vec::new(), LogLimit::<()>::default(), false);
        while !is_closed {
            thread::sleep(WRITE_INTERVAL);
            is_closed = self.take(&mut taken);
            let before = count(&taken);
            if let Err(error) = file.write(&mut taken)
                && complaints.allows()
            {
                quorate_telemetry::error!(%error, "cannot write the audit log; lines are kept until its buffer is full");
            }
            let mut lines = self.lines.lock();
            lines.counts.written += before - count(&taken);
            lines.taken_bytes = taken.len();
            self.drained.notify_all();
        }
    }

    /// Moves the waiting lines to `taken`. Returns whether the log is closed.
    fn take(&self, taken: &mut Vec<u8>) -> bool {
        let mut lines = self.lines.lock();
        if lines.flood.is_due() {
            lines.report_suppressed(self.member);
        }
        if taken.is_empty() {
            *taken = mem::take(&mut lines.waiting);
            if lines.unreported > 0 {
                taken.extend(line::lost(self.member, mem::take(&mut lines.unreported)));
            }
        }
        lines.taken_bytes = taken.len();
        lines.is_closed
    }
}

impl Lines {
    fn bytes(&self) -> usize {
        self.waiting.len() + self.taken_bytes
    }

    fn append(&mut self, line: &[u8]) {
        if self.bytes() + line.len() > WAITING_BYTES_MAX {
            self.counts.lost += 1;
            self.unreported += 1;
        } else {
            self.waiting.extend_from_slice(line);
        }
    }

    fn report_suppressed(&mut self, member: NodeId) {
        for (sender, count) in self.flood.restart() {
            self.append(&line::suppressed(member, &sender, count));
        }
    }
}

fn count(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}
