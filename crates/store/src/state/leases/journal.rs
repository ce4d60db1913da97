//! Persists the lease table as a journal of its operations.
//!
//! ```text
//! journal  segments in order of number, starting from an empty table
//! segment  20 number:u64be -> envelope, checksum:u32le of the previous segment, operation*
//! ```
//! Each commit appends its operations to the last segment and rewrites that segment, until the segment is
//! full. A commit therefore usually writes a single engine pair, however many leases and responses it
//! changes. When the journal has grown to twice the size of the table, the table is written as a new journal,
//! and the old segments are deleted in the same engine batch.
//!
//! After a power failure the engine may lack a segment in the middle, or hold an old version of it. Therefore
//! each segment starts with the checksum of the previous one (0 for the first), and the head stores the
//! checksum of the last segment.

use bytes::Bytes;

use super::{Leases, op::LeaseOp};
use crate::{
    state::{
        Corruption,
        auth::op::AuthOp,
        format::codec::{self, Malformed},
    },
    storage::{Batch, Engine, Key},
};

const SEGMENT_VERSION: u8 = 1;

/// Size at which a segment is full.
const SEGMENT_BYTES: usize = 4 << 10;

/// Minimum size of the journal before it is replaced by a new one.
const REWRITE_BYTES_MIN: u64 = 1 << 20;

/// The writer's position in the journal: where the next commit appends its operations.
#[derive(Clone, Debug)]
pub(crate) struct Journal {
    first: u64,
    last: u64,
    /// The contents of the last segment. Its version and checksum are filled in each time it is written.
    tail: Vec<u8>,
    /// The checksum of the last segment written; 0 if there is none.
    pub last_checksum: u32,
    /// The total size of the full segments.
    bytes: u64,
    /// The size of the table when it was last written as a whole.
    table_bytes: u64,
}

impl Default for Journal {
    fn default() -> Self {
        Journal { first: 0, last: 0, tail: new_segment(0), last_checksum: 0, bytes: 0, table_bytes: 0 }
    }
}

impl Journal {
    /// Reads the journal and replays it into the lease table.
    pub fn load(engine: &dyn Engine) -> Result<(Journal, Leases), Corruption> {
        let (mut journal, mut leases) = (Journal::default(), Leases::default());
        let mut first = None;
        for pair in engine.scan(&Key::FIRST_LEASES.encode(), &Key::leases_end()) {
            let (key, sealed) = pair?;
            let Some(Key::Leases { number }) = Key::decode(&key) else {
                let key = key.escape_ascii();
                return Err(Corruption::Damaged(format!("unexpected key in the lease journal: {key}")));
            };
            let replayed = replay(&sealed, journal.last_checksum, &mut leases);
            journal.last_checksum = replayed.map_err(|why| Corruption::damaged("lease journal", why))?;
            first.get_or_insert(number);
            // The next commit starts a new segment, even if this one is not full.
            journal.last = number + 1;
            journal.bytes += sealed.len() as u64;
        }
        journal.first = first.unwrap_or(0);
        journal.tail = new_segment(journal.last_checksum);
        journal.table_bytes = journal.bytes / 2;
        Ok((journal, leases))
    }

    /// Appends the operations of a commit. `leases` is the table after they are applied.
    pub fn commit(&mut self, ops: &[LeaseOp], leases: &Leases, batch: &mut Batch) {
        if ops.is_empty() {
            return;
        }
        if self.bytes >= REWRITE_BYTES_MIN.max(2 * self.table_bytes) {
            return self.rewrite(leases, batch);
        }
        ops.iter().for_each(|op| self.push(op, batch));
        self.put_tail(batch);
    }

    /// Replaces the journal with a new one that holds just the table.
    pub fn rewrite(&mut self, leases: &Leases, batch: &mut Batch) {
        let old = self.first..=self.last;
        old.for_each(|number| batch.delete(Key::Leases { number }.encode()));
        let first = self.last + 1;
        *self = Journal { first, last: first, ..Journal::default() };
        let signing_key = leases.auth.signing_key().map(|key| AuthOp::SigningKey(Some(*key)).into());
        leases.ops().chain(signing_key).for_each(|op| self.push(&op, batch));
        self.put_tail(batch);
        self.table_bytes = self.bytes;
    }

    fn push(&mut self, op: &LeaseOp, batch: &mut Batch) {
        op.encode(&mut self.tail);
        if self.tail.len() >= SEGMENT_BYTES {
            self.put_tail(batch);
            self.bytes += self.tail.len() as u64;
            self.tail = new_segment(self.last_checksum);
            self.last += 1;
        }
    }

    fn put_tail(&mut self, batch: &mut Batch) {
        let key = Key::Leases { number: self.last }.encode();
        let sealed = codec::seal(self.tail.clone(), SEGMENT_VERSION);
        self.last_checksum = codec::checksum_of(&sealed);
        batch.put(key, sealed);
    }
}

/// Starts an empty segment that follows the one with the checksum `previous`.
fn new_segment(previous: u32) -> Vec<u8> {
    let mut segment = codec::unsealed(SEGMENT_BYTES);
    segment.extend_from_slice(&previous.to_le_bytes());
    segment
}

/// Applies the operations of a segment to the table. Returns the segment's checksum.
fn replay(sealed: &Bytes, previous: u32, leases: &mut Leases) -> Result<u32, Malformed> {
    let (_, mut input) = codec::open(sealed, SEGMENT_VERSION)?;
    if u32::from_le_bytes(input.array()?) != previous {
        return Err(Malformed("a segment is missing or out of date"));
    }
    while !input.is_empty() {
        leases.apply(&LeaseOp::decode(&mut input)?);
    }
    Ok(codec::checksum_of(sealed))
}
