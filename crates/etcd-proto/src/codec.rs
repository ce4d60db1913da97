//! Describes the layout of etcd's transaction request, so that the codec can count its compares and
//! operations before decoding it. See [`quorate_common::pb::codec`].

use std::any::TypeId;

use quorate_common::pb::codec::{CheckedCodec, Field, LEAF, Shape, Shapes};

use crate::etcdserverpb::TxnRequest;

/// The codec of the generated servers.
pub type Codec<T, U> = CheckedCodec<T, U, EtcdShapes>;

static OP: Shape = Shape(&[Field::one(4, &TXN)]);
static TXN: Shape = Shape(&[Field::many(1, &LEAF), Field::many(2, &OP), Field::many(3, &OP)]);

/// The shapes of etcd API requests.
pub struct EtcdShapes;

impl Shapes for EtcdShapes {
    fn of<M: 'static>() -> Option<&'static Shape> {
        (TypeId::of::<M>() == TypeId::of::<TxnRequest>()).then_some(&TXN)
    }
}
