//! Reads, verifies and loads snapshots.

use std::{io::Read, sync::Arc};

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use super::{
    BLOCK_ID_BYTES, FORMAT, FRAME_BYTES_MAX, KIND_FOOTER, KIND_HEADER, KIND_LEASES, KIND_RECORDS,
    KIND_SIGNING_KEY, KIND_TIMES, MAGIC, SnapshotError, SnapshotHeader,
};
use crate::{
    state::{
        SigningKey, StateMachine,
        auth::op::AuthOp,
        format::{
            block::{BLOCK_BYTES, Block, Packer, Record, RecordId},
            codec::{self, Input, Malformed},
            digest::SetDigest,
            head::{ContentDigest, Head, put_membership},
        },
        leases::{Leases, journal::Journal, op::LeaseOp},
        times::RevisionTimes,
    },
    storage::{Batch, Engine, Key},
};

/// Target size of an engine batch while loading.
const LOAD_BATCH_BYTES: usize = 2 << 20;

/// Batches between flushes while loading. Flushing regularly keeps the final flush short.
const LOAD_FLUSH_BATCHES: usize = 16;

/// The size of the SHA-256 digest at the end of a file from `etcdctl snapshot save`.
const SHA256_BYTES: usize = 32;

/// The maximum size of the trailer that follows the snapshot in a file from `etcdctl snapshot save`.
const ETCD_TRAILER_BYTES_MAX: u64 = 511 + SHA256_BYTES as u64;

/// Whether the bytes that follow a snapshot are the trailer that the etcd API adds: zero padding and a
/// checksum. That checksum is not verified, because the snapshot has its own.
fn is_etcd_trailer(rest: &[u8]) -> bool {
    let padding = rest.len().checked_sub(SHA256_BYTES).map(|length| &rest[..length]);
    let is_padding = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    rest.len() as u64 <= ETCD_TRAILER_BYTES_MAX && padding.is_some_and(is_padding)
}

/// A summary of a verified snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    pub header: SnapshotHeader,
    pub records: u64,
    /// The length of the snapshot in bytes.
    pub bytes: u64,
}

/// Reads only the header, and verifies its checksum.
pub fn read_header(reader: impl Read) -> Result<SnapshotHeader, SnapshotError> {
    SnapshotReader::begin(reader).map(|reader| reader.header)
}

/// Reads a whole snapshot and verifies its checksums, counts and order.
pub fn verify(reader: impl Read) -> Result<SnapshotSummary, SnapshotError> {
    let mut reader = SnapshotReader::begin(reader)?;
    while reader.next_records()?.is_some() {}
    Ok(reader.summary())
}

impl StateMachine {
    /// Loads a snapshot into an empty engine. The head is written last, once everything is verified. An
    /// interrupted load leaves records without a head, and such a state fails to open.
    pub fn load(engine: Arc<dyn Engine>, reader: impl Read) -> Result<StateMachine, SnapshotError> {
        let mut reader = SnapshotReader::begin(reader)?;
        let records = load_records(&*engine, &mut reader, |_| true)?;
        finish(engine, reader.header, &reader.leases, &reader.times, records)
    }
}

/// Writes everything except the records, then opens the state. `records` is the digest of the records already
/// loaded.
pub(super) fn finish(
    engine: Arc<dyn Engine>,
    header: SnapshotHeader,
    leases: &Leases,
    times: &RevisionTimes,
    records: SetDigest,
) -> Result<StateMachine, SnapshotError> {
    let SnapshotHeader { applied, membership, revision, compact_revision } = header;
    let mut batch = Batch::default();
    if let Some((at, bytes)) = &membership {
        put_membership(&mut batch, *at, bytes);
    }
    times.put(&mut batch);
    let mut journal = Journal::default();
    journal.rewrite(leases, &mut batch);
    let head = Head { applied, revision, compact_revision };
    head.put(&mut batch, ContentDigest { added: records, journal: journal.last_checksum });
    engine.write(&batch)?;
    engine.flush()?;
    Ok(StateMachine::open(engine)?)
}

/// Loads the records for which `keep` returns true into an empty engine.
pub(super) fn load_records(
    engine: &dyn Engine,
    reader: &mut SnapshotReader<impl Read>,
    mut keep: impl FnMut(&Record) -> bool,
) -> Result<SetDigest, SnapshotError> {
    if engine.scan(&[], &Key::end()).next().transpose()?.is_some() {
        return Err(SnapshotError::NotEmpty);
    }
    let (mut packer, mut added) = (Packer::new(BLOCK_BYTES), SetDigest::default());
    let (mut batch, mut bytes, mut batches) = (Batch::default(), 0, 0);
    while let Some(records) = reader.next_records()? {
        for record in records.iter().filter(|record| keep(record)) {
            packer.push(record);
            added.add(record.meta.id());
        }
        for block in packer.take_full() {
            bytes += block.bytes.len();
            block.put(&mut batch);
        }
        if bytes >= LOAD_BATCH_BYTES {
            engine.write(&std::mem::take(&mut batch))?;
            (bytes, batches) = (0, batches + 1);
            if batches % LOAD_FLUSH_BATCHES == 0 {
                engine.flush()?;
            }
        }
    }
    packer.finish().into_iter().for_each(|block| block.put(&mut batch));
    engine.write(&batch)?;
    Ok(added)
}

/// Reads a snapshot frame by frame.
pub(super) struct SnapshotReader<R> {
    source: R,
    hasher: Xxh3,
    offset: u64,
    frames: u64,
    records: u64,
    last: RecordId,
    pub header: SnapshotHeader,
    pub leases: Leases,
    pub times: RevisionTimes,
}

impl<R: Read> SnapshotReader<R> {
    pub fn begin(source: R) -> Result<Self, SnapshotError> {
        let mut reader = SnapshotReader {
            source,
            hasher: Xxh3::new(),
            offset: 0,
            frames: 0,
            records: 0,
            last: RecordId::default(),
            header: SnapshotHeader::default(),
            leases: Leases::default(),
            times: RevisionTimes::default(),
        };
        if reader.take(MAGIC.len())? != MAGIC[..] {
            return Err(reader.damaged("the magic bytes are missing"));
        }
        match reader.u32()? {
            FORMAT => {}
            0 => return Err(reader.damaged("the format is 0")),
            format => return Err(SnapshotError::newer(format!("a snapshot of format {format}"))),
        }
        let (kind, body) = reader.first_frame()?;
        if kind != KIND_HEADER {
            return Err(reader.damaged("the first frame is not a header"));
        }
        reader.header = decode_header(&body).map_err(|why| reader.damaged(&format!("header: {why}")))?;
        Ok(reader)
    }

    /// Reads the signing key, if there is one, and returns the frame after it.
    fn first_frame(&mut self) -> Result<(u8, Bytes), SnapshotError> {
        let before = (self.hasher.clone(), self.frames);
        let (kind, body) = self.frame()?;
        if kind != KIND_SIGNING_KEY {
            return Ok((kind, body));
        }
        let key = body[..].try_into().map_err(|_| self.damaged("the signing key has the wrong size"))?;
        self.leases.apply(&AuthOp::SigningKey(Some(SigningKey(key))).into());
        (self.hasher, self.frames) = before;
        self.frame()
    }

    /// Reads the next frame and returns its records, which are empty for a frame of leases or times.
    /// Returns `None` after the footer.
    pub fn next_records(&mut self) -> Result<Option<Vec<Record>>, SnapshotError> {
        let checksum = self.hasher.digest128();
        match self.frame()? {
            (KIND_RECORDS, body) => self.records_of(body).map(Some),
            (KIND_LEASES, body) => self.leases_of(&body).map(|()| Some(Vec::new())),
            (KIND_TIMES, body) => self.times_of(&body).map(|()| Some(Vec::new())),
            (KIND_FOOTER, body) => self.check_footer(&body, checksum).map(|()| None),
            (KIND_HEADER, _) => Err(self.damaged("a second header")),
            // The checksum of the frame is right, so this is not damage.
            (kind, _) => Err(SnapshotError::newer(format!("a snapshot with a frame of kind {kind}"))),
        }
    }

    fn records_of(&mut self, body: Bytes) -> Result<Vec<Record>, SnapshotError> {
        let Some((id, block)) = split_block(&body) else {
            return Err(self.damaged("a records frame is too short to hold a block"));
        };
        let records = Block::open(id, block)?.records()?;
        for record in &records {
            let id = record.meta.id();
            if id <= self.last || id.main > self.header.revision {
                return Err(self.damaged(&format!("record {}.{} is out of order", id.main, id.sub)));
            }
            self.last = id;
        }
        self.records += records.len() as u64;
        Ok(records)
    }

    fn leases_of(&mut self, body: &Bytes) -> Result<(), SnapshotError> {
        let mut input = Input::new(body);
        while !input.is_empty() {
            let op = LeaseOp::decode(&mut input).map_err(|why| self.malformed("leases", why))?;
            self.leases.apply(&op);
        }
        Ok(())
    }

    fn times_of(&mut self, body: &Bytes) -> Result<(), SnapshotError> {
        let times = RevisionTimes::decode(&mut Input::new(body));
        self.times = times.map_err(|why| self.damaged(&format!("times of revisions: {why}")))?;
        Ok(())
    }

    fn check_footer(&mut self, body: &Bytes, checksum: u128) -> Result<(), SnapshotError> {
        let footer = decode_footer(body).map_err(|why| self.damaged(&format!("footer: {why}")))?;
        if footer != (self.records, self.frames - 1, checksum) {
            return Err(self.damaged("the footer does not match the record count, frame count or checksum"));
        }
        let mut rest = Vec::new();
        (&mut self.source).take(ETCD_TRAILER_BYTES_MAX + 1).read_to_end(&mut rest)?;
        if !rest.is_empty() && !is_etcd_trailer(&rest) {
            return Err(self.damaged("trailing bytes after the footer"));
        }
        Ok(())
    }

    fn frame(&mut self) -> Result<(u8, Bytes), SnapshotError> {
        let kind = self.take(1)?[0];
        let (length, expected) = (self.u32()?, self.u32()?);
        if length > FRAME_BYTES_MAX {
            return Err(self.damaged("a frame exceeds the maximum length"));
        }
        let body = self.take(length as usize)?;
        if codec::crc32([&[kind][..], &length.to_le_bytes(), &body]) != expected {
            return Err(self.damaged("a frame has an invalid checksum"));
        }
        self.frames += 1;
        Ok((kind, body))
    }

    fn u32(&mut self) -> Result<u32, SnapshotError> {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(&self.take(4)?);
        Ok(u32::from_le_bytes(bytes))
    }

    /// Reads `length` bytes. Allocates only as data arrives, because a damaged length can be huge.
    fn take(&mut self, length: usize) -> Result<Bytes, SnapshotError> {
        let mut bytes = Vec::new();
        (&mut self.source).take(length as u64).read_to_end(&mut bytes)?;
        self.offset += bytes.len() as u64;
        if bytes.len() < length {
            return Err(self.damaged("the snapshot is truncated"));
        }
        self.hasher.update(&bytes);
        Ok(bytes.into())
    }

    fn malformed(&self, what: &str, why: Malformed) -> SnapshotError {
        match why {
            Malformed::NEWER => SnapshotError::newer(format!("the snapshot ({what})")),
            _ => self.damaged(&format!("{what}: {why}")),
        }
    }

    fn damaged(&self, what: &str) -> SnapshotError {
        SnapshotError::Damaged { offset: self.offset, what: what.to_owned() }
    }

    pub fn summary(self) -> SnapshotSummary {
        SnapshotSummary { header: self.header, records: self.records, bytes: self.offset }
    }
}

/// Splits the body of a records frame into the block's id and its bytes.
fn split_block(body: &Bytes) -> Option<(RecordId, Bytes)> {
    let (main, rest) = body.split_first_chunk::<8>()?;
    let (sub, _) = rest.split_first_chunk::<4>()?;
    let id = RecordId { main: u64::from_be_bytes(*main), sub: u32::from_be_bytes(*sub) };
    Some((id, body.slice(BLOCK_ID_BYTES..)))
}

fn decode_header(body: &Bytes) -> Result<SnapshotHeader, Malformed> {
    let mut input = Input::new(body);
    let (applied, membership_at) = (input.log_id()?, input.log_id()?);
    let membership = input.bytes()?;
    let (revision, compact_revision) = (input.varint()?, input.varint()?);
    input.end()?;
    if revision == 0 || compact_revision == 0 || compact_revision > revision {
        return Err(Malformed("inconsistent revisions"));
    }
    let membership = membership_at.map(|at| (at, Bytes::copy_from_slice(&membership)));
    Ok(SnapshotHeader { applied, membership, revision, compact_revision })
}

fn decode_footer(body: &Bytes) -> Result<(u64, u64, u128), Malformed> {
    let mut input = Input::new(body);
    let (records, frames) = (input.varint()?, input.varint()?);
    let checksum = u128::from_le_bytes(input.array()?);
    input.end()?;
    Ok((records, frames, checksum))
}
