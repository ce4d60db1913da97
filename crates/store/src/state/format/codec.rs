//! The binary encoding of stored data: varints, length-prefixed bytes, and a versioned envelope.
//!
//! The envelope is `version:u8 crc32:u32le body`. The checksum covers version and body. Decoding
//! checks every length against the input, so damaged bytes yield an error and never a panic.

use std::ops::Range;

use bytes::Bytes;
use quorate_types::LogId;

/// Size of the envelope's header.
pub(crate) const ENVELOPE_BYTES: usize = 5;

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

impl Malformed {
    /// A version or a kind that this version does not know. It is reported only for bytes whose checksum is
    /// right, so it means that a newer version wrote them.
    pub const NEWER: Malformed = Malformed("an unknown version or kind");
}

/// Returns a buffer with space reserved for the envelope's header. Append the body, then call
/// [`seal`].
pub(crate) fn unsealed(capacity: usize) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(ENVELOPE_BYTES + capacity);
    buffer.resize(ENVELOPE_BYTES, 0);
    buffer
}

/// Writes the envelope's header into a buffer made by [`unsealed`].
pub(crate) fn seal(mut buffer: Vec<u8>, version: u8) -> Bytes {
    buffer[0] = version;
    let checksum = crc32([&[version], &buffer[ENVELOPE_BYTES..]]);
    buffer[1..ENVELOPE_BYTES].copy_from_slice(&checksum.to_le_bytes());
    buffer.into()
}

/// Verifies an envelope of any version from 1 to `newest`, and returns its version and a reader for its body.
pub(crate) fn open(sealed: &Bytes, newest: u8) -> Result<(u8, Input<'_>), Malformed> {
    let mut input = Input::new(sealed);
    let version = input.u8()?;
    let expected = u32::from_le_bytes(input.array()?);
    if crc32([&[version], &sealed[ENVELOPE_BYTES..]]) != expected {
        return Err(Malformed("wrong checksum"));
    }
    match version {
        0 => Err(Malformed("version 0")),
        newer if newer > newest => Err(Malformed::NEWER),
        _ => Ok((version, input)),
    }
}

/// Computes the CRC-32 of the concatenated parts.
pub(crate) fn crc32<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    parts.into_iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// Returns the checksum stored in the envelope's header.
pub(crate) fn checksum_of(sealed: &[u8]) -> u32 {
    sealed[1..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

/// Appends a LEB128 integer.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends the length as a varint, then the bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends an optional log id: a presence byte, then the term and index.
pub(crate) fn put_log_id(out: &mut Vec<u8>, id: Option<LogId>) {
    out.push(u8::from(id.is_some()));
    if let Some(id) = id {
        put_varint(out, id.term);
        put_varint(out, id.index);
    }
}

/// Decodes bytes from front to back.
#[derive(Clone, Debug)]
pub(crate) struct Input<'a> {
    bytes: &'a Bytes,
    at: usize,
}

impl<'a> Input<'a> {
    pub fn new(bytes: &'a Bytes) -> Self {
        Input { bytes, at: 0 }
    }

    /// Starts reading at an offset.
    pub fn resume(bytes: &'a Bytes, at: usize) -> Self {
        Input { bytes, at }
    }

    pub fn is_empty(&self) -> bool {
        self.at >= self.bytes.len()
    }

    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let array = rest.first_chunk::<N>().ok_or(Malformed("truncated"))?;
        self.at += N;
        Ok(*array)
    }

    pub fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a flag is neither 0 nor 1")),
        }
    }

    pub fn varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(Malformed("integer overflows"));
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Malformed("integer overflows"))
    }

    /// Skips length-prefixed bytes and returns their offsets.
    pub fn span(&mut self) -> Result<Range<usize>, Malformed> {
        let length = usize::try_from(self.varint()?).map_err(|_| Malformed("truncated"))?;
        let end = self.at.checked_add(length).filter(|end| *end <= self.bytes.len());
        let span = self.at..end.ok_or(Malformed("truncated"))?;
        self.at = span.end;
        Ok(span)
    }

    /// Reads what [`put_bytes`] wrote. The result is a slice and keeps the whole input in memory.
    pub fn bytes(&mut self) -> Result<Bytes, Malformed> {
        Ok(self.bytes.slice(self.span()?))
    }

    /// Reads what [`put_log_id`] wrote.
    pub fn log_id(&mut self) -> Result<Option<LogId>, Malformed> {
        Ok(if self.flag()? { Some(LogId { term: self.varint()?, index: self.varint()? }) } else { None })
    }

    /// Fails unless the whole input was read.
    pub fn end(&self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(Malformed("trailing bytes")) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn varints_round_trip(value in any::<u64>(), shift in 0u32..64) {
            let value = value >> shift;
            let mut out = Vec::new();
            put_varint(&mut out, value);
            let out = Bytes::from(out);
            let mut input = Input::new(&out);
            prop_assert_eq!(input.varint(), Ok(value));
            prop_assert_eq!(input.end(), Ok(()));
        }

        #[test]
        fn a_flipped_bit_in_an_envelope_is_detected(
            body in prop::collection::vec(any::<u8>(), 0..64),
            position in any::<prop::sample::Index>(),
            bit in 0..8,
        ) {
            let mut buffer = unsealed(body.len());
            buffer.extend_from_slice(&body);
            let mut sealed = seal(buffer, 1).to_vec();
            prop_assert!(open(&sealed.clone().into(), 1).is_ok());
            let position = position.index(sealed.len());
            sealed[position] ^= 1u8 << bit;
            prop_assert_eq!(open(&sealed.into(), 1).err(), Some(Malformed("wrong checksum")));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let bytes = Bytes::from(bytes);
            let mut input = Input::new(&bytes);
            while input.varint().is_ok() && input.span().is_ok() {}
            prop_assert!(input.at <= bytes.len());
        }
    }
}
