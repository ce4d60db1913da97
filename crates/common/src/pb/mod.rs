//! The protobuf types of the public API, generated from `proto/quorate/v1`. A later release can add fields to them.

pub mod codec;
pub mod convert;
pub mod large;
pub mod metadata;
pub mod unary;

/// The generated types, clients and servers of the public API.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    include!("generated/quorate.v1.rs");
}

/// The encoded file descriptors of all services, for gRPC server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
