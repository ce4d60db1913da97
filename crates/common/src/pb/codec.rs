//! The codec for the generated clients and servers. It counts the *parts* of a message before decoding it,
//! and refuses the message if there are too many. A part is an element of a repeated field, such as an
//! operation, a comparison, a guard or a pipelined call.
//!
//! An empty operation takes two bytes on the wire and 150 in memory. Without this check, a request of 1.5 MiB
//! would take 100 MiB and occupy its thread for 50 ms, only to be refused.

use std::{any::TypeId, marker::PhantomData};

use bytes::Buf;
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use quorate_types::{Error, Limit, MESSAGE_PARTS_MAX as PARTS_MAX};
use tonic::{
    Status,
    codec::{BufferSettings, DecodeBuf, Decoder},
};
use tonic_prost::{ProstDecoder, ProstEncoder};

use super::{convert::to_status, v1};

/// Messages smaller than this are not checked, because their parts take less than 1 MiB once decoded.
pub const CHECKED_BYTES_MIN: usize = 8 << 10;

/// Once a pipeline stream has carried a message larger than this, keys and values are copied out of its
/// receive buffer. Normally they are slices that keep the whole buffer alive, so one slow call could pin
/// megabytes. The Rust client's messages stay within this size.
const SHARED_BYTES_MAX: usize = 32 << 10;

/// The initial size of the buffer that a call keeps for each direction. It grows with the messages. At tonic's default of
/// 8 KiB, the buffers would be most of the memory of a watch stream or a waiter.
const BUFFER_BYTES: usize = 1 << 10;

/// The messages of a stream that are ready are sent together, up to this size. This is tonic's default.
const BATCH_BYTES: usize = 32 << 10;

/// Messages nested deeper than this are not counted, because prost refuses them.
const DEPTH_MAX: usize = 100;

/// The fields of a message that contain parts, directly or through nesting.
pub struct Shape(pub &'static [Field]);

/// A field that holds one or more parts.
pub struct Field {
    number: u32,
    is_repeated: bool,
    shape: &'static Shape,
}

impl Field {
    /// A repeated field. Each element counts as a part.
    pub const fn many(number: u32, shape: &'static Shape) -> Field {
        Field { number, is_repeated: true, shape }
    }

    /// A singular field. It does not count as a part, but the message in it may contain parts.
    pub const fn one(number: u32, shape: &'static Shape) -> Field {
        Field { number, is_repeated: false, shape }
    }
}

/// A message without parts.
pub static LEAF: Shape = Shape(&[]);
static WRITE_OPTIONS: Shape = Shape(&[Field::many(2, &LEAF)]);
/// A request with a `write_options` field, which has the same field number in every request.
static WRITE: Shape = Shape(&[Field::one(15, &WRITE_OPTIONS)]);
static OP: Shape = Shape(&[Field::one(1, &WRITE), Field::one(2, &WRITE), Field::one(4, &TXN)]);
static TXN: Shape = Shape(&[Field::many(1, &LEAF), Field::many(2, &OP), Field::many(3, &OP)]);
static TXN_REQUEST: Shape = Shape(&[Field::one(1, &TXN), Field::one(15, &WRITE_OPTIONS)]);
static IMPORT: Shape = Shape(&[Field::many(2, &LEAF), Field::many(3, &LEAF), Field::one(15, &WRITE_OPTIONS)]);
static CALL: Shape = Shape(&[Field::one(5, &WRITE), Field::one(6, &WRITE), Field::one(7, &TXN_REQUEST)]);
static PIPELINE: Shape = Shape(&[Field::many(1, &CALL)]);

/// Maps message types to their shapes.
pub trait Shapes: Send + 'static {
    /// Returns the shape of the message type `M`, or `None` if it has no parts.
    fn of<M: 'static>() -> Option<&'static Shape>;
}

/// The requests of the public API. Responses are not checked: a client trusts its cluster.
pub struct PublicShapes;

impl Shapes for PublicShapes {
    fn of<M: 'static>() -> Option<&'static Shape> {
        let shapes = [
            (TypeId::of::<v1::PipelineRequest>(), &PIPELINE),
            (TypeId::of::<v1::TxnRequest>(), &TXN_REQUEST),
            (TypeId::of::<v1::PutRequest>(), &WRITE),
            (TypeId::of::<v1::DeleteRequest>(), &WRITE),
            (TypeId::of::<v1::CompactRequest>(), &WRITE),
            (TypeId::of::<v1::LeaseGrantRequest>(), &WRITE),
            (TypeId::of::<v1::LeaseRevokeRequest>(), &WRITE),
            (TypeId::of::<v1::LockReleaseRequest>(), &WRITE),
            (TypeId::of::<v1::ProclaimRequest>(), &WRITE),
            (TypeId::of::<v1::AuthChangeRequest>(), &WRITE),
            (TypeId::of::<v1::DeclareUserRequest>(), &WRITE),
            (TypeId::of::<v1::RotateSigningKeyRequest>(), &WRITE),
            (TypeId::of::<v1::ImportRequest>(), &IMPORT),
        ];
        shapes.into_iter().find(|(of, _)| *of == TypeId::of::<M>()).map(|(_, shape)| shape)
    }
}

/// Encodes messages of type `T`, and decodes those of type `U` after checking them.
pub struct CheckedCodec<T, U, S>(PhantomData<(T, U, S)>);

/// The codec of the public API.
pub type Codec<T, U> = CheckedCodec<T, U, PublicShapes>;

impl<T, U, S> Default for CheckedCodec<T, U, S> {
    fn default() -> Self {
        CheckedCodec(PhantomData)
    }
}

impl<T, U, S> tonic::codec::Codec for CheckedCodec<T, U, S>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
    S: Shapes,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = CheckedDecoder<U, S>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(buffer_settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        CheckedDecoder { prost: ProstDecoder::default(), must_copy: false, shapes: PhantomData }
    }
}

/// Decodes messages that have at most [`PARTS_MAX`] parts.
pub struct CheckedDecoder<U, S> {
    prost: ProstDecoder<U>,
    /// Whether the receive buffer is too large to share with the decoded messages.
    must_copy: bool,
    shapes: PhantomData<S>,
}

impl<U: Message + Default + 'static, S: Shapes> Decoder for CheckedDecoder<U, S> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        if let Some(shape) = S::of::<U>() {
            check(message.chunk(), shape).map_err(|error| to_status(&error, ""))?;
        }
        let bytes = message.remaining();
        self.must_copy |=
            bytes > SHARED_BYTES_MAX && TypeId::of::<U>() == TypeId::of::<v1::PipelineRequest>();
        if !self.must_copy {
            return self.prost.decode(message);
        }
        let copied = U::decode(message.chunk()).map_err(|error| Status::internal(error.to_string()))?;
        message.advance(bytes);
        Ok(Some(copied))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

/// Returns the sizes of a call's buffers.
pub fn buffer_settings() -> BufferSettings {
    BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
}

/// Checks the number of parts of an encoded message.
///
/// # Errors
/// `TooLarge` if the count exceeds the limit.
pub fn check(message: &[u8], shape: &Shape) -> Result<(), Error> {
    if message.len() < CHECKED_BYTES_MIN {
        return Ok(());
    }
    let mut parts = 0;
    count(message, shape, DEPTH_MAX, &mut parts);
    if parts <= PARTS_MAX { Ok(()) } else { Err(Error::too_large(Limit::MessageParts, PARTS_MAX, parts)) }
}

/// Adds the number of parts in a message to `parts`. Stops early and returns `None` if the limit is exceeded
/// or the message is malformed; the decoder reports the latter.
fn count(mut message: &[u8], shape: &Shape, depth: usize, parts: &mut usize) -> Option<()> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
            WireType::LengthDelimited => decode_varint(&mut message).ok()? as usize,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            // The decoder skips a group, so counting must continue past it.
            WireType::StartGroup | WireType::EndGroup => {
                skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
                continue;
            }
        };
        let (field, rest) = message.split_at_checked(length)?;
        message = rest;
        let part = shape.0.iter().find(|part| part.number == number);
        if let Some(part) = part.filter(|_| wire_type == WireType::LengthDelimited) {
            *parts += usize::from(part.is_repeated);
            if *parts > PARTS_MAX {
                return None;
            }
            count(field, part.shape, depth.checked_sub(1)?, parts)?;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(ops: usize) -> v1::Txn {
        v1::Txn { then_ops: vec![v1::Op::default(); ops], ..v1::Txn::default() }
    }

    /// Returns the part count reported in the error, or `None` if the message passes the check.
    fn excess<M: Message + 'static>(message: &M) -> Option<u64> {
        let shape = PublicShapes::of::<M>().expect("a message with parts");
        match check(&message.encode_to_vec(), shape) {
            Ok(()) => None,
            Err(Error::TooLarge { actual, .. }) => Some(actual),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn parts_are_counted_at_every_nesting_level() {
        const MAX: usize = PARTS_MAX;
        let request = |txn| v1::TxnRequest { txn: Some(txn), write_options: None };
        let nested = |txn| {
            let op = v1::Op { op: Some(v1::op::Op::Txn(txn)) };
            v1::Txn { else_ops: vec![op], ..v1::Txn::default() }
        };
        assert_eq!(excess(&request(txn(MAX))), None);
        assert_eq!(excess(&request(txn(MAX + 1))), Some(MAX as u64 + 1));
        assert_eq!(excess(&request(nested(txn(MAX - 1)))), None);
        assert_eq!(excess(&request(nested(txn(780_000)))), Some(MAX as u64 + 1));

        let call = |request| v1::PipelineCall { request: Some(request), ..v1::PipelineCall::default() };
        let in_pipeline = call(v1::pipeline_call::Request::Txn(request(txn(MAX / 2))));
        assert_eq!(excess(&v1::PipelineRequest { calls: vec![in_pipeline.clone()] }), None);
        assert!(excess(&v1::PipelineRequest { calls: vec![in_pipeline; 2] }).is_some());

        let guards = vec![v1::Guard::default(); MAX + 1];
        let write_options = Some(v1::WriteOptions { guards, session: None });
        assert!(excess(&v1::PutRequest { write_options, ..v1::PutRequest::default() }).is_some());
    }

    #[test]
    fn values_and_invalid_messages_are_left_to_the_decoder() {
        let value = v1::PutRequest { value: vec![0x12; 1 << 20].into(), ..v1::PutRequest::default() };
        assert_eq!(excess(&value), None);
        // The length of the first nested part exceeds that of its parent.
        let malformed: Vec<u8> = [0x0a, 0xff, 0xff, 0x03].repeat(100_000);
        assert_eq!(check(&malformed, &TXN_REQUEST), Ok(()));
        assert_eq!(check(&[0xff; 100], &TXN_REQUEST), Ok(()));
    }

    #[test]
    fn a_group_does_not_hide_the_parts_after_it() {
        // The unknown group 9 contains what looks like a malformed compare.
        let mut message: Vec<u8> = vec![0x4b, 0x0a, 0x01, 0xff, 0x4c];
        message.extend(txn(PARTS_MAX + 1).encode_to_vec());
        assert!(v1::Txn::decode(message.as_slice()).is_ok());
        assert!(check(&message, &TXN).is_err());
    }
}
