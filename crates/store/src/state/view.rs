//! The public types of the state: views and events.

use bytes::Bytes;
use quorate_types::{KeyValue, LogId, Revision};

use super::{
    ReadError,
    format::block::{Record, RecordMeta},
};

/// A membership, encoded by the Raft layer, with the id of the log entry that set it.
pub type Membership = (LogId, Bytes);

/// A summary of the state at one instant: its revisions, log position and key count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    pub revision: Revision,
    /// The oldest readable revision.
    pub compact_revision: Revision,
    pub applied: Option<LogId>,
    /// The number of keys that exist at the newest revision.
    pub keys: u64,
}

impl View {
    /// Checks that a revision (0 means the newest) was readable at this instant.
    pub(crate) fn check(&self, requested: Revision) -> Result<(), ReadError> {
        let View { revision: current, compact_revision: compacted, .. } = *self;
        match requested {
            0 => Ok(()),
            _ if requested > current => Err(ReadError::FutureRevision { requested, current }),
            _ if requested < compacted => Err(ReadError::Compacted { requested, compacted }),
            _ => Ok(()),
        }
    }
}

/// One change to one key. A revision may have several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was deleted. If so, only `key` and `mod_revision` of the pair are set.
    pub deleted: bool,
    /// The pair after the change. The previous one can be read at `mod_revision - 1` until that revision is
    /// compacted.
    pub kv: KeyValue,
}

impl Event {
    pub(super) fn new(record: Record) -> Event {
        // Watches order events by their mod revision, so an imported pair cannot keep its own here.
        let RecordMeta { main, tombstone, .. } = record.meta;
        Event { deleted: tombstone, kv: KeyValue { mod_revision: main, ..record.into_pair() } }
    }
}
