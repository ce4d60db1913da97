//! A small file beside the log that records how far the log was synced.
//!
//! After a crash a log normally ends in zeros, so a log that has lost its newest records looks like one that
//! never had them. The watermark tells the two apart. It is written after each sync and before any completion
//! fires, so it is never ahead of an intact log. The watermark itself is never synced: it survives a process
//! crash, but can be stale after a power failure, in which case it detects fewer losses.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use quorate_types::LogId;

use super::{codec, damaged};

/// The file's name within the log directory.
pub(super) const FILE: &str = "SYNCED";

/// The size of the file: `records:u64 term:u64 index:u64 crc32:u32`, big endian. It fits into one
/// sector.
const BYTES: usize = 28;

/// How far a log has been synced to disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Synced {
    /// The number of physical records (WAL frames or sled groups) ever written. It only grows, since
    /// truncations and purges write records too.
    pub records: u64,
    /// The last entry, for error messages.
    pub last: Option<LogId>,
}

#[derive(Debug)]
pub(super) struct Watermark {
    file: File,
    /// The contents when the file was opened. `None` if it was new or unreadable.
    found: Option<Synced>,
    /// Whether a write failure has already been logged.
    failed: AtomicBool,
}

impl Watermark {
    /// Opens the file in `dir`, or creates it.
    pub fn open(dir: &Path) -> io::Result<Watermark> {
        let path = dir.join(FILE);
        let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;

        let mut bytes = [0; BYTES];
        let found = file.read_exact_at(&mut bytes, 0).ok().and_then(|()| decode(&bytes));
        Ok(Watermark { file, found, failed: AtomicBool::new(false) })
    }

    /// Whether the file recorded no sync when it was opened.
    pub fn is_unset(&self) -> bool {
        self.found.is_none()
    }

    /// Checks that `log` still has everything that was synced.
    ///
    /// # Errors
    /// `InvalidData`: the log has lost records.
    pub fn check(&self, log: Synced) -> io::Result<()> {
        match self.found {
            Some(found) if log.records < found.records => Err(damaged(format!(
                "it ends at {}, but was synced up to {}: {} of {} records are lost",
                display(log.last),
                display(found.last),
                found.records - log.records,
                found.records
            ))),
            _ => Ok(()),
        }
    }

    /// Records a sync. Only the first write failure is logged: failures are harmless, because a stale
    /// watermark merely detects fewer losses.
    pub fn raise(&self, synced: Synced) {
        if let Err(error) = self.file.write_all_at(&encode(synced), 0)
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "cannot record how far the Raft log is synced");
        }
    }
}

fn display(last: Option<LogId>) -> String {
    last.map_or("no entry".to_owned(), |last| last.to_string())
}

fn encode(synced: Synced) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..8].copy_from_slice(&synced.records.to_be_bytes());
    // No entry has index `u64::MAX`, so that value stands for an empty log.
    let last = synced.last.unwrap_or(LogId { term: 0, index: u64::MAX });
    bytes[8..24].copy_from_slice(&codec::log_id(last));

    let crc = crc32fast::hash(&bytes[..24]);
    bytes[24..].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8; BYTES]) -> Option<Synced> {
    let (body, crc) = bytes.split_at(BYTES - 4);
    if crc != crc32fast::hash(body).to_be_bytes() {
        return None;
    }

    let mut reader = codec::Reader::new(body.to_vec().into());
    let records = reader.u64().ok()?;
    let last = reader.log_id().ok()?;
    Some(Synced { records, last: Some(last).filter(|last| last.index != u64::MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_ends_before_its_watermark_has_lost_records() {
        let dir = tempfile::tempdir().unwrap();
        let at = |index| Some(LogId { term: 7, index });
        let first = Watermark::open(dir.path()).unwrap();
        first.check(Synced::default()).expect("a new watermark accepts any log");
        first.raise(Synced { records: 14, last: at(1313) });

        let next = Watermark::open(dir.path()).unwrap();
        next.check(Synced { records: 14, last: at(1313) }).expect("nothing is missing");
        next.check(Synced { records: 15, last: at(1314) }).expect("the watermark may lag behind");
        let lost = next.check(Synced { records: 12, last: at(1200) }).unwrap_err();
        assert_eq!(lost.kind(), io::ErrorKind::InvalidData);
        assert_eq!(
            lost.to_string(),
            "it ends at entry 1200 (term 7), but was synced up to entry 1313 (term 7): 2 of 14 records are lost"
        );
    }

    #[test]
    fn an_unreadable_watermark_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        Watermark::open(dir.path()).unwrap().raise(Synced { records: 14, last: None });
        let file = dir.path().join(FILE);
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[3] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        Watermark::open(dir.path()).unwrap().check(Synced::default()).expect("the watermark is ignored");
    }
}
