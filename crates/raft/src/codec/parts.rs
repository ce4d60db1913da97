//! Describes the structure of peer messages, so that the elements of their repeated fields can be counted and
//! limited before a message is decoded.

use std::any::TypeId;

use quorate_common::pb::codec::{CheckedCodec, Field, LEAF, Shape, Shapes};

use crate::wire as pb;

/// The codec for the peer service.
pub type PeerCodec<T, U> = CheckedCodec<T, U, PeerShapes>;

static OP: Shape = Shape(&[Field::one(4, &TXN)]);
static TXN: Shape = Shape(&[Field::many(1, &LEAF), Field::many(2, &OP), Field::many(3, &OP)]);
/// The shape of a command in the replicated log. Both kinds of transactions have the same shape.
pub static COMMAND: Shape = Shape(&[
    Field::many(3, &LEAF),
    Field::one(12, &TXN),
    Field::one(18, &TXN),
    Field::one(21, &LEASE_PROGRESS),
    Field::one(22, &CLAIM),
    Field::one(23, &WITHDRAW),
    Field::one(24, &IMPORT),
]);
static LEASE_PROGRESS: Shape = Shape(&[Field::many(4, &LEAF)]);
static CLAIM: Shape = Shape(&[Field::one(2, &TXN)]);
static WITHDRAW: Shape = Shape(&[Field::many(1, &LEAF)]);
static IMPORT: Shape = Shape(&[Field::many(2, &LEAF), Field::many(3, &LEAF)]);

static MEMBERSHIP: Shape = Shape(&[Field::many(1, &LEAF), Field::many(2, &LEAF)]);
static ENTRY: Shape = Shape(&[Field::one(3, &MEMBERSHIP)]);
static APPEND: Shape = Shape(&[Field::many(4, &ENTRY)]);
static SNAPSHOT_HEAD: Shape = Shape(&[Field::one(4, &MEMBERSHIP)]);
static SNAPSHOT: Shape = Shape(&[Field::one(1, &SNAPSHOT_HEAD)]);
static FOUND: Shape = Shape(&[Field::many(2, &LEAF)]);

/// The shapes of peer requests.
pub struct PeerShapes;

impl Shapes for PeerShapes {
    fn of<M: 'static>() -> Option<&'static Shape> {
        let shapes = [
            (TypeId::of::<pb::AppendRequest>(), &APPEND),
            (TypeId::of::<pb::SnapshotChunk>(), &SNAPSHOT),
            (TypeId::of::<pb::FoundRequest>(), &FOUND),
        ];
        shapes.into_iter().find(|(of, _)| *of == TypeId::of::<M>()).map(|(_, shape)| shape)
    }
}
