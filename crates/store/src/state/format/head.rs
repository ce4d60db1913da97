//! The engine's metadata: the head, which records what has been applied, and the membership.

use bytes::Bytes;
use quorate_types::{FIRST_REVISION, LogId, Revision};

use super::{
    codec::{self, Malformed, put_bytes, put_log_id, put_varint},
    digest::SetDigest,
};
use crate::{
    state::{Corruption, Membership},
    storage::{Batch, Engine, Key},
};

/// Version 1 had no [`ContentDigest`].
const HEAD_VERSION: u8 = 2;
const MEMBERSHIP_VERSION: u8 = 1;
const WRITTEN_AHEAD_VERSION: u8 = 1;

/// The state's applied position and revisions. Written with every commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub applied: Option<LogId>,
    pub revision: Revision,
    pub compact_revision: Revision,
}

impl Default for Head {
    fn default() -> Self {
        Head { applied: None, revision: FIRST_REVISION, compact_revision: FIRST_REVISION }
    }
}

/// Digests of the engine's expected contents. They are stored with the head and compared when the state is
/// opened, because a power failure can remove data from the middle of the engine's file.
#[derive(Clone, Copy, Default)]
pub(crate) struct ContentDigest {
    /// The digest of all records ever added. Compaction separately tracks the ones it has removed.
    pub added: SetDigest,
    /// The checksum of the last segment of the lease journal; 0 if the journal is empty.
    pub journal: u32,
}

impl Head {
    /// Reads the head; an empty engine has the default one. The digest is `None` if an older version wrote
    /// the head.
    pub fn load(engine: &dyn Engine) -> Result<(Head, Option<ContentDigest>), Corruption> {
        match engine.get(&Key::Head.encode())? {
            Some(sealed) => Head::decode(&sealed).map_err(|why| Corruption::damaged("head", why)),
            None => Ok((Head::default(), Some(ContentDigest::default()))),
        }
    }

    fn decode(sealed: &Bytes) -> Result<(Head, Option<ContentDigest>), Malformed> {
        let (version, mut input) = codec::open(sealed, HEAD_VERSION)?;
        let (revision, compact_revision) = (input.varint()?, input.varint()?);
        let applied = input.log_id()?;
        let content = match version {
            1 => None,
            _ => {
                let added = SetDigest::read(&mut input)?;
                Some(ContentDigest { added, journal: u32::from_le_bytes(input.array()?) })
            }
        };
        input.end()?;
        if compact_revision > revision {
            return Err(Malformed("the compact revision is above the newest one"));
        }
        Ok((Head { applied, revision, compact_revision }, content))
    }

    /// Adds the head to an engine batch. `content` describes the engine after that batch.
    pub fn put(&self, batch: &mut Batch, content: ContentDigest) {
        let mut out = codec::unsealed(48);
        put_varint(&mut out, self.revision);
        put_varint(&mut out, self.compact_revision);
        put_log_id(&mut out, self.applied);
        content.added.put(&mut out);
        out.extend_from_slice(&content.journal.to_le_bytes());
        batch.put(Key::Head.encode(), codec::seal(out, HEAD_VERSION));
    }
}

/// Notes that the records above the revision of `head` belong to a commit that is under way. The note is never removed,
/// because it applies to no later head.
pub(crate) fn put_written_ahead(batch: &mut Batch, head: &Head) {
    batch.put(Key::WrittenAhead.encode(), written_ahead(head));
}

/// Whether a commit has begun to write records above the revision of `head`.
pub(crate) fn is_written_ahead(engine: &dyn Engine, head: &Head) -> Result<bool, Corruption> {
    Ok(engine.get(&Key::WrittenAhead.encode())? == Some(written_ahead(head)))
}

fn written_ahead(head: &Head) -> Bytes {
    let mut out = codec::unsealed(32);
    put_log_id(&mut out, head.applied);
    codec::seal(out, WRITTEN_AHEAD_VERSION)
}

pub(crate) fn load_membership(engine: &dyn Engine) -> Result<Option<Membership>, Corruption> {
    let Some(sealed) = engine.get(&Key::Membership.encode())? else { return Ok(None) };
    decode_membership(&sealed).map(Some).map_err(|why| Corruption::damaged("membership", why))
}

fn decode_membership(sealed: &Bytes) -> Result<Membership, Malformed> {
    let (_, mut input) = codec::open(sealed, MEMBERSHIP_VERSION)?;
    let at = input.log_id()?.ok_or(Malformed("no log id"))?;
    let bytes = Bytes::copy_from_slice(&input.bytes()?);
    input.end()?;
    Ok((at, bytes))
}

pub(crate) fn put_membership(batch: &mut Batch, at: LogId, bytes: &[u8]) {
    let mut out = codec::unsealed(32 + bytes.len());
    put_log_id(&mut out, Some(at));
    put_bytes(&mut out, bytes);
    batch.put(Key::Membership.encode(), codec::seal(out, MEMBERSHIP_VERSION));
}
