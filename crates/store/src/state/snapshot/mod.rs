//! Snapshots: the whole state as one self-describing, checksummed byte stream.
//!
//! ```text
//! snapshot  "QUORSNAP" format:u32le=1 frame*
//! frame     kind:u8 length:u32le crc32:u32le(kind, length, body) body
//! key       kind 5, only at the very start: the signing key. The footer does not cover this frame, so a
//!           backup can leave it out
//! header    kind 1, before all others: applied log id, membership and its log id, both revisions
//! records   kind 2, any number: the block's id as main:u64be sub:u32be, then a block of records
//! leases    kind 3, any number: operations that build the lease table from an empty one
//! times     kind 4, at most one: the recorded times of revisions
//! footer    kind 255, last frame: records:varint frames:varint xxh3-128:u128le (all before it)
//! ```
//! A reader refuses unknown frame kinds, because skipping one would yield a different state.
//! Records are in order of id, so a reader buffers only one frame. A frame is about 256 KiB at
//! most, unless it holds a single larger record.
//!
//! A snapshot may contain compacted records that have not been removed yet. Snapshots of equal
//! states can therefore differ in their bytes.

pub mod backup;
mod read;
mod restore;
mod write;

pub use self::{
    read::{SnapshotSummary, read_header, verify},
    restore::{ENDED_LEASE_TTL_MS, Restored},
    write::PinnedSnapshot,
};

use std::io;

use quorate_types::{LogId, Revision};

use super::{Corruption, Membership};
use crate::{NewerFormat, storage::EngineError};

const MAGIC: &[u8; 8] = b"QUORSNAP";
const FORMAT: u32 = 1;

const KIND_HEADER: u8 = 1;
const KIND_RECORDS: u8 = 2;
const KIND_LEASES: u8 = 3;
const KIND_TIMES: u8 = 4;
const KIND_SIGNING_KEY: u8 = 5;
const KIND_FOOTER: u8 = 255;

/// Size of the block id at the start of a records frame.
const BLOCK_ID_BYTES: usize = 12;

/// Target size of a frame's body.
const SNAPSHOT_BLOCK_BYTES: usize = 256 << 10;

/// Maximum length of a frame's body. Records are much smaller, so a longer frame must be damaged.
const FRAME_BYTES_MAX: u32 = 64 << 20;

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The last log entry that the snapshot includes.
    pub applied: Option<LogId>,
    /// The membership as of that log entry.
    pub membership: Option<Membership>,
    pub revision: Revision,
    /// The oldest readable revision.
    pub compact_revision: Revision,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Reading or writing the stream failed.
    #[error("snapshot: {0}")]
    Io(#[from] io::Error),
    /// The snapshot is damaged. Delete it.
    #[error("snapshot is damaged at byte {offset}: {what}")]
    Damaged {
        /// The number of bytes read before the damage was found.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// The snapshot was written by a newer version. Keep it.
    #[error(transparent)]
    UnknownFormat(NewerFormat),
    /// A snapshot can only be loaded into an empty engine.
    #[error("the target engine is not empty")]
    NotEmpty,
    /// The state that the snapshot was taken from or loaded into is corrupt.
    #[error(transparent)]
    State(Corruption),
}

impl SnapshotError {
    fn newer(what: String) -> SnapshotError {
        SnapshotError::UnknownFormat(NewerFormat(what))
    }
}

impl From<Corruption> for SnapshotError {
    fn from(corruption: Corruption) -> SnapshotError {
        match corruption {
            Corruption::Newer(newer) => SnapshotError::UnknownFormat(newer),
            corruption => SnapshotError::State(corruption),
        }
    }
}

impl From<EngineError> for SnapshotError {
    fn from(error: EngineError) -> SnapshotError {
        SnapshotError::State(error.into())
    }
}
