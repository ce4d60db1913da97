//! Tests of the native gRPC API, through the generated clients.

mod pipeline;
pub mod server;
