//! The Raft log in a sled database (`--log-store sled`). It needs more time, memory and disk space than `wal`.
//!
//! Durability: sled's `flush` (`sync_file_range` on Linux) syncs neither metadata nor the disk's cache, so it is followed by a
//! `sync_data` on our own handle to sled's file. sled moves a page that is larger than a quarter of a segment
//! to a separate file in `blobs/`, which it never syncs. To prevent such moves, this store uses large
//! segments and splits values into chunks. A page holds at most about 27 chunks, which is well below a
//! quarter of a segment.
//!
//! sled has a fixed cost per value, so entries that are committed together are combined into *packs*.
//!
//! ```text
//! "c" | "p" | "v"                  committed position, purged position, vote: big endian
//! "o" | "n"                        the owner: 16 bytes; the number of synced groups: 8 bytes
//! "e" first:u64 chunk:u16          one chunk of the pack that begins with entry `first`
//! pack = crc32:u32 { term:u64 index:u64 length:u32 payload }*
//! ```
//!
//! The first release wrote neither "o" nor "n". A newer format adds a key, which this version refuses.
//!
//! The packs of a log are consecutive. A purge deletes a pack only if all its entries are purged. The file
//! never shrinks, because sled does not support shrinking it, but the space of deleted packs is reused.

use std::{
    fs::File,
    io, mem,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use parking_lot::{Mutex, RwLock};
use quorate_types::{LogId, error::panic_text};

use super::{
    Backend, LogOp, LogState, Owner, Record, check_owner, closed,
    codec::{self, Reader},
    damaged,
    queue::{Queue, QueuedLog},
    watermark::{Synced, Watermark},
};
use crate::{
    NewerFormat, sled_lock,
    storage::eviction::{Evictor, NO_CAPACITY},
};

/// The size of sled's segments. A page must fit in a quarter of a segment (2 MiB). A full page of 27 chunks
/// takes less than 1 MiB.
const SEGMENT_BYTES: usize = 8 << 20;
/// The maximum size of a chunk.
const CHUNK_BYTES: usize = 32 << 10;
/// The maximum size of a pack with several entries. Such a pack fits into one chunk, so that reading a single
/// entry stays cheap.
const PACK_BYTES: usize = 31 << 10;
/// The size of sled's page cache. It is small, because the layer above caches recent entries.
const CACHE_BYTES: u64 = 4 << 20;
/// A purge deletes about this many bytes in one batch, because sled loads all pages of a batch into memory.
const PURGE_BYTES: usize = 2 << 20;

/// Opens the log of `owner` in the existing directory `dir`. sled panics on some kinds of corruption; such a
/// panic is returned as an error.
pub(super) fn open(dir: &Path, owner: Owner) -> io::Result<QueuedLog> {
    let opened = catch_unwind(AssertUnwindSafe(|| open_store(dir, owner)));
    opened.unwrap_or_else(|panic| Err(damaged(format!("sled panicked: {}", panic_text(&*panic)))))
}

fn open_store(dir: &Path, owner: Owner) -> io::Result<QueuedLog> {
    let db = open_db(dir)?;
    let file = File::open(dir.join("db"))?;

    // The last writes of a killed process may exist only in the page cache.
    db.flush().map_err(io_error)?;
    file.sync_data()?;

    // Check the format first, so that a newer one is not reported as damage.
    refuse_newer(&db)?;
    let watermark = Watermark::open(dir)?;
    let evictor = Evictor::open(&db, CACHE_BYTES).map_err(io_error)?;
    let (written, first) = recover(&db, &evictor)?;
    watermark.check(Synced { records: written.groups, last: written.state.last })?;

    match get(&db, b"o", Reader::owner)? {
        Some(found) => check_owner(found, owner)?,
        None => drop(db.insert(b"o", codec::owner(owner).to_vec()).map_err(io_error)?),
    }

    let state = written.state;
    let is_of_first_release = written.groups == 0 && state.vote.is_some();
    let store = SledStore {
        db: RwLock::new(Some(Arc::new(Database { db, evictor }))),
        file,
        watermark,
        written: Mutex::new(written),
        is_of_first_release,
    };
    QueuedLog::threaded(Queue::new(Box::new(store), state, first))
}

fn open_db(dir: &Path) -> io::Result<sled::Db> {
    sled_lock::wait(dir)?;
    let config = sled::Config::new().path(dir).flush_every_ms(None);
    config.cache_capacity(NO_CAPACITY).segment_size(SEGMENT_BYTES).open().map_err(io_error)
}

/// Fails if the database has a key that this version does not know.
fn refuse_newer(db: &sled::Db) -> io::Result<()> {
    for key in db.range(.."e").keys().chain(db.range("f"..).keys()) {
        let key = key.map_err(io_error)?;
        if !matches!(*key, [b'c' | b'n' | b'o' | b'p' | b'v']) {
            return Err(NewerFormat(format!("the key \"{}\"", key.escape_ascii())).into());
        }
    }
    Ok(())
}

struct Database {
    db: sled::Db,
    /// Must be told about all entries that are read or written.
    evictor: Evictor,
}

struct SledStore {
    /// Read-locked for reads, and write-locked while a pack is replaced. `None` after `close`.
    db: RwLock<Option<Arc<Database>>>,
    /// Our own handle to sled's file, for syncing.
    file: File,
    watermark: Watermark,
    written: Mutex<Written>,
    is_of_first_release: bool,
}

impl Drop for SledStore {
    /// A log that has failed is not closed, and sled's destructor panics if its fsync fails.
    fn drop(&mut self) {
        let _ = catch_unwind(AssertUnwindSafe(|| self.close()));
    }
}

/// A summary of what has been written so far.
#[derive(Default)]
struct Written {
    state: LogState,
    /// The number of groups since the log was created.
    groups: u64,
}

/// Reads the log's state from the database and checks that no entry is missing. Also returns the index of the
/// first entry that is not purged, if any.
fn recover(db: &sled::Db, evictor: &Evictor) -> io::Result<(Written, Option<u64>)> {
    let purged = get(db, b"p", Reader::log_id)?;

    let mut first = None;
    let mut last: Option<LogId> = None;
    let mut pack = None;
    for key in db.scan_prefix(b"e").keys() {
        let start = first_entry(&key.map_err(io_error)?)?;
        if pack.replace(start) == Some(start) {
            // Another chunk of the same pack.
            continue;
        }

        // The first pack can begin with purged entries.
        let before = last.or(purged.filter(|purged| purged.index < start));
        if let Some(before) = before.filter(|before| before.index + 1 != start) {
            return Err(damaged(format!("entries {} to {} are missing", before.index + 1, start - 1)));
        }

        first.get_or_insert(purged.map_or(start, |purged| start.max(purged.index + 1)));
        last = read_pack(db, evictor, start)?.last().map(|record| record.at);
    }

    let vote = get(db, b"v", Reader::vote)?;
    let committed = get(db, b"c", Reader::log_id)?;
    let state = LogState { vote, committed, purged, last: last.or(purged) };
    let groups = get(db, b"n", Reader::u64)?.unwrap_or(0);
    Ok((Written { state, groups }, first))
}

impl SledStore {
    fn db(&self) -> io::Result<Arc<Database>> {
        self.db.read().clone().ok_or_else(closed)
    }

    /// Removes the entries from `next` on: shortens the pack that contains `next`, and deletes the
    /// packs after it.
    fn truncate(&self, db: &sled::Db, evictor: &Evictor, next: u64) -> io::Result<()> {
        // No reader may see a pack while its chunks are being replaced.
        let _exclusive = self.db.write();

        let first = pack_of(db, next)?;
        let mut kept = if first < next { read_pack(db, evictor, first)? } else { Vec::new() };
        kept.retain(|record| record.at.index < next);

        let mut batch = sled::Batch::default();
        remove_packs(db, &mut batch, first..u64::MAX)?;
        put_pack(&mut batch, &kept)?;
        db.apply_batch(batch).map_err(io_error)
    }
}

impl Backend for SledStore {
    fn commit(&self, ops: &[LogOp]) -> io::Result<()> {
        let Database { db, evictor } = &*self.db()?;
        let mut written = self.written.lock();

        // A truncation or a purge looks up packs in the database, so everything before it is written first.
        let mut batch = sled::Batch::default();
        let mut records = Vec::new();
        for op in ops {
            match op {
                LogOp::Append(appended) => records.extend_from_slice(appended),
                LogOp::Vote(vote) => batch.insert(b"v", codec::vote(*vote).to_vec()),
                LogOp::Committed(at) => batch.insert(b"c", codec::log_id(*at).to_vec()),
                LogOp::Truncate(last) => {
                    write(db, evictor, &mut batch, &mut records)?;
                    self.truncate(db, evictor, last.map_or(0, |last| last.index + 1))?;
                }
                LogOp::Purge(upto) => {
                    write(db, evictor, &mut batch, &mut records)?;
                    let has_more = written.state.last.is_some_and(|last| last.index > upto.index);
                    let end = if has_more { pack_of(db, upto.index + 1)? } else { u64::MAX };
                    purge_packs(db, evictor, &mut batch, end)?;
                    batch.insert(b"p", codec::log_id(*upto).to_vec());
                }
            }
            written.state.apply(op);
        }

        written.groups += 1;
        batch.insert(b"n", &written.groups.to_be_bytes());
        write(db, evictor, &mut batch, &mut records)?;

        // `flush` does not sync the disk's cache. Raise the watermark last, so that it is never ahead of the disk.
        db.flush().map_err(io_error)?;
        self.file.sync_data()?;
        self.watermark.raise(Synced { records: written.groups, last: written.state.last });
        Ok(())
    }

    fn read(&self, index: u64) -> io::Result<Vec<Record>> {
        let db = self.db.read();
        let Database { db, evictor } = db.as_deref().ok_or_else(closed)?;
        read_pack(db, evictor, pack_of(db, index)?)
    }

    fn size(&self) -> u64 {
        self.db().and_then(|open| open.db.size_on_disk().map_err(io_error)).unwrap_or(0)
    }

    fn is_of_first_release(&self) -> bool {
        self.is_of_first_release
    }

    fn close(&self) -> io::Result<()> {
        drop(self.db.write().take());
        Ok(())
    }
}

/// Writes the pending changes and entries as one atomic batch.
fn write(
    db: &sled::Db,
    evictor: &Evictor,
    batch: &mut sled::Batch,
    records: &mut Vec<Record>,
) -> io::Result<()> {
    for pack in codec::split_into_packs(records, PACK_BYTES) {
        put_pack(batch, pack)?;
    }
    db.apply_batch(mem::take(batch)).map_err(io_error)?;
    evictor.record(size_of_records(&mem::take(records))).map_err(io_error)
}

fn size_of_records(records: &[Record]) -> usize {
    records.iter().map(|record| size_of::<Record>() + record.payload.len()).sum()
}

fn key(first: u64, chunk: u16) -> [u8; 11] {
    let mut key = [b'e'; 11];
    key[1..9].copy_from_slice(&first.to_be_bytes());
    key[9..].copy_from_slice(&chunk.to_be_bytes());
    key
}

/// Decodes the index of a pack's first entry from a chunk key.
fn first_entry(key: &[u8]) -> io::Result<u64> {
    let wrong = || damaged(format!("malformed entry key {key:?}"));
    let (first, _chunk) = key.get(1..).and_then(<[u8]>::split_first_chunk).ok_or_else(wrong)?;
    Ok(u64::from_be_bytes(*first))
}

/// Returns the first index of the pack that contains entry `index`, or `index` itself if there is no such
/// pack.
fn pack_of(db: &sled::Db, index: u64) -> io::Result<u64> {
    let found = db.range(key(0, 0)..=key(index, u16::MAX)).keys().next_back();
    found.map_or(Ok(index), |key| first_entry(&key.map_err(io_error)?))
}

/// Adds a pack to a batch, unless the pack is empty.
fn put_pack(batch: &mut sled::Batch, records: &[Record]) -> io::Result<()> {
    let Some(first) = records.first() else { return Ok(()) };
    for (number, chunk) in codec::encode_pack(records)?.chunks(CHUNK_BYTES).enumerate() {
        let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "an entry is larger than 2 GiB");
        batch.insert(&key(first.at.index, number.try_into().map_err(too_long)?), chunk);
    }
    Ok(())
}

/// Removes the packs that begin in `range`.
fn remove_packs(db: &sled::Db, batch: &mut sled::Batch, range: Range<u64>) -> io::Result<()> {
    for key in db.range(key(range.start, 0)..key(range.end, 0)).keys() {
        batch.remove(key.map_err(io_error)?);
    }
    Ok(())
}

/// Removes the packs that begin before `end`, and leaves the last of those removals in `batch`. Each earlier batch is a
/// complete, shorter purge, so a crash between two of them leaves a valid log.
fn purge_packs(db: &sled::Db, evictor: &Evictor, batch: &mut sled::Batch, end: u64) -> io::Result<()> {
    let mut bytes = 0;
    let mut previous = None;
    for chunk in db.range(key(0, 0)..key(end, 0)) {
        let (key, value) = chunk.map_err(io_error)?;
        let pack = first_entry(&key)?;

        if let Some(complete) = previous.replace(pack).filter(|previous| *previous != pack)
            && bytes >= PURGE_BYTES
            && let Some(last) = read_pack(db, evictor, complete)?.last()
        {
            batch.insert(b"p", codec::log_id(last.at).to_vec());
            db.apply_batch(mem::take(batch)).map_err(io_error)?;
            evictor.record(mem::take(&mut bytes)).map_err(io_error)?;
        }

        batch.remove(key);
        bytes += value.len();
    }
    Ok(())
}

/// Reads the pack that begins with entry `first`, and checks that it is complete.
fn read_pack(db: &sled::Db, evictor: &Evictor, first: u64) -> io::Result<Vec<Record>> {
    let mut bytes = Vec::new();
    for chunk in db.scan_prefix(&key(first, 0)[..9]).values() {
        bytes.extend_from_slice(&chunk.map_err(io_error)?);
    }
    evictor.record(bytes.len()).map_err(io_error)?;
    let records = codec::decode_pack(bytes.into())?;

    if records.is_empty() {
        return Err(damaged(format!("the pack that starts at entry {first} is empty")));
    }
    match (first..).zip(&records).find(|(index, record)| record.at.index != *index) {
        Some((index, record)) => {
            Err(damaged(format!("entry {index} is missing: found {} instead", record.at)))
        }
        None => Ok(records),
    }
}

fn get<T>(db: &sled::Db, key: &[u8], read: fn(&mut Reader) -> io::Result<T>) -> io::Result<Option<T>> {
    let value = db.get(key).map_err(io_error)?;
    value.map(|value| read(&mut Reader::new(value.to_vec().into()))).transpose()
}

fn io_error(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        sled::Error::Corruption { .. } => damaged(error.to_string()),
        error => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests;
