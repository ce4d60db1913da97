//! Finds the header blocks among the frames of a connection, and frames them again once they are edited
//! (RFC 9113, sections 4.1, 6.2 and 6.10). The payloads of other frames are not looked at.

use std::{borrow::Cow, io};

use super::{fields::Fields, malformed};

const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;

/// The largest payload that a client may send. It is HTTP/2's default, which a member never raises.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The limits on a header block, which is buffered until it is complete. Beyond them the connection is closed.
/// They are well above the limit on a request's headers, for which `h2` refuses only that request.
pub const BLOCK_BYTES_MAX: usize = 64 << 10;
const BLOCK_FRAMES_MAX: usize = 256;

/// The capacity that is kept for editing the next header block.
const SCRATCH_BYTES: usize = 512;

pub const HEADERS: u8 = 1;
pub const CONTINUATION: u8 = 9;

pub const END_STREAM: u8 = 0x01;
pub const END_HEADERS: u8 = 0x04;
pub const PADDED: u8 = 0x08;
pub const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Head {
    pub length: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl Head {
    /// Reads the header at the start of `bytes`, if all of it is there.
    pub fn read(bytes: &[u8]) -> Option<Head> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        // The highest bit of the stream id is reserved.
        Some(Head { length, kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) })
    }

    pub fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let [_, high, middle, low] = (self.length as u32).to_be_bytes();
        let [a, b, c, d] = self.stream.to_be_bytes();
        [high, middle, low, self.kind, self.flags, a, b, c, d]
    }

    fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// How far [`Frames::edit`] has got: the first `read` bytes were replaced with `written` bytes.
#[derive(Default)]
pub struct Progress {
    pub read: usize,
    pub written: usize,
}

/// Follows the frames that a client sends.
pub struct Frames {
    /// The bytes that are still to come of the preface, or of a frame that stays as it is.
    passing: usize,
    fields: Fields,
    scratch: Vec<u8>,
}

impl Frames {
    pub fn new() -> Frames {
        Frames { passing: PREFACE_BYTES, fields: Fields::default(), scratch: Vec::new() }
    }

    /// Edits `bytes` in place, up to an incomplete frame header or header block. The next call must begin with
    /// the bytes that this one has not read.
    pub fn edit(&mut self, bytes: &mut [u8]) -> io::Result<Progress> {
        let mut progress = Progress::default();
        loop {
            self.pass(bytes, &mut progress);

            let Some(head) = Head::read(&bytes[progress.read..]) else { return Ok(progress) };
            if head.kind != HEADERS {
                self.passing = HEAD_BYTES + head.length;
                continue;
            }

            let Some(block) = Block::read(&bytes[progress.read..], head)? else { return Ok(progress) };
            self.fields.copy_without_authority(&block.fields, &mut self.scratch)?;
            progress.read += block.framed_bytes;
            progress.written += write_block(head, &self.scratch, &mut bytes[progress.written..progress.read]);

            self.scratch.clear();
            self.scratch.shrink_to(SCRATCH_BYTES);
        }
    }

    fn pass(&mut self, bytes: &mut [u8], progress: &mut Progress) {
        let count = self.passing.min(bytes.len() - progress.read);
        if progress.written < progress.read {
            bytes.copy_within(progress.read..progress.read + count, progress.written);
        }
        self.passing -= count;
        progress.read += count;
        progress.written += count;
    }
}

/// The encoded fields of a HEADERS frame and of its CONTINUATION frames.
pub struct Block<'a> {
    pub fields: Cow<'a, [u8]>,
    /// The size of the frames that carry the fields.
    pub framed_bytes: usize,
}

impl<'a> Block<'a> {
    /// Reads the block at the start of `bytes`, whose first frame has the header `first`. Returns `None` if a
    /// part of it has not arrived.
    pub fn read(bytes: &'a [u8], first: Head) -> io::Result<Option<Block<'a>>> {
        let Some(framed_bytes) = measure(bytes, first)? else { return Ok(None) };
        let (payload, mut rest) = bytes[HEAD_BYTES..framed_bytes].split_at(first.length);
        let fields = fragment(first, payload).ok_or_else(|| malformed("a HEADERS frame is too short"))?;
        let mut fields = Cow::Borrowed(fields);
        while let Some(head) = Head::read(rest) {
            fields.to_mut().extend_from_slice(&rest[HEAD_BYTES..][..head.length]);
            rest = &rest[HEAD_BYTES + head.length..];
        }
        Ok(Some(Block { fields, framed_bytes }))
    }
}

/// Returns the size of the frames of a header block, once all of them have arrived.
fn measure(bytes: &[u8], first: Head) -> io::Result<Option<usize>> {
    let mut head = first;
    let mut end = 0;
    for _ in 0..BLOCK_FRAMES_MAX {
        end += HEAD_BYTES + head.length;
        if head.length > PAYLOAD_BYTES_MAX || end > BLOCK_BYTES_MAX {
            return Err(malformed("a header block is too large"));
        }
        if head.has(END_HEADERS) {
            return Ok((end <= bytes.len()).then_some(end));
        }

        let Some(next) = bytes.get(end..).and_then(Head::read) else { return Ok(None) };
        if (next.kind, next.stream) != (CONTINUATION, first.stream) {
            return Err(malformed("another frame interrupts a header block"));
        }
        head = next;
    }
    Err(malformed("a header block has too many frames"))
}

/// Returns the payload of a HEADERS frame without its padding and its priority, both of which `h2` ignores.
fn fragment(head: Head, mut payload: &[u8]) -> Option<&[u8]> {
    if head.has(PADDED) {
        let (padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
    }
    if head.has(PRIORITY) { payload.get(PRIORITY_BYTES..) } else { Some(payload) }
}

/// Writes `fields` in as few frames as possible, and returns their size. They fit where the original frames were,
/// because those had no fewer bytes of fields and no larger payloads.
fn write_block(first: Head, mut fields: &[u8], space: &mut [u8]) -> usize {
    let mut head = Head { flags: first.flags & END_STREAM, ..first };
    let mut end = 0;
    loop {
        let (payload, rest) = fields.split_at(fields.len().min(PAYLOAD_BYTES_MAX));
        let flags = if rest.is_empty() { head.flags | END_HEADERS } else { head.flags };
        for part in [&Head { length: payload.len(), flags, ..head }.to_bytes(), payload] {
            space[end..][..part.len()].copy_from_slice(part);
            end += part.len();
        }
        if rest.is_empty() {
            return end;
        }

        head = Head { kind: CONTINUATION, flags: 0, ..first };
        fields = rest;
    }
}
