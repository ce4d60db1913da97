//! The log is written in frames: batches of operations that share a checksum, padded to whole sectors.
//!
//! ```text
//! number:u64 group:u64 length:u32 crc(body):u32 crc(header):u32 │ body │ padding to the sector's end
//! ```
//!
//! All integers are big endian. Frames are numbered consecutively across segments. `group` is
//! the number of the first frame that is synced together with this one.
//!
//! No two frames share a sector, so a write never touches previously acknowledged data. No
//! byte of the padding is zero, so a sector that was never written can be recognized (see
//! `recover`).

use std::io;

use bytes::Bytes;

use crate::{
    NewerFormat,
    log::{
        LogOp, LogState, Owner, Record,
        codec::{self, Reader},
        damaged,
    },
};

/// The size of a sector. Devices write a sector completely or not at all.
pub const SECTOR: usize = 512;
pub const HEADER_BYTES: usize = 28;
/// The byte that pads the last sector of a frame.
const PADDING: u8 = 0xa5;
/// The format of new segments. Every format begins a segment with a frame whose body starts with [`SEGMENT`]
/// and this number, so that any version can tell a newer format from damage.
const FORMAT: u32 = 2;
/// The format of the first release. It differs only in that a segment's header does not name the owner.
const FORMAT_WITHOUT_OWNER: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub number: u64,
    /// The number of the first frame in this frame's sync group.
    pub group: u64,
    /// The size of the body in bytes.
    pub length: u32,
    /// The CRC of the body.
    pub crc: u32,
}

impl FrameHeader {
    /// Decodes the header at the beginning of `bytes`. Returns `None` if there is no valid one.
    pub fn decode(bytes: &[u8]) -> Option<FrameHeader> {
        let bytes = bytes.get(..HEADER_BYTES)?;
        let (fields, crc) = bytes.split_at(HEADER_BYTES - 4);
        if crc != crc32fast::hash(fields).to_be_bytes() {
            return None;
        }

        let mut reader = Reader::new(Bytes::copy_from_slice(fields));
        Some(FrameHeader {
            number: reader.u64().ok()?,
            group: reader.u64().ok()?,
            length: reader.u32().ok()?,
            crc: reader.u32().ok()?,
        })
    }

    /// The size of the whole frame.
    pub fn frame_size(&self) -> usize {
        size(self.length as usize)
    }

    /// Whether `body` is the body that was written with this header.
    pub fn matches(&self, body: &[u8]) -> bool {
        body.len() == self.length as usize && crc32fast::hash(body) == self.crc
    }
}

/// The size of a frame with a body of `body` bytes.
pub fn size(body: usize) -> usize {
    (HEADER_BYTES + body).next_multiple_of(SECTOR)
}

/// Appends a frame to `out`.
///
/// # Errors
/// `InvalidInput`: the body is 4 GiB or larger.
pub fn encode(out: &mut Vec<u8>, number: u64, group: u64, body: &[u8]) -> io::Result<()> {
    let length = codec::length(body)?;
    let start = out.len();
    let end = start + size(body.len());

    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(&group.to_be_bytes());
    out.extend_from_slice(&length);
    out.extend_from_slice(&crc32fast::hash(body).to_be_bytes());
    let crc = crc32fast::hash(&out[start..]);
    out.extend_from_slice(&crc.to_be_bytes());
    debug_assert_eq!(out.len() - start, HEADER_BYTES);

    out.extend_from_slice(body);
    out.resize(end, PADDING);
    Ok(())
}

/// The first item of every segment.
#[derive(Clone, Copy, Debug)]
pub struct SegmentHeader {
    pub segment: u64,
    /// `None` in a segment that the first release began.
    pub owner: Option<Owner>,
    /// The state of the log before this segment. Storing it here allows older segments to be removed.
    pub state: LogState,
}

/// An item in a frame's body.
#[derive(Clone, Debug)]
pub enum Item {
    Segment(SegmentHeader),
    Entry(Record),
    /// Any operation except an append.
    Op(LogOp),
}

const SEGMENT: u8 = 1;
const ENTRY: u8 = 2;
const VOTE: u8 = 3;
const COMMITTED: u8 = 4;
const TRUNCATE: u8 = 5;
const PURGE: u8 = 6;

/// The size of an encoded entry without its payload.
pub const ENTRY_BYTES: usize = 21;

pub fn put_entry(body: &mut Vec<u8>, record: &Record) -> io::Result<()> {
    let length = codec::length(&record.payload)?;
    body.push(ENTRY);
    body.extend_from_slice(&codec::log_id(record.at));
    body.extend_from_slice(&length);
    body.extend_from_slice(&record.payload);
    Ok(())
}

pub fn put_op(body: &mut Vec<u8>, op: &LogOp) -> io::Result<()> {
    let mut put = |kind: u8, fields: &[u8]| {
        body.push(kind);
        body.extend_from_slice(fields);
    };

    match op {
        LogOp::Append(records) => return records.iter().try_for_each(|record| put_entry(body, record)),
        LogOp::Vote(vote) => put(VOTE, &codec::vote(*vote)),
        LogOp::Committed(at) => put(COMMITTED, &codec::log_id(*at)),
        LogOp::Truncate(last) => {
            put(TRUNCATE, &[]);
            put_option(body, last.map(codec::log_id));
        }
        LogOp::Purge(upto) => put(PURGE, &codec::log_id(*upto)),
    }
    Ok(())
}

/// Encodes the body of a segment's first frame.
pub fn segment_header(SegmentHeader { segment, owner, state }: &SegmentHeader) -> Vec<u8> {
    let mut body = vec![SEGMENT];
    let format = if owner.is_some() { FORMAT } else { FORMAT_WITHOUT_OWNER };
    body.extend_from_slice(&format.to_be_bytes());
    body.extend_from_slice(&segment.to_be_bytes());
    body.extend(owner.map(codec::owner).into_iter().flatten());

    put_option(&mut body, state.vote.map(codec::vote));
    for at in [state.committed, state.purged, state.last] {
        put_option(&mut body, at.map(codec::log_id));
    }
    body
}

fn put_option<const N: usize>(body: &mut Vec<u8>, bytes: Option<[u8; N]>) {
    body.push(bytes.is_some().into());
    body.extend(bytes.into_iter().flatten());
}

/// Decodes the items of a body. Payloads share the body's buffer.
pub fn decode(body: Bytes) -> io::Result<Vec<Item>> {
    let mut reader = Reader::new(body);
    let mut items = Vec::new();
    while !reader.is_empty() {
        items.push(match reader.u8()? {
            SEGMENT => Item::Segment(read_segment_header(&mut reader)?),
            ENTRY => Item::Entry(reader.record()?),
            VOTE => Item::Op(LogOp::Vote(reader.vote()?)),
            COMMITTED => Item::Op(LogOp::Committed(reader.log_id()?)),
            TRUNCATE => Item::Op(LogOp::Truncate(read_option(&mut reader, Reader::log_id)?)),
            PURGE => Item::Op(LogOp::Purge(reader.log_id()?)),
            // The checksum of the body is right, so this is not damage.
            other => return Err(NewerFormat(format!("a record of type {other}")).into()),
        });
    }
    Ok(items)
}

/// Fails if `sector`, the first of a segment, holds an intact frame of a newer format.
pub fn refuse_newer(sector: &[u8]) -> io::Result<()> {
    let Some(header) = FrameHeader::decode(sector) else { return Ok(()) };
    let body = sector.get(HEADER_BYTES..HEADER_BYTES + header.length as usize);
    match body.filter(|body| header.matches(body)) {
        Some([SEGMENT, rest @ ..]) => read_format(&mut Reader::new(Bytes::copy_from_slice(rest))).map(drop),
        _ => Ok(()),
    }
}

fn read_format(reader: &mut Reader) -> io::Result<u32> {
    match reader.u32()? {
        0 => Err(damaged("a segment has format 0".into())),
        known @ FORMAT_WITHOUT_OWNER..=FORMAT => Ok(known),
        newer => Err(NewerFormat(format!("a segment of format {newer}")).into()),
    }
}

fn read_segment_header(reader: &mut Reader) -> io::Result<SegmentHeader> {
    let format = read_format(reader)?;
    let segment = reader.u64()?;
    let owner = if format == FORMAT_WITHOUT_OWNER { None } else { Some(reader.owner()?) };

    let vote = read_option(reader, Reader::vote)?;
    let mut log_id = || read_option(reader, Reader::log_id);
    let state = LogState { vote, committed: log_id()?, purged: log_id()?, last: log_id()? };

    Ok(SegmentHeader { segment, owner, state })
}

fn read_option<T>(
    reader: &mut Reader,
    read: impl FnOnce(&mut Reader) -> io::Result<T>,
) -> io::Result<Option<T>> {
    match reader.u8()? {
        0 => Ok(None),
        _ => read(reader).map(Some),
    }
}
