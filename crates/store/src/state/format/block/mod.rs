//! Records, and the blocks that the engine stores them in.
//!
//! A record is one change to one key. The engine has a fixed cost per key-value pair, so records are packed
//! into blocks. A block holds records in order of id, and its own id is that of its first record. To find a
//! record, read the last block whose id is at or below the record's.
//!
//! ```text
//! block   version:u8=1 crc32:u32le record*
//! record  flags:u8 main:varint sub:varint key
//!         if flags = 2 (imported): delay:varint
//!         unless flags = 1 (tombstone): age:varint version:varint lease:varint value
//! ```
//! `main` is stored as the delta from the previous record's, and 0 for the first record. `age` is
//! `main - create`, and `delay` is `main - modified`. The checksum is verified on every read. Decoded keys and
//! values are slices of the block, not copies.

use std::ops::Range;

use bytes::Bytes;
use quorate_types::{KeyValue, LeaseId, Revision};

use super::codec::{self, Input, Malformed, put_bytes, put_varint};
use crate::{
    state::Corruption,
    storage::{Batch, Engine, Key},
};

/// Target size of a block. A larger record gets its own block.
///
/// 4 KiB holds about 15 records of 256 bytes. Larger blocks would make writes only slightly cheaper, but
/// would slow down reads and use more memory: sled reads a whole page of up to 17 blocks at a time, and keeps
/// several hundred pages in memory however small its cache is. A block must also stay below a quarter of
/// sled's segment size.
pub(crate) const BLOCK_BYTES: usize = 4 << 10;

const BLOCK_VERSION: u8 = 1;
const FLAG_TOMBSTONE: u8 = 1;
const FLAG_IMPORTED: u8 = 2;

/// Identifies a record: the revision that wrote it, and its position within that revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId {
    pub main: Revision,
    pub sub: u32,
}

impl RecordId {
    /// The engine key of the block with this id.
    pub fn block_key(self) -> Bytes {
        Key::Block { main: self.main, sub: self.sub }.encode()
    }

    /// The exclusive end of a scan over all blocks that begin at or below `revision`.
    pub fn end_of(revision: Revision) -> Bytes {
        RecordId::after(revision).block_key()
    }

    /// The lowest id above all records of `revision`.
    pub fn after(revision: Revision) -> RecordId {
        RecordId { main: revision.saturating_add(1), sub: 0 }
    }
}

/// A record without its key and value. The fields of [`RecordId`] are inlined to save their padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordMeta {
    pub main: Revision,
    pub create: Revision,
    /// The mod revision that clients see. It is `main`, except that an imported pair keeps its own.
    pub modified: Revision,
    pub version: u64,
    pub lease: LeaseId,
    pub sub: u32,
    pub tombstone: bool,
}

impl RecordMeta {
    /// Marks the deletion of a key. `create`, `version` and `lease` are 0.
    pub fn tombstone(id: RecordId) -> RecordMeta {
        let RecordId { main, sub } = id;
        RecordMeta { main, sub, create: 0, modified: main, version: 0, lease: 0, tombstone: true }
    }

    pub fn id(&self) -> RecordId {
        RecordId { main: self.main, sub: self.sub }
    }

    pub fn to_pair(self, key: Bytes, value: Bytes) -> KeyValue {
        KeyValue {
            key,
            value,
            create_revision: self.create,
            mod_revision: self.modified,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// One change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub meta: RecordMeta,
    pub key: Bytes,
    pub value: Bytes,
}

impl Record {
    pub fn into_pair(self) -> KeyValue {
        self.meta.to_pair(self.key, self.value)
    }
}

/// A decoded record whose key and value are still offsets into its block.
struct RawRecord {
    meta: RecordMeta,
    key: Range<usize>,
    value: Range<usize>,
}

/// An encoded block with a valid checksum.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub id: RecordId,
    pub bytes: Bytes,
}

impl Block {
    /// Checks that the block has a known version, a valid checksum and at least one record.
    pub fn open(id: RecordId, bytes: Bytes) -> Result<Block, Corruption> {
        let (_, body) = codec::open(&bytes, BLOCK_VERSION).map_err(|why| damaged(id, why))?;
        if body.is_empty() {
            return Err(damaged(id, Malformed("no records")));
        }
        Ok(Block { id, bytes })
    }

    /// Adds the block to an engine batch.
    pub fn put(self, batch: &mut Batch) {
        batch.put(self.id.block_key(), self.bytes);
    }

    /// Counts the records, and returns the id of the last one.
    pub fn count(&self) -> Result<(u64, RecordId), Corruption> {
        self.raw_records().try_fold((0, self.id), |(count, _), raw| Ok((count + 1, raw?.meta.id())))
    }

    pub fn records(&self) -> Result<Vec<Record>, Corruption> {
        self.raw_records().map(|raw| Ok(self.record(raw?))).collect()
    }

    #[cfg(test)]
    pub fn find(&self, id: RecordId) -> Result<Option<Record>, Corruption> {
        Cursor { block: self.clone(), next: Cursor::START }.find(id)
    }

    fn record(&self, raw: RawRecord) -> Record {
        Record { meta: raw.meta, key: self.bytes.slice(raw.key), value: self.bytes.slice(raw.value) }
    }

    /// Decodes the records in order. The caller must stop at the first error.
    fn raw_records(&self) -> impl Iterator<Item = Result<RawRecord, Corruption>> {
        let mut input = Input::resume(&self.bytes, codec::ENVELOPE_BYTES);
        let mut previous = None;
        std::iter::from_fn(move || {
            let raw = (!input.is_empty()).then(|| decode(&mut input, self.id, previous))?;
            previous = raw.as_ref().map(|raw| raw.meta.id()).ok();
            Some(raw.map_err(|why| damaged(self.id, why)))
        })
    }
}

fn damaged(id: RecordId, why: Malformed) -> Corruption {
    Corruption::damaged(&format!("block {}.{}", id.main, id.sub), why)
}

fn decode(input: &mut Input, block: RecordId, previous: Option<RecordId>) -> Result<RawRecord, Malformed> {
    let flags = input.u8()?;
    let base = previous.unwrap_or(block).main;
    let main = base.checked_add(input.varint()?).ok_or(Malformed("revision overflows"))?;
    let sub = u32::try_from(input.varint()?).map_err(|_| Malformed("sub-revision overflows"))?;
    let id = RecordId { main, sub };
    match previous {
        None if id != block => return Err(Malformed("the first record's id differs from the block's")),
        Some(previous) if id <= previous => return Err(Malformed("records out of order")),
        _ => {}
    }
    let key = input.span()?;
    match flags {
        FLAG_TOMBSTONE => Ok(RawRecord { meta: RecordMeta::tombstone(id), value: key.end..key.end, key }),
        0 | FLAG_IMPORTED => {
            let delay = if flags == FLAG_IMPORTED { input.varint()? } else { 0 };
            let modified = main.checked_sub(delay).ok_or(Malformed("negative mod revision"))?;
            let create = main.checked_sub(input.varint()?).ok_or(Malformed("negative create revision"))?;
            let (version, lease) = (input.varint()?, input.varint()?);
            let meta = RecordMeta { main, sub, create, modified, version, lease, tombstone: false };
            Ok(RawRecord { meta, key, value: input.span()? })
        }
        _ => Err(Malformed::NEWER),
    }
}

fn encode(out: &mut Vec<u8>, record: &Record, base: Revision) {
    let meta = &record.meta;
    let flags = match meta {
        RecordMeta { tombstone: true, .. } => FLAG_TOMBSTONE,
        RecordMeta { main, modified, .. } if main != modified => FLAG_IMPORTED,
        _ => 0,
    };
    out.push(flags);
    put_varint(out, meta.main - base);
    put_varint(out, u64::from(meta.sub));
    put_bytes(out, &record.key);
    if flags == FLAG_IMPORTED {
        put_varint(out, meta.main - meta.modified);
    }
    if !meta.tombstone {
        put_varint(out, meta.main - meta.create);
        put_varint(out, meta.version);
        put_varint(out, meta.lease);
        put_bytes(out, &record.value);
    }
}

/// Packs records into blocks. Records must be pushed in order of id.
pub(crate) struct Packer {
    block_bytes: usize,
    open: Option<OpenBlock>,
    full: Vec<Block>,
}

struct OpenBlock {
    id: RecordId,
    last: RecordId,
    buffer: Vec<u8>,
}

impl Packer {
    /// Creates a packer that produces blocks of at most `block_bytes`. A larger record gets its own block.
    pub fn new(block_bytes: usize) -> Packer {
        Packer { block_bytes, open: None, full: Vec::new() }
    }

    pub fn push(&mut self, record: &Record) {
        let id = record.meta.id();
        debug_assert!(self.open.as_ref().is_none_or(|open| open.last < id), "records out of order");
        // An upper bound on the encoded size.
        let size = 64 + record.key.len() + record.value.len();
        if self.open.as_ref().is_some_and(|open| open.buffer.len() + size > self.block_bytes) {
            self.close();
        }
        let open = self.open.get_or_insert_with(|| OpenBlock { id, last: id, buffer: codec::unsealed(size) });
        encode(&mut open.buffer, record, open.last.main);
        open.last = id;
    }

    /// Closes the current block. The next record starts a new one.
    pub fn close(&mut self) {
        if let Some(OpenBlock { id, buffer, .. }) = self.open.take() {
            self.full.push(Block { id, bytes: codec::seal(buffer, BLOCK_VERSION) });
        }
    }

    /// Removes and returns the blocks that are complete.
    pub fn take_full(&mut self) -> Vec<Block> {
        std::mem::take(&mut self.full)
    }

    /// Closes the current block and returns all blocks not yet taken.
    pub fn finish(mut self) -> Vec<Block> {
        self.close();
        self.full
    }
}

/// Reads blocks in order, from id `from` up to but excluding the engine key `to`.
pub(crate) fn scan(
    engine: &dyn Engine,
    from: RecordId,
    to: &[u8],
) -> impl Iterator<Item = Result<Block, Corruption>> {
    engine.scan(&from.block_key(), to).map(|pair| {
        let (key, bytes) = pair?;
        open(&key, bytes)
    })
}

/// Reads the last block whose id is at or below `id`: the one that holds the record, if it exists.
pub(crate) fn floor(engine: &dyn Engine, id: RecordId) -> Result<Option<Block>, Corruption> {
    engine.floor(&id.block_key())?.map(|(key, bytes)| open(&key, bytes)).transpose()
}

fn open(key: &[u8], bytes: Bytes) -> Result<Block, Corruption> {
    match Key::decode(key) {
        Some(Key::Block { main, sub }) => Block::open(RecordId { main, sub }, bytes),
        _ => Err(Corruption::Damaged(format!("unexpected key among the blocks: {}", key.escape_ascii()))),
    }
}

/// Reads records by id. It continues in the last block, because neighbouring records are often read in order.
pub(crate) struct RecordReader<'a> {
    engine: &'a dyn Engine,
    last: Option<Cursor>,
}

/// A position in a block.
struct Cursor {
    block: Block,
    /// The offset of the next record, and the id of the one before it.
    next: (usize, Option<RecordId>),
}

impl Cursor {
    const START: (usize, Option<RecordId>) = (codec::ENVELOPE_BYTES, None);

    fn find(&mut self, id: RecordId) -> Result<Option<Record>, Corruption> {
        let (offset, mut previous) = if self.next.1 < Some(id) { self.next } else { Cursor::START };
        let mut input = Input::resume(&self.block.bytes, offset);
        while !input.is_empty() {
            let raw =
                decode(&mut input, self.block.id, previous).map_err(|why| damaged(self.block.id, why))?;
            previous = Some(raw.meta.id());
            if previous == Some(id) {
                // A record ends with its value.
                self.next = (raw.value.end, previous);
                return Ok(Some(self.block.record(raw)));
            }
        }
        Ok(None)
    }
}

impl<'a> RecordReader<'a> {
    pub fn new(engine: &'a dyn Engine) -> Self {
        RecordReader { engine, last: None }
    }

    /// Returns `None` if compaction has removed the record.
    pub fn find(&mut self, id: RecordId) -> Result<Option<Record>, Corruption> {
        if let Some(cursor) = &mut self.last
            && cursor.block.id <= id
            && let Some(record) = cursor.find(id)?
        {
            return Ok(Some(record));
        }
        let Some(block) = floor(self.engine, id)? else { return Ok(None) };
        self.last.insert(Cursor { block, next: Cursor::START }).find(id)
    }
}

#[cfg(test)]
mod tests;
