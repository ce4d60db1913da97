//! The on-disk engine, built on sled 0.34.7.
//!
//! **It is not durable.** sled's `flush` never syncs the file, so flushed data survives a process crash but
//! not a power failure. That is enough, because the state can be rebuilt (see the parent module).
//!
//! Nothing is flushed in the background. [`Engine::flush`] runs at checkpoints and for snapshots,
//! not while entries are applied. Unflushed batches stay in memory, at 2 KiB for a batch with one
//! small record, and flushing many of them takes seconds. [`super::WriteBuffer`] therefore merges
//! batches.
//!
//! sled panics on some kinds of corruption. Every call here turns such a panic into an [`EngineError`], after
//! which the caller stops using the engine. This needs unwinding: with `panic = "abort"` the whole process
//! would abort.
//!
//! If sled cannot write the file of a large page, it never releases its log reservation. The next flush or
//! uncached read can then block forever while holding a lock that all sled databases in the process share.
//! After a failed write, this engine therefore refuses all reads, writes and flushes.

use std::{
    fs, io, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_types::error::panic_text;
use sled::{Db, IVec, Tree};

use super::{
    Batch, Engine, EngineError, Pair, Pairs,
    eviction::{Evictor, NO_CAPACITY},
    placeholders,
};
use crate::{io_error::io_error_in_panic, sled_lock};

/// The size of sled's log segments. sled moves a page that is larger than a quarter of a segment to a
/// separate file, which it rewrites on every change. A page holds up to 17 of the state's 4 KiB blocks.
const SEGMENT_BYTES: usize = 2 << 20;

/// sled reads whole pages. Reading a page with values above this size can take a millisecond or more.
const LARGE_VALUE_BYTES: usize = 32 << 10;

/// One byte of padding is written per this many bytes of large values: see [`SledEngine::pad_log`].
const BYTES_PER_PADDING_BYTE: usize = 4;

/// The maximum size of one padding write. sled could move a larger value to a separate file, where it would
/// not help to fill the segment.
const PADDING_BYTES_MAX: usize = SEGMENT_BYTES / 8;

/// A sled database in its own directory.
pub struct SledEngine {
    db: Db,
    evictor: Evictor,
    padding: Tree,
    /// Whether a large value has been read or written. Opening the state reads every block, so the flag also
    /// covers values written before a restart.
    has_large_values: AtomicBool,
    /// The error from the first failed write. Writes hold the lock exclusively, so that no other call can
    /// enter sled before the error is recorded.
    failure: RwLock<Option<EngineError>>,
    // Must follow the other handles of the database.
    _closer: Closer,
    // Must come last, so that the database is closed before its files are removed.
    directory: Directory,
}

impl SledEngine {
    /// Opens or creates the database in the directory `path`. A page is evicted from sled's cache by the time
    /// `cache_bytes` of other data have been read or written.
    pub fn open(path: &Path, cache_bytes: u64) -> Result<SledEngine, EngineError> {
        sled_lock::wait(path).map_err(super::failed("open the state"))?;
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(NO_CAPACITY)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None);
        let db = guarded("open", || config.open())?;
        let directory = Directory { path: path.to_owned(), remove: AtomicBool::new(false) };
        let evictor = guarded("open", || Evictor::open(&db, cache_bytes))?;
        guarded("open", || placeholders::remove_leftovers(&db))?;
        let padding = guarded("open", || db.open_tree("padding"))?;
        Ok(SledEngine {
            _closer: Closer(Some(db.clone())),
            db,
            evictor,
            padding,
            has_large_values: AtomicBool::new(false),
            failure: RwLock::default(),
            directory,
        })
    }

    /// Calls sled, unless a write has failed.
    fn call<T>(&self, what: &str, call: impl FnOnce() -> sled::Result<T>) -> Result<T, EngineError> {
        let failure = self.failure.read();
        failure.as_ref().map_or_else(|| guarded(what, call), |failure| Err(failure.duplicate()))
    }

    /// Like [`SledEngine::call`], for a write. Records its failure.
    fn change(&self, write: impl FnOnce() -> sled::Result<()>) -> Result<(), EngineError> {
        let mut failure = self.failure.write();
        match &*failure {
            Some(failure) => Err(failure.duplicate()),
            None => guarded("write", write).inspect_err(|error| *failure = Some(error.duplicate())),
        }
    }

    /// Accounts for a value that passes through sled's cache.
    fn record(&self, value: &[u8]) -> Result<(), EngineError> {
        if value.len() > LARGE_VALUE_BYTES {
            self.has_large_values.store(true, Ordering::Relaxed);
        }
        self.call("trim the cache of", || self.evictor.record(value.len()))
    }

    /// Returns the total size of the large values that a batch writes or deletes.
    fn large_bytes(&self, batch: &Batch) -> sled::Result<usize> {
        let mut total = 0;
        for (key, value) in batch.ops() {
            let bytes = match value {
                Some(value) => value.len(),
                None if self.has_slow_reads() => self.db.get(key)?.map_or(0, |value| value.len()),
                None => 0,
            };
            total += if bytes > LARGE_VALUE_BYTES { bytes } else { 0 };
        }
        Ok(total)
    }

    /// Appends garbage to sled's log, so that sled deletes the files of replaced pages.
    ///
    /// sled stores each large page in a separate file, and deletes obsolete files only when the current log
    /// segment is full. A large page adds just a few bytes to the segment, so the segment fills very slowly.
    /// Without padding, large values occupy three times their size on disk, and deleting them increases disk
    /// usage further.
    fn pad_log(&self, bytes: usize) -> sled::Result<()> {
        for padding in vec![0; bytes].chunks(PADDING_BYTES_MAX) {
            self.padding.insert("padding", padding)?;
            self.padding.remove("padding")?;
        }
        Ok(())
    }

    /// Accounts for a pair that was read, and converts it without copying.
    fn loaded(&self, key: IVec, value: IVec) -> Result<Pair, EngineError> {
        self.record(&value)?;
        Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
    }

    /// Sets whether dropping the engine removes its directory.
    pub(super) fn remove_when_dropped(&self, remove: bool) {
        self.directory.remove.store(remove, Ordering::SeqCst);
    }
}

impl Engine for SledEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.call("read", || self.db.get(key))?;
        found.map(|value| self.record(&value).map(|()| Bytes::from_owner(value))).transpose()
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        let found = self.call("search", || self.db.range(..=key).next_back().transpose())?;
        found.map(|(key, value)| self.loaded(key, value)).transpose()
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_> {
        if from >= to {
            return Box::new(std::iter::empty());
        }
        let mut pairs = self.db.range(from.to_vec()..to.to_vec());
        Box::new(std::iter::from_fn(move || {
            let pair = self.call("scan", || pairs.next().transpose()).transpose()?;
            Some(pair.and_then(|(key, value)| self.loaded(key, value)))
        }))
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let mut writes = sled::Batch::default();
        for (key, value) in batch.ops() {
            match value {
                Some(value) => writes.insert(&key[..], &value[..]),
                None => writes.remove(&key[..]),
            }
        }
        let large_bytes = self.call("write", || self.large_bytes(batch))?;
        self.change(|| {
            placeholders::insert(&self.db, batch, &mut writes)?;
            self.db.apply_batch(writes)?;
            self.pad_log(large_bytes / BYTES_PER_PADDING_BYTE)
        })?;
        batch.ops().iter().filter_map(|(_, value)| value.as_ref()).try_for_each(|value| self.record(value))
    }

    fn has_slow_reads(&self) -> bool {
        self.has_large_values.load(Ordering::Relaxed)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.call("flush", || self.db.flush().map(drop))
    }

    fn size(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}

impl Drop for SledEngine {
    /// Leaks the database after a failed write, because sled's destructor flushes and could block forever.
    /// The files then stay locked until the process exits. No leak is needed if sled has recorded the error
    /// too, because the flush then fails at once.
    fn drop(&mut self) {
        if self.failure.get_mut().is_none() || self.db.context.global_error().is_err() {
            return;
        }
        mem::forget(self.db.clone());
        // Truncate the file: it is still open, so removing it would not free its space.
        if self.directory.remove.load(Ordering::SeqCst)
            && let Err(error) = fs::File::create(self.directory.path.join("db"))
        {
            tracing::warn!(%error, "cannot truncate the old state: its space is freed when the process exits");
        }
    }
}

/// The last handle of a database. sled's destructor panics if its fsync fails.
struct Closer(Option<Db>);

impl Drop for Closer {
    fn drop(&mut self) {
        // The panic hook reports the failure, and the Raft log has every entry that the state may lack.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(self.0.take())));
    }
}

/// The directory of an engine. Dropping it removes the files if the engine was replaced, or never
/// adopted.
struct Directory {
    path: PathBuf,
    remove: AtomicBool,
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.remove.load(Ordering::SeqCst)
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            let path = self.path.display();
            tracing::warn!(%path, %error, "cannot remove the old state files: will retry on the next start");
        }
    }
}

/// Calls sled and converts any error or panic to an [`EngineError`]. `what` completes the message "cannot …
/// the state".
fn guarded<T>(what: &str, call: impl FnOnce() -> sled::Result<T>) -> Result<T, EngineError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(failed(what, error)),
        Err(panic) => Err(panicked(what, panic_text(&*panic))),
    }
}

/// Converts a sled error. An I/O error means damage if it does not come from the operating system: sled
/// creates such errors itself when a file has unexpected contents.
fn failed(what: &str, error: sled::Error) -> EngineError {
    match error {
        sled::Error::Io(error) if !is_from_sled(&error) => super::failed(&format!("{what} the state"))(error),
        error => EngineError::Damaged(format!("sled failed to {what} the state: {error}")),
    }
}

fn is_from_sled(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, Other, UnexpectedEof};
    error.raw_os_error().is_none() && matches!(error.kind(), Other | InvalidData | UnexpectedEof)
}

/// Converts a sled panic.
fn panicked(what: &str, message: &str) -> EngineError {
    match io_error_in_panic(message) {
        Some(error) => super::failed(&format!("{what} the state"))(error),
        None => EngineError::Damaged(format!("sled panicked while trying to {what} the state: {message}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_io(error: EngineError) -> bool {
        matches!(error, EngineError::Io { .. })
    }

    fn blocks(keys: std::ops::Range<u32>) -> Batch {
        let mut batch = Batch::default();
        keys.for_each(|key| batch.put(key.to_be_bytes().to_vec(), vec![1; 4096]));
        batch
    }

    #[test]
    fn new_blocks_take_little_more_than_their_size() {
        let dir = tempfile::tempdir().unwrap();
        let engine = SledEngine::open(dir.path(), 8 << 20).unwrap();
        (0..40).for_each(|mib| engine.write(&blocks(mib * 256..(mib + 1) * 256)).unwrap());
        engine.flush().unwrap();
        assert!(engine.size() < 56 << 20, "40 MiB take {} MiB", engine.size() >> 20);
    }

    #[test]
    fn a_crash_before_a_batch_leaves_no_placeholder() {
        let dir = tempfile::tempdir().unwrap();
        let lengths = |engine: &SledEngine| {
            Vec::from_iter(engine.scan(b"", &[0xff; 3]).map(|pair| pair.unwrap().1.len()))
        };
        let engine = SledEngine::open(dir.path(), 8 << 20).unwrap();
        engine.write(&blocks(0..50)).unwrap();
        placeholders::insert(&engine.db, &blocks(40..100), &mut sled::Batch::default()).unwrap();
        assert!(lengths(&engine).contains(&0));
        drop(engine);
        assert_eq!(lengths(&SledEngine::open(dir.path(), 8 << 20).unwrap()), [4096; 50]);
    }

    #[test]
    fn deleting_large_values_frees_disk_space() {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = SledEngine::open(dir.path(), 8 << 20).expect("sled opens");
        let size_after = |change: fn(&mut Batch, Vec<u8>)| {
            for key in 0..100 {
                let mut batch = Batch::default();
                change(&mut batch, vec![key]);
                engine.write(&batch).expect("written");
            }
            engine.flush().expect("flushed");
            engine.size() >> 20
        };
        let written = size_after(|batch, key| batch.put(key, vec![1; 1 << 20]));
        let deleted = size_after(|batch, key| batch.delete(key));
        assert!(
            written < 200 && deleted < written,
            "disk usage is {written} MiB after writing 100 MiB, and {deleted} MiB after deleting it"
        );
    }

    /// Regression: the flush or the destructor blocked forever, and so did every other database's writes.
    #[test]
    fn a_failed_write_of_a_large_value_blocks_nothing() {
        let write_large = |engine: &SledEngine| {
            let mut batch = Batch::default();
            batch.put("key", vec![0; 1 << 20]);
            engine.write(&batch)
        };
        let (done, is_done) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            let dir = tempfile::tempdir().expect("a directory");
            let open = |name| SledEngine::open(&dir.path().join(name), 8 << 20).expect("sled opens");
            let (failing, other) = (open("failing"), open("other"));
            fs::remove_dir(dir.path().join("failing/blobs")).expect("sled's directory for large pages");
            assert!(is_io(write_large(&failing).expect_err("the write fails")));
            assert!(is_io(failing.flush().expect_err("the flush fails")));
            assert!(is_io(failing.get(b"key").expect_err("the read fails")));
            let file =
                fs::File::options().write(true).open(dir.path().join("failing/db")).expect("sled's log");
            file.set_len(64 << 20).expect("a long log");
            failing.remove_when_dropped(true);
            drop(failing);
            // sled's threads may still write the buffer that was in flight, at the start of the file.
            let left = file.metadata().expect("a size").len();
            assert!(left <= 1 << 20, "the leaked file still has {left} bytes");
            done.send(write_large(&other))
        });
        let written = is_done.recv_timeout(std::time::Duration::from_secs(30)).expect("nothing blocks");
        written.expect("the other database works");
    }

    #[test]
    fn reads_count_as_slow_once_there_is_a_large_value() {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = SledEngine::open(dir.path(), 1 << 20).expect("sled opens");
        for (bytes, is_slow) in [(LARGE_VALUE_BYTES, false), (LARGE_VALUE_BYTES + 1, true)] {
            let mut batch = Batch::default();
            batch.put("key", vec![0; bytes]);
            engine.write(&batch).expect("written");
            assert_eq!(engine.has_slow_reads(), is_slow);
        }
    }

    #[test]
    fn os_errors_are_not_treated_as_corruption() {
        let no_space = 28;
        let io = |error| is_io(failed("open", sled::Error::Io(error)));
        assert!(io(io::Error::from_raw_os_error(no_space)));
        assert!(io(io::Error::new(io::ErrorKind::PermissionDenied, "copied by sled, without a code")));
        assert!(!io(io::Error::new(io::ErrorKind::UnexpectedEof, "sled found a short file")));
        assert!(!is_io(failed("open", sled::Error::Corruption { at: None, bt: () })));
    }

    #[test]
    fn a_panic_with_an_io_error_becomes_that_error() {
        fn write() -> sled::Result<()> {
            Err(io::Error::from_raw_os_error(28).into())
        }
        let refused = catch_unwind(|| write().expect("sled unwraps it"));
        let EngineError::Io { error, .. } = panicked("write", panic_text(&*refused.expect_err("a panic")))
        else {
            panic!("not an I/O error");
        };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(!is_io(panicked("open", "index out of bounds")));
    }
}
