//! Splits an encoded skeleton at its placeholders, and corrects the lengths of the messages around them.

use bytes::Bytes;
use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field},
};

/// A part of an encoded response.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece {
    Encoded(Bytes),
    /// The pairs of the next listing, as elements of the field with this number.
    Pairs {
        field: u32,
        bytes: usize,
    },
}

impl Piece {
    pub fn bytes(&self) -> usize {
        match self {
            Piece::Encoded(encoded) => encoded.len(),
            Piece::Pairs { bytes, .. } => *bytes,
        }
    }
}

/// Returns the pieces of a message. `sizes` yields the encoded size of the pairs for each placeholder.
pub fn splice(
    message: &[u8],
    placeholder: &[u8],
    sizes: &mut dyn Iterator<Item = usize>,
) -> Result<Vec<Piece>, DecodeError> {
    let (mut pieces, mut rest) = (Vec::new(), message);
    while !rest.is_empty() {
        let whole = rest;
        let (field, wire_type) = decode_key(&mut rest)?;
        let mut content = rest;
        skip_field(wire_type, field, &mut rest, DecodeContext::default())?;
        let length = if wire_type == WireType::LengthDelimited { decode_varint(&mut content)? } else { 0 };
        let content = &content[..length as usize];
        if content == placeholder {
            pieces.push(Piece::Pairs { field, bytes: sizes.next().unwrap_or(0) });
        } else if content.windows(placeholder.len()).any(|window| window == placeholder) {
            let nested = splice(content, placeholder, sizes)?;
            let mut prefix = Vec::new();
            encode_key(field, wire_type, &mut prefix);
            encode_varint(nested.iter().map(|piece| piece.bytes() as u64).sum(), &mut prefix);
            pieces.push(Piece::Encoded(prefix.into()));
            pieces.extend(nested);
        } else {
            pieces.push(Piece::Encoded(Bytes::copy_from_slice(&whole[..whole.len() - rest.len()])));
        }
    }
    Ok(pieces)
}
