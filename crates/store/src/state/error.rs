//! Why the state cannot be used or read.

use quorate_types::{Error, Limit, LogId, Revision};

use super::{format::codec::Malformed, read::plan::SORTED_KEYS_MAX};
use crate::{NewerFormat, storage::EngineError};

/// The state is unusable: its data is damaged or of a newer format, its engine failed, or entries were applied
/// or committed out of order. The member must stop.
#[derive(Debug, thiserror::Error)]
pub enum Corruption {
    /// Stored data is damaged or missing.
    #[error("state is damaged: {0}")]
    Damaged(String),
    #[error(transparent)]
    Newer(NewerFormat),
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A log entry does not directly follow the last one applied.
    #[error("log gap: entry {index} of term {term} does not follow {applied:?}")]
    LogGap { term: u64, index: u64, applied: Option<LogId> },
    /// A batch cannot be committed, because the applied log position has changed since the batch began.
    #[error("cannot commit a batch that began at {begun:?}: the state is now at {applied:?}")]
    StaleBatch {
        /// The last log entry applied before the batch.
        begun: Option<LogId>,
        /// The last log entry applied at the time of the commit.
        applied: Option<LogId>,
    },
}

impl Corruption {
    pub(super) fn damaged(what: &str, why: Malformed) -> Corruption {
        match why {
            Malformed::NEWER => Corruption::Newer(NewerFormat(format!("the state ({what})"))),
            _ => Corruption::Damaged(format!("{what}: {why}")),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("revision {requested} is compacted: the oldest readable one is {compacted}")]
    Compacted { requested: Revision, compacted: Revision },
    #[error("revision {requested} is in the future: the newest is {current}")]
    FutureRevision { requested: Revision, current: Revision },
    #[error("the caller stopped waiting for the read")]
    Cancelled,
    #[error("the answer has at least {actual} sorted pairs")]
    TooManySorted { actual: usize },
    /// The state is corrupt: stop the member.
    #[error(transparent)]
    Broken(#[from] Corruption),
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Error {
        match error {
            ReadError::Compacted { requested, compacted } => Error::Compacted { requested, compacted },
            ReadError::FutureRevision { requested, current } => Error::FutureRevision { requested, current },
            ReadError::Cancelled => Error::deadline("the data to be read"),
            ReadError::TooManySorted { actual } => {
                Error::too_large(Limit::SortedPairs, SORTED_KEYS_MAX, actual)
            }
            ReadError::Broken(corruption) => Error::Stopped(corruption.to_string()),
        }
    }
}
