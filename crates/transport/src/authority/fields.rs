//! Removes `:authority` from header blocks, without decoding any string (HPACK, RFC 7541).
//!
//! A client adds fields to a dynamic table, and later refers to them by their distance from the newest. The
//! authorities never reach the table of `h2`, so the references to older fields must be lowered. It is enough to
//! know which of the latest additions were authorities. Their sizes do not matter: with fewer additions, `h2`
//! evicts a field no earlier than the client does.

use std::io;

use super::malformed;

/// The index of `:authority` in the static table, and that of the newest field in the dynamic table.
const AUTHORITY_INDEX: usize = 1;
const NEWEST_INDEX: usize = 62;

/// The header's name as a plain literal.
pub const AUTHORITY: &[u8] = b":authority";
/// The header's name in HPACK's Huffman code.
pub const AUTHORITY_HUFFMAN: &[u8] = &[0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];

/// The bytes that may follow the first one of an integer, as in `h2`.
const INTEGER_TAIL_BYTES_MAX: u32 = 4;

/// The representations of RFC 7541, section 6.
#[derive(Clone, Copy, PartialEq)]
enum Representation {
    Indexed,
    /// A literal that is added to the dynamic table.
    Added,
    TableSize,
    Literal,
}

impl Representation {
    /// Returns the representation that begins with the byte `first`, and the bits of it that start an integer.
    fn of(first: u8) -> (Representation, u8) {
        match first.leading_zeros() {
            0 => (Representation::Indexed, 0x7f),
            1 => (Representation::Added, 0x3f),
            2 => (Representation::TableSize, 0x1f),
            _ => (Representation::Literal, 0x0f),
        }
    }
}

/// Follows the fields that a client sends on one connection.
#[derive(Default)]
pub struct Fields {
    /// Bit N is set if the field N places before the newest in the client's table is an authority. The table has
    /// 4,096 bytes and a field takes at least 32, so no reference reaches beyond these bits.
    authorities: u128,
}

impl Fields {
    /// Appends the fields of `block` to `out`, except for `:authority`. Never appends more than it has read.
    pub fn copy_without_authority(&mut self, mut block: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        while !block.is_empty() {
            self.copy_field(&mut block, out).ok_or_else(|| malformed("a header block cannot be decoded"))?;
        }
        Ok(())
    }

    fn copy_field(&mut self, block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
        let first = *block.first()?;
        let (representation, mask) = Representation::of(first);
        let number = read_integer(block, mask)?;

        let strings = *block;
        let kept = match representation {
            Representation::TableSize => Some(number),
            Representation::Indexed => self.translate(number)?,
            Representation::Added | Representation::Literal => self.read_literal(number, block)?,
        };

        // Record an addition only now, because the field's own index refers to the table before it.
        if representation == Representation::Added {
            self.authorities = self.authorities << 1 | u128::from(kept.is_none());
        }

        if let Some(number) = kept {
            write_integer(first & !mask, mask, number, out);
            out.extend_from_slice(&strings[..strings.len() - block.len()]);
        }
        Some(())
    }

    /// Skips the strings of a literal field whose name has `index`, or follows if that is 0. Returns what
    /// [`Fields::translate`] does.
    fn read_literal(&self, index: usize, block: &mut &[u8]) -> Option<Option<usize>> {
        let kept = match index {
            0 => match read_string(block)? {
                (false, AUTHORITY) | (true, AUTHORITY_HUFFMAN) => None,
                _ => Some(0),
            },
            _ => self.translate(index)?,
        };
        read_string(block)?;
        Some(kept)
    }

    /// Returns the index that `h2` has for the client's `index`, or `Some(None)` for an authority. Returns `None`
    /// if no table can have that index.
    fn translate(&self, index: usize) -> Option<Option<usize>> {
        let Some(age) = index.checked_sub(NEWEST_INDEX) else {
            return Some((index != AUTHORITY_INDEX).then_some(index));
        };
        let bit = 1_u128.checked_shl(age.try_into().ok()?)?;
        let newer_authorities = (self.authorities & (bit - 1)).count_ones() as usize;
        Some((self.authorities & bit == 0).then_some(index - newer_authorities))
    }
}

/// Reads an integer that starts in the bits `mask` of the next byte (section 5.1).
fn read_integer(bytes: &mut &[u8], mask: u8) -> Option<usize> {
    let mut number = usize::from(bytes.split_off_first()? & mask);
    if number < usize::from(mask) {
        return Some(number);
    }
    for position in 0..INTEGER_TAIL_BYTES_MAX {
        let byte = bytes.split_off_first()?;
        number += usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Writes an integer in its shortest form. It starts in the bits `mask` of a byte whose other bits are `tag`.
pub fn write_integer(tag: u8, mask: u8, number: usize, out: &mut Vec<u8>) {
    let Some(mut rest) = number.checked_sub(usize::from(mask)) else { return out.push(tag | number as u8) };
    out.push(tag | mask);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Reads a string (section 5.2). Returns whether it is in the Huffman code, and its bytes.
fn read_string<'a>(bytes: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_huffman = bytes.first()? & 0x80 != 0;
    let length = read_integer(bytes, 0x7f)?;
    Some((is_huffman, bytes.split_off(..length)?))
}
