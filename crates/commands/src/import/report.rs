//! What an import tells its user, on standard error.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use quorate_types::{KeyValue, Revision, error::printable};

use super::position::{self, Position};
use crate::{note, progress::Progress};

/// The minimum interval between progress lines on a terminal, and elsewhere.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(2);

pub struct Report {
    progress: Progress,
    interval: Duration,
    /// The last line, which is not repeated, and when the next one is due.
    shown: String,
    due: Instant,
    /// The number of changes written in this run.
    pub written: u64,
    /// The number of etcd's keys that the current copy has passed.
    pub copied: u64,
    /// The number of keys that the current copy has deleted, because only Quorate had them.
    pub deleted: u64,
    /// The number of such keys that it has kept, and the first of them.
    kept: u64,
    first_kept: Option<String>,
}

impl Report {
    pub fn new() -> Report {
        Report {
            progress: Progress::new(Duration::ZERO),
            interval: if io::stderr().is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL },
            shown: String::new(),
            due: Instant::now(),
            written: 0,
            copied: 0,
            deleted: 0,
            kept: 0,
            first_kept: None,
        }
    }

    /// Prints a line that stays, unless it repeats the last one.
    pub fn note(&mut self, line: String) {
        if line != self.shown {
            self.progress.clear();
            note(&line);
            (self.shown, self.due) = (line, Instant::now());
        }
    }

    /// Updates the progress line. `latest` is etcd's revision.
    pub fn show(&mut self, position: &Position, keys_left: u64, latest: Revision) {
        if Instant::now() < self.due {
            return;
        }
        let Report { written, copied, .. } = *self;
        let (revision, total) = (position.revision, copied + keys_left);
        let line = match (position.is_copied, latest.saturating_sub(revision)) {
            (false, _) => {
                let percent = 100 * copied / total.max(1);
                format!("copying revision {revision}: {copied} of {total} keys ({percent} %)")
            }
            (true, 0) => {
                format!("following etcd at revision {revision}: {written} changes written, caught up")
            }
            (true, lag) => {
                format!(
                    "following etcd at revision {revision}: {written} changes written, {lag} revisions behind"
                )
            }
        };
        if line != self.shown {
            self.progress.print(&line, true);
            (self.shown, self.due) = (line, Instant::now() + self.interval);
        }
    }

    pub fn begin_copy(&mut self) {
        (self.copied, self.deleted, self.kept, self.first_kept) = (0, 0, 0, None);
    }

    pub fn keep(&mut self, pairs: &[KeyValue]) {
        self.kept += pairs.len() as u64;
        self.first_kept = self.first_kept.take().or_else(|| Some(printable(&pairs.first()?.key).to_string()));
    }

    pub fn end_copy(&mut self) {
        let Report { copied, deleted, kept, .. } = *self;
        self.note(match deleted {
            0 if copied == 0 => "copied 0 keys; data of etcd's v2 API is not imported".to_owned(),
            0 => format!("copied {copied} keys"),
            _ => format!("copied {copied} keys, and deleted {deleted} that etcd does not have"),
        });
        if let Some(first) = self.first_kept.take() {
            self.note(format!(
                "kept {kept} keys that etcd does not have, such as {first}, because they are not known to come from \
                 this import; `--extra-keys delete` deletes them"
            ));
        }
    }

    /// Says where the import stands. After a failure, the error says what to do.
    pub fn stopped(&mut self, position: &Position, is_interrupted: bool) {
        self.progress.clear();
        if !is_interrupted {
            return;
        }
        let (revision, key) = (position.revision, position::key(position.cluster));
        if position.is_copied {
            note(format!(
                "stopped at etcd revision {revision}; run the command again to continue from there"
            ));
            note(format!(
                "once all clients use Quorate, delete the import's records: quorate del --prefix {key}"
            ));
        } else {
            note("stopped before all keys were copied; run the command again to continue");
        }
    }
}
