//! The protobuf types of the public API, generated from `proto/quorate/v1`. A later release can add fields to them.

#[doc(hidden)]
pub mod codec;
#[doc(hidden)]
pub mod convert;
#[doc(hidden)]
pub mod large;
#[doc(hidden)]
pub mod metadata;
#[doc(hidden)]
pub mod unary;

/// The generated types, clients and servers of the public API.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    include!("generated/quorate.v1.rs");
}

/// The encoded file descriptors of all services, for gRPC server reflection.
#[doc(hidden)]
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
