//! The recorded history of all clients.

use std::{fmt, time::Duration};

use quorate_check::history::Operation;
use quorate_types::{Error, Level, Range, RangeAnswer, Revision, Watch, WatchEvent, WriteAnswer};

/// All client calls, with their results.
#[derive(Default)]
pub struct History {
    pub ops: Vec<Op>,
    /// Calls on the registers, in the format of `quorate check`.
    pub registers: Vec<Operation>,
    pub watched: Vec<Watched>,
    pub tokens: Vec<Token>,
    pub leases: Vec<Leased>,
    /// When the last fault ended.
    pub healed: Duration,
}

/// A call and its outcome.
pub struct Op {
    pub client: u64,
    pub began: Duration,
    pub ended: Duration,
    pub call: Call,
    pub outcome: Outcome,
}

/// A request.
pub enum Call {
    /// A write. `mark` is the unique value that it writes, which identifies it in the log. `session`
    /// indicates whether it can be retried in a session.
    Write {
        mark: String,
        session: bool,
    },
    Read {
        range: Range,
        level: Level,
    },
}

/// The result of a call.
pub enum Outcome {
    /// The write was applied. `stored` means that the answer is a session's stored response.
    Written {
        revision: Revision,
        index: u64,
        stored: bool,
    },
    Read(Read),
    /// The call failed without effect.
    Failed(Error),
    /// The write may or may not have been applied.
    Unknown(Error),
}

/// The answer to a read.
pub struct Read {
    pub member: u64,
    pub revision: Revision,
    pub pairs: Vec<quorate_types::KeyValue>,
    pub count: u64,
    pub more: bool,
    pub bound: Option<Duration>,
}

/// The events of one watch.
pub struct Watched {
    pub name: String,
    pub watch: Watch,
    /// The first revision that the watch covers, or 0 if the watch was never created.
    pub from: Revision,
    pub events: Vec<(Revision, Vec<WatchEvent>)>,
    /// The watch has delivered all events up to this revision.
    pub until: Revision,
}

/// A granted lock.
pub struct Token {
    pub name: String,
    pub token: Revision,
    pub client: u64,
    /// When the client learned of the grant.
    pub granted: Duration,
    /// The last time at which the client knew that it held the lock. `None` if the lock was already
    /// lost when the client checked.
    pub held_until: Option<Duration>,
}

/// A lease that was kept alive for a while, and then abandoned.
pub struct Leased {
    pub id: u64,
    pub ttl: Duration,
    /// When the last successful keep-alive was sent. The lease must live for its full TTL from then on.
    pub alive_from: Duration,
    /// When the last keep-alive completed, whether or not it succeeded.
    pub left_at: Duration,
    /// Whether a keep-alive was not answered. It may still be on its way at `left_at`.
    pub is_in_doubt: bool,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::Write { mark, .. } => write!(f, "write {mark}"),
            Call::Read { range, level } => {
                let keys = String::from_utf8_lossy(&range.keys.start).into_owned();
                write!(f, "read {level} {keys}")
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Written { revision, index, stored } => {
                write!(f, "revision {revision} at {index}{}", if *stored { " (stored)" } else { "" })
            }
            Outcome::Read(read) => {
                write!(f, "revision {} from n{}, {} pairs", read.revision, read.member, read.pairs.len())
            }
            Outcome::Failed(error) => write!(f, "failed: {error}"),
            Outcome::Unknown(error) => write!(f, "unknown: {error}"),
        }
    }
}

impl Outcome {
    /// The name of the outcome in coverage counts.
    pub fn name(&self) -> &'static str {
        match self {
            Outcome::Written { stored: true, .. } => "stored",
            Outcome::Written { .. } | Outcome::Read(_) => "ok",
            Outcome::Failed(_) => "failed",
            Outcome::Unknown(_) => "unknown",
        }
    }

    /// The outcome of a write.
    pub fn written<T>(answer: Result<WriteAnswer<T>, Error>) -> Outcome {
        match answer {
            Ok(WriteAnswer { header, write, .. }) => Outcome::Written {
                revision: header.revision,
                index: write.log_index,
                stored: write.deduplicated,
            },
            Err(error) => Outcome::of(error),
        }
    }

    /// The outcome of a read.
    pub fn read(answer: Result<RangeAnswer, Error>) -> Outcome {
        match answer {
            Ok(RangeAnswer { header, result, evidence }) => Outcome::Read(Read {
                member: evidence.served_by,
                revision: header.revision,
                pairs: result.kvs,
                count: result.count,
                more: result.more,
                bound: evidence.staleness_bound,
            }),
            Err(error) => Outcome::Failed(error),
        }
    }

    /// The revision in the answer.
    pub fn revision(&self) -> Option<Revision> {
        match self {
            Outcome::Written { revision, .. } => Some(*revision),
            Outcome::Read(read) => Some(read.revision),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// The outcome of a failed call.
    pub fn of(error: Error) -> Outcome {
        if error.maybe_committed() { Outcome::Unknown(error) } else { Outcome::Failed(error) }
    }
}
