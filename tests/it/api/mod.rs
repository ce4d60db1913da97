//! Tests of the native gRPC API, through the generated clients, and of the HTTP API.

mod pipeline;
pub mod rest;
pub mod server;
