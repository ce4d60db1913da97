//! The default log: a write-ahead log in preallocated segment files.
//!
//! Committing a group of operations costs one `fdatasync`, and one more if it continues in the next segment.
//! Segments are filled with zeros in advance, so that a sync does not have to update the file system's
//! metadata. While groups are large, their space is only reserved.
//!
//! ```text
//! 00000000000000000001.log   frames (see `frame`), then zeros; sizes double from 1 to 16 MiB
//! 00000000000000000002.log   prepared by a separate thread when the segment before it is half full
//! LOCK                       locked while the log is open
//! SYNCED                     how far the log was synced (see `watermark`)
//! ```
//!
//! Each segment begins with the state of the log at that point. Segments are removed, oldest first, once a
//! durable purge covers all of their entries. The `recover` module distinguishes a torn write from damage.
//!
//! Segment files are never reused, because a leftover frame could not be distinguished from a torn one.
//! `docs/adr/0011-write-ahead-log.md` explains why Quorate does not use an existing crate.

mod frame;
mod index;
mod recover;
mod segment;

use std::{
    collections::VecDeque,
    fs::{File, TryLockError},
    io, mem,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    thread::{self, JoinHandle},
};

use parking_lot::{Mutex, RwLock};
use quorate_types::error::panic_text;

pub(super) use self::segment::Sizes;
use self::{
    frame::{ENTRY_BYTES, SECTOR, SegmentHeader},
    index::{FrameLocation, Index},
    recover::{FIRST_SEGMENT, Recovered},
    segment::Segment,
};
use super::{
    Backend, LogOp, LogState, Owner, Record, closed,
    queue::{Queue, QueuedLog},
    watermark::{Synced, Watermark},
};
use crate::FileLock;

/// The sizes of segments. They start small, so that a short log takes little space. The maximum is large
/// enough that new segments are rarely needed, and small enough that a purge frees space promptly.
pub(super) const SIZES: Sizes = Sizes { first: 1 << 20, max: 16 << 20 };

/// The maximum size of a frame's entries. Frames are kept small because reading one entry requires reading
/// its whole frame. A larger entry gets its own frame.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// Closed frames are written out once they total this many bytes, even if their group is incomplete.
const WRITE_BYTES: usize = 1 << 20;

/// If a sync covers this much on average, filling a segment with zeros costs more than it saves.
const LARGE_GROUP_BYTES: usize = 64 << 10;

const LOCK_FILE: &str = "LOCK";

/// Opens the log of `owner` in the existing directory `dir`.
pub(super) fn open(dir: &Path, owner: Owner, sizes: Sizes) -> io::Result<QueuedLog> {
    let (wal, state, first) = open_wal(dir, owner, sizes)?;
    QueuedLog::threaded(Queue::new(Box::new(wal), state, first))
}

/// Opens the backend. Returns it with the state of the log and the index of the first entry, if
/// any.
fn open_wal(dir: &Path, owner: Owner, sizes: Sizes) -> io::Result<(Wal, LogState, Option<u64>)> {
    // Lock first, because recovery rewrites the end of the log.
    let lock = lock(dir)?;

    let watermark = Watermark::open(dir)?;
    let recovered = recover::recover(dir, owner, &watermark)?;
    let Recovered { state, index, segments: mut older, next_frame, lacks_owner, .. } = recovered;

    // Quorate's first release wrote neither an owner nor a watermark. Check both, because a later release may have
    // appended to a segment whose header has no owner.
    let is_of_first_release = lacks_owner && watermark.is_unset();

    // The oldest frame can begin with purged entries.
    let first_unpurged = state.purged.map_or(0, |at| at.index + 1);
    let first = index.first().map(|frame| frame.first.max(first_unpurged));

    // Continue in the newest segment. A new log has none yet.
    let is_new = older.is_empty();
    let current = match older.pop_back() {
        Some(newest) => newest,
        None => Segment::create(dir, FIRST_SEGMENT, sizes.first)?,
    };
    let mut writer = Writer {
        owner,
        segments: Segments { dir: dir.to_owned(), sizes, older, current, syncs: 0, next: None },
        watermark,
        unwritten: Vec::new(),
        frame: OpenFrame::new(state),
        next_frame,
        group: next_frame,
    };
    if is_new {
        writer.begin_segment()?;
    }

    if state.purged.is_some() {
        // Finish removing purged segments, in case a crash interrupted the removal. A log that was never
        // purged must keep its first segment even if it has no entries: recovery uses it as proof that no
        // segment is missing.
        writer.segments.remove_purged(&index);
    }

    let bytes = AtomicU64::new(writer.segments.used());
    let writer = Mutex::new(Some((writer, lock)));
    let wal = Wal { writer, index: RwLock::new(index), bytes, is_of_first_release };
    Ok((wal, state, first))
}

fn lock(dir: &Path) -> io::Result<FileLock> {
    let file = File::options().create(true).append(true).open(dir.join(LOCK_FILE))?;
    FileLock::new(file).map_err(|error| match error {
        TryLockError::WouldBlock => io::Error::new(io::ErrorKind::WouldBlock, "another process has it open"),
        TryLockError::Error(error) => error,
    })
}

struct Wal {
    /// The writer, and the lock on the directory. `None` after `close`.
    writer: Mutex<Option<(Writer, FileLock)>>,
    index: RwLock<Index>,
    /// The total size of all frames in bytes.
    bytes: AtomicU64,
    is_of_first_release: bool,
}

impl Backend for Wal {
    fn commit(&self, ops: &[LogOp]) -> io::Result<()> {
        let mut guard = self.writer.lock();
        let (writer, _) = guard.as_mut().ok_or_else(closed)?;
        writer.commit(ops, &self.index)?;
        self.bytes.store(writer.segments.used(), Ordering::Relaxed);
        Ok(())
    }

    fn read(&self, index: u64) -> io::Result<Vec<Record>> {
        let frame = self.index.read().find(index);
        frame.map_or_else(|| Ok(Vec::new()), |frame| frame.read())
    }

    fn size(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn is_of_first_release(&self) -> bool {
        self.is_of_first_release
    }

    fn close(&self) -> io::Result<()> {
        drop(self.writer.lock().take());
        Ok(())
    }
}

/// Encodes operations as frames and writes them.
struct Writer {
    owner: Owner,
    segments: Segments,
    watermark: Watermark,
    /// Closed frames that are waiting to be written to the current segment.
    unwritten: Vec<u8>,
    frame: OpenFrame,
    /// The number of the next frame.
    next_frame: u64,
    /// The number of the first frame that is not synced.
    group: u64,
}

/// The frame that is being filled.
struct OpenFrame {
    body: Vec<u8>,
    /// The indexes of the frame's first and last entries.
    entries: Option<(u64, u64)>,
    /// The state of the log after this frame.
    state: LogState,
    /// The state of the log before this frame.
    before: LogState,
}

impl OpenFrame {
    fn new(state: LogState) -> OpenFrame {
        OpenFrame { body: Vec::new(), entries: None, state, before: state }
    }

    fn add(&mut self, op: &LogOp) -> io::Result<()> {
        self.state.apply(op);
        frame::put_op(&mut self.body, op)
    }

    /// Whether an entry can be added: it must directly follow the frame's last entry, and there must be room.
    fn fits(&self, record: &Record) -> bool {
        let bytes = self.body.len() + ENTRY_BYTES + record.payload.len();
        let follows = self.entries.is_none_or(|(_, last)| last.checked_add(1) == Some(record.at.index));
        follows && (self.body.is_empty() || bytes <= FRAME_BYTES_MAX)
    }

    fn add_entry(&mut self, record: &Record) -> io::Result<()> {
        let index = record.at.index;
        debug_assert!(
            self.state.last.is_none_or(|last| last.index + 1 == index),
            "entry {index} does not follow {:?}",
            self.state.last
        );

        let first = self.entries.map_or(index, |(first, _)| first);
        self.entries = Some((first, index));
        self.state.last = Some(record.at);
        frame::put_entry(&mut self.body, record)
    }
}

impl Writer {
    /// Writes the operations, and syncs them together. This is a group commit, which is unrelated to Raft's commit.
    fn commit(&mut self, ops: &[LogOp], index: &RwLock<Index>) -> io::Result<()> {
        for op in ops {
            match op {
                LogOp::Append(records) => self.append(records, index)?,
                LogOp::Vote(_) | LogOp::Committed(_) => self.frame.add(op)?,
                LogOp::Truncate(_) | LogOp::Purge(_) => {
                    // Close the frame first, so that the index has all entries that the operation
                    // can remove.
                    self.close_frame(index)?;
                    self.frame.add(op)?;
                    index.write().apply(op);
                }
            }
        }

        self.close_frame(index)?;
        self.sync()?;
        debug_assert!(self.unwritten.is_empty(), "a sync must leave no frame unwritten");
        debug_assert_eq!(self.frame.before, self.frame.state, "every operation must be in a closed frame");

        // Remove segments only now that the purge is durable. Otherwise recovery would miss their entries.
        if ops.iter().any(|op| matches!(op, LogOp::Purge(_))) {
            self.segments.remove_purged(&index.read());
        }

        self.segments.prepare_next();
        Ok(())
    }

    /// Adds entries to the open frame, and begins a new frame when one does not fit. They are durable only after a sync.
    fn append(&mut self, records: &[Record], index: &RwLock<Index>) -> io::Result<()> {
        for record in records {
            if !self.frame.fits(record) {
                self.close_frame(index)?;
            }
            self.frame.add_entry(record)?;
        }
        Ok(())
    }

    /// Closes the open frame. It goes to the next segment if it does not fit into the current one.
    fn close_frame(&mut self, index: &RwLock<Index>) -> io::Result<()> {
        if self.frame.body.is_empty() {
            return Ok(());
        }

        // Sync a segment before leaving it, because recovery accepts a torn write only in the newest one.
        let size = frame::size(self.frame.body.len());
        if self.segments.current.free() < self.unwritten.len() + size {
            self.sync()?;
            self.segments.advance(size)?;
            self.begin_segment()?;
        }

        let offset = self.segments.current.used + self.unwritten.len();
        frame::encode(&mut self.unwritten, self.next_frame, self.group, &self.frame.body)?;
        self.next_frame += 1;

        // The index may point to an unwritten frame: readers get its entries from the queue until the group is synced.
        if let Some((first, last)) = self.frame.entries.take() {
            let current = &self.segments.current;
            let location = FrameLocation {
                first,
                last,
                segment: current.number,
                file: current.file.clone(),
                offset,
                length: self.frame.body.len(),
            };
            index.write().push(location);
        }

        self.frame.body.clear();
        self.frame.before = self.frame.state;

        if self.unwritten.len() >= WRITE_BYTES {
            self.write()?;
        }
        Ok(())
    }

    fn begin_segment(&mut self) -> io::Result<()> {
        debug_assert_eq!(self.segments.current.used, 0, "the header must be the first frame of its segment");
        debug_assert_eq!(self.group, self.next_frame, "the frames of earlier segments must be synced");

        let segment = self.segments.current.number;
        let header = SegmentHeader { segment, owner: Some(self.owner), state: self.frame.before };
        let body = frame::segment_header(&header);

        frame::encode(&mut self.unwritten, self.next_frame, self.group, &body)?;
        self.next_frame += 1;
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        self.segments.current.write(&self.unwritten)?;
        self.unwritten.clear();

        // Free the memory that an unusually large entry needed.
        self.unwritten.shrink_to(2 * WRITE_BYTES);
        self.frame.body.shrink_to(WRITE_BYTES);
        Ok(())
    }

    /// Writes the closed frames, and waits until they are on disk.
    fn sync(&mut self) -> io::Result<()> {
        let is_all_synced = self.group >= self.next_frame;
        if is_all_synced {
            return Ok(());
        }

        self.write()?;
        self.segments.current.file.sync_data()?;
        self.segments.syncs += 1;
        self.group = self.next_frame;

        // Raise the watermark last. If it were ahead of the disk, a crash would look like a loss of entries.
        self.watermark.raise(Synced { records: self.next_frame, last: self.frame.before.last });
        Ok(())
    }
}

struct Segments {
    dir: PathBuf,
    sizes: Sizes,
    /// The full segments, oldest first.
    older: VecDeque<Segment>,
    /// The segment that new frames are written to.
    current: Segment,
    /// How often the current segment has been synced.
    syncs: usize,
    /// The thread that creates the next segment.
    next: Option<JoinHandle<io::Result<Segment>>>,
}

impl Segments {
    /// The size of all written frames.
    fn used(&self) -> u64 {
        self.older.iter().chain([&self.current]).map(|segment| segment.used as u64).sum()
    }

    /// Makes the next segment the current one. The new segment has space for a header and a frame of `size`
    /// bytes.
    fn advance(&mut self, size: usize) -> io::Result<()> {
        let needed = size + SECTOR;
        let prepared = match self.take_next()? {
            Some(too_small) if too_small.size < needed => {
                too_small.remove()?;
                None
            }
            prepared => prepared,
        };

        let number = self.current.number + 1;
        let next = match prepared {
            Some(prepared) => prepared,
            None => Segment::create(&self.dir, number, self.sizes.next(self.current.size, needed))?,
        };
        debug_assert_eq!(next.number, number, "segments must be consecutive");

        let full = mem::replace(&mut self.current, next);
        self.older.push_back(full);
        self.syncs = 0;
        Ok(())
    }

    /// Starts creating the next segment if the current one is half full.
    fn prepare_next(&mut self) {
        if self.next.is_some() || self.current.free() > self.current.size / 2 {
            return;
        }

        let dir = self.dir.clone();
        let number = self.current.number + 1;
        let size = self.sizes.next(self.current.size, 0);
        let has_large_groups = self.syncs > 1 && self.current.used / self.syncs >= LARGE_GROUP_BYTES;
        let create = if has_large_groups { Segment::reserve } else { Segment::create };
        let create = move || create(&dir, number, size);

        // If no thread can be started, `advance` creates the segment.
        self.next = thread::Builder::new().name("raft-log-next".into()).spawn(create).ok();
    }

    /// Waits for the next segment. Returns `None` if none was prepared or the attempt failed, for
    /// example because the disk was full. `advance` then tries again.
    fn take_next(&mut self) -> io::Result<Option<Segment>> {
        let Some(creator) = self.next.take() else { return Ok(None) };
        match creator.join() {
            Ok(Ok(segment)) => Ok(Some(segment)),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot prepare the next segment of the Raft log");
                Ok(None)
            }
            Err(panic) => Err(io::Error::other(panic_text(&*panic))),
        }
    }

    /// Removes the segments whose entries are all purged. If one cannot be removed, the next purge
    /// tries again.
    fn remove_purged(&mut self, index: &Index) {
        let needed = index.first().map_or(self.current.number, |frame| frame.segment);
        while let Some(purged) = self.older.front().filter(|segment| segment.number < needed) {
            if let Err(error) = purged.remove() {
                tracing::warn!(segment = purged.name(), %error, "cannot remove a purged segment");
                return;
            }
            self.older.pop_front();
        }
    }
}

impl Drop for Segments {
    /// Joins the thread that creates the next segment, so that a reopened log never sees a partial
    /// file.
    fn drop(&mut self) {
        let _ = self.take_next();
    }
}

#[cfg(test)]
mod tests;
