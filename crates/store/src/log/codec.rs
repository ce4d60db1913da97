//! The binary encoding of votes, positions and packs of entries. All integers are big endian.

use std::io;

use bytes::{Buf, Bytes};
use quorate_types::LogId;

use super::{Owner, Record, Vote, damaged};

/// The size of an entry's header in a pack.
const ENTRY_HEADER_BYTES: usize = 20;

/// Splits a run of entries into packs of at most `bytes_max`. A larger entry gets its own pack.
pub(super) fn split_into_packs(records: &[Record], bytes_max: usize) -> Vec<&[Record]> {
    let mut packs = Vec::new();
    let mut start = 0;
    let mut bytes = 0;

    for (i, record) in records.iter().enumerate() {
        let size = ENTRY_HEADER_BYTES + record.payload.len();
        if i > start && bytes + size > bytes_max {
            packs.push(&records[start..i]);
            start = i;
            bytes = 0;
        }
        bytes += size;
    }

    if start < records.len() {
        packs.push(&records[start..]);
    }
    packs
}

/// Encodes several entries as one value, called a pack. Packs suit stores that have a fixed cost per value.
///
/// The format is `crc32:u32 { term:u64 index:u64 length:u32 payload }*`. The CRC covers everything
/// after it.
pub(super) fn encode_pack(records: &[Record]) -> io::Result<Vec<u8>> {
    let size = records.iter().map(|record| ENTRY_HEADER_BYTES + record.payload.len()).sum::<usize>();
    let mut bytes = Vec::with_capacity(4 + size);

    // Leave room for the CRC, which is known only at the end.
    bytes.extend_from_slice(&[0; 4]);
    for Record { at, payload } in records {
        bytes.extend_from_slice(&log_id(*at));
        bytes.extend_from_slice(&length(payload)?);
        bytes.extend_from_slice(payload);
    }

    let crc = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes)
}

/// Decodes the entries of a pack. Their payloads share the pack's buffer.
pub(super) fn decode_pack(bytes: Bytes) -> io::Result<Vec<Record>> {
    let mut reader = Reader::new(bytes);
    let crc = reader.u32()?;
    if crc != crc32fast::hash(&reader.bytes) {
        return Err(damaged("a pack of entries has the wrong checksum".into()));
    }

    let mut records = Vec::new();
    while !reader.is_empty() {
        records.push(reader.record()?);
    }
    Ok(records)
}

/// Encodes the length of a payload.
///
/// # Errors
/// `InvalidInput`: the payload is 4 GiB or larger.
pub(super) fn length(payload: &[u8]) -> io::Result<[u8; 4]> {
    let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "an entry is larger than 4 GiB");
    u32::try_from(payload.len()).map(u32::to_be_bytes).map_err(too_long)
}

/// Encodes a position as `term:u64 index:u64`.
pub(super) fn log_id(at: LogId) -> [u8; 16] {
    pair(at.term, at.index)
}

/// Encodes an owner as `cluster:u64 node:u64`.
pub(super) fn owner(owner: Owner) -> [u8; 16] {
    pair(owner.cluster_id, owner.node_id)
}

/// Encodes a vote as `term:u64 node:u64 committed:u8`.
pub(super) fn vote(vote: Vote) -> [u8; 17] {
    let mut bytes = [0; 17];
    bytes[..16].copy_from_slice(&pair(vote.term, vote.node_id));
    bytes[16] = vote.committed.into();
    bytes
}

fn pair(first: u64, second: u64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&first.to_be_bytes());
    bytes[8..].copy_from_slice(&second.to_be_bytes());
    bytes
}

/// Reads encoded values one after another. Every method fails if the input is too short.
pub(super) struct Reader {
    bytes: Bytes,
}

impl Reader {
    pub fn new(bytes: Bytes) -> Self {
        Reader { bytes }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn take(&mut self, length: usize) -> io::Result<Bytes> {
        if length > self.bytes.len() {
            return Err(damaged("a stored record is too short".into()));
        }
        Ok(self.bytes.split_to(length))
    }

    pub fn u8(&mut self) -> io::Result<u8> {
        Ok(self.take(1)?.get_u8())
    }

    pub fn u32(&mut self) -> io::Result<u32> {
        Ok(self.take(4)?.get_u32())
    }

    pub fn u64(&mut self) -> io::Result<u64> {
        Ok(self.take(8)?.get_u64())
    }

    pub fn log_id(&mut self) -> io::Result<LogId> {
        Ok(LogId { term: self.u64()?, index: self.u64()? })
    }

    pub fn owner(&mut self) -> io::Result<Owner> {
        Ok(Owner { cluster_id: self.u64()?, node_id: self.u64()? })
    }

    pub fn vote(&mut self) -> io::Result<Vote> {
        Ok(Vote { term: self.u64()?, node_id: self.u64()?, committed: self.u8()? != 0 })
    }

    /// Reads an entry: `term:u64 index:u64 length:u32 payload`.
    pub fn record(&mut self) -> io::Result<Record> {
        let at = self.log_id()?;
        let length = self.u32()?;
        Ok(Record { at, payload: self.take(length as usize)? })
    }
}
