//! Raft log stores: one trait, [`RaftLog`], with three implementations that pass the same test
//! suite.
//!
//! The log stores votes, and entries with opaque payloads. It does not depend on openraft. Readers see a
//! change as soon as the call returns. Changes reach the disk in the order of the calls, and a [`Completion`]
//! reports when all earlier changes are durable.
//!
//! ```text
//! append, save_vote, …  ──> queue: checks the call and queues the change
//!                               │     (view: the log as readers see it, queued changes included)
//!                               │ a writer thread commits everything that is queued as one group
//!                               ▼
//!                           trait Backend: one write and one sync per group
//!                           (wal, sled_store or memory)
//! ```
//!
//! The first backend error is fatal: every later call returns it. In particular, a failed sync is never
//! retried, because the kernel may have dropped the pages that it could not write (Rebello et al., "Can
//! Applications Recover from fsync Failures?", USENIX ATC 2020).

mod codec;
mod memory;
mod open;
mod queue;
mod sled_store;
mod view;
mod wal;
mod watermark;

use std::{fmt, io, ops::Range};

use bytes::Bytes;
use quorate_types::LogId;

pub use self::{
    memory::{Disk, Image, WriteFault},
    open::{Kind, OpenError, lacks_watermark, open},
    queue::Queue,
};

/// The member that a log belongs to.
///
/// The log itself stores its owner, because a member that started on another member's log would inherit that
/// member's votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    pub cluster_id: u64,
    pub node_id: u64,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster {}", self.node_id, self.cluster_id)
    }
}

/// A log entry with an encoded payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub at: LogId,
    /// The payload, opaque to the log.
    pub payload: Bytes,
}

/// A member's vote. Losing it would allow two leaders in one term (Raft paper, section 5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    pub term: u64,
    /// The candidate that got the vote, or the leader if `committed` is set.
    pub node_id: u64,
    /// Whether the candidate is known to have won the election.
    pub committed: bool,
}

/// The state of a log, excluding its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    pub vote: Option<Vote>,
    /// A position that is known to be committed. It is a hint for recovery and may be outdated.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The last entry, or `purged` if the log is empty.
    pub last: Option<LogId>,
}

/// A callback that reports durability.
///
/// It is called exactly once, from any thread: with `Ok` when everything submitted before it is durable, or
/// with an error, which is fatal to the log. If the method that takes the callback fails, the callback gets
/// that error too.
pub type Completion = Box<dyn FnOnce(io::Result<()>) + Send + 'static>;

/// Runs the work that it is given, exactly once, and measures how long it takes. This crate has no clock.
pub type Stopwatch = Box<dyn Fn(&mut dyn FnMut()) + Send + Sync>;

/// A durable Raft log.
///
/// No method waits for a sync, except [`close`](RaftLog::close): the others take a [`Completion`]
/// where durability matters.
pub trait RaftLog: Send + Sync + 'static {
    /// Returns the vote, the bounds and the committed position, including changes that are not
    /// durable yet.
    fn state(&self) -> LogState;

    /// Appends entries after the last one. An empty log accepts any first index.
    ///
    /// The entries are readable when this returns, and durable when `done` reports success. The
    /// call blocks while more than [`QUEUE_BYTES_MAX`] are queued for the disk.
    fn append(&self, records: Vec<Record>, done: Completion) -> io::Result<()>;

    /// Replaces the vote. Refuses a vote from an earlier term, and an uncommitted vote after a committed one
    /// in the same term.
    fn save_vote(&self, vote: Vote, done: Completion) -> io::Result<()>;

    /// Records a committed position. It reaches the disk with the next change, without a separate sync. The
    /// call is ignored if `at` does not advance the recorded position or lies beyond the last entry.
    fn save_committed(&self, at: LogId) -> io::Result<()>;

    /// Removes the entries after `last`, or all entries for `None`.
    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()>;

    /// Removes the entries up to and including `upto`.
    ///
    /// After a snapshot is installed, `upto` may be beyond the last entry. In that case the last entry may
    /// even have a later term than `upto`, which means that it was never committed.
    fn purge(&self, upto: LogId) -> io::Result<()>;

    /// Reports when everything submitted so far is durable.
    fn sync(&self, done: Completion) -> io::Result<()>;

    /// Like [`RaftLog::sync`], but reaches the disk even if nothing has changed.
    fn probe(&self, done: Completion) -> io::Result<()> {
        self.sync(done)
    }

    /// Reads the entries in `range` in order, up to the last one that exists.
    ///
    /// Stops once `bytes_max` of payload have been read, but returns at least one entry if there is any.
    ///
    /// # Errors
    /// `NotFound`: the range begins with purged entries. `InvalidData`: an entry is missing or
    /// damaged.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>>;

    /// The size on disk in bytes, excluding preallocated space.
    fn size(&self) -> u64;

    /// The size of the payloads that wait for the disk, in bytes. See [`QUEUE_BYTES_MAX`].
    fn queued_bytes(&self) -> usize {
        0
    }

    /// Makes the log time the write and sync of each group of changes. Only the first call has an effect.
    fn time_commits(&self, _stopwatch: Stopwatch) {}

    /// Whether only the first release had written to this log when it was opened.
    fn is_of_first_release(&self) -> bool {
        false
    }

    /// Writes and syncs everything that is queued, then closes the log. Later calls fail, except for further
    /// calls to `close`, which are no-ops.
    fn close(&self) -> io::Result<()>;
}

/// The maximum size of all payloads that are queued for the disk.
///
/// At the limit, the next append blocks, and so does openraft's core. A slow disk therefore applies
/// backpressure to the leader and triggers admission control, rather than letting the queue exhaust memory.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;

/// A change to the log.
#[derive(Clone, Debug)]
enum LogOp {
    Append(Vec<Record>),
    Vote(Vote),
    Committed(LogId),
    /// Removes the entries after this position, or all entries for `None`.
    Truncate(Option<LogId>),
    Purge(LogId),
}

impl LogState {
    /// Applies an operation that [`view::View::check`] has accepted.
    fn apply(&mut self, op: &LogOp) {
        match op {
            LogOp::Append(records) => self.last = records.last().map(|record| record.at).or(self.last),
            LogOp::Vote(vote) => self.vote = Some(*vote),
            LogOp::Committed(at) => self.committed = Some(*at),
            LogOp::Truncate(last) => self.last = last.or(self.purged),
            LogOp::Purge(upto) => {
                self.purged = Some(*upto);
                self.last = self.last.filter(|last| last.index > upto.index).or(self.purged);
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.last == self.purged
    }
}

/// The storage below the queue. Only `read` and `size` are called concurrently with other methods.
trait Backend: Send + Sync + 'static {
    /// Applies the operations in order. They are readable and durable when this returns.
    ///
    /// Any error or panic is fatal: the queue sends no more operations.
    fn commit(&self, ops: &[LogOp]) -> io::Result<()>;

    /// Reads entry `index`, which must exist, along with any adjacent entries stored with it.
    fn read(&self, index: u64) -> io::Result<Vec<Record>>;

    /// The size on disk in bytes.
    fn size(&self) -> u64;

    /// See [`RaftLog::is_of_first_release`].
    fn is_of_first_release(&self) -> bool {
        false
    }

    /// Closes the files. Everything has already been committed.
    fn close(&self) -> io::Result<()>;
}

/// Refuses a log that belongs to another member.
fn check_owner(found: Owner, expected: Owner) -> io::Result<()> {
    if found != expected {
        return Err(damaged(format!("it belongs to {found}, not to {expected}")));
    }
    Ok(())
}

/// The error returned by every call after [`RaftLog::close`].
fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

/// Creates the error for corrupt data on disk.
fn damaged(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
