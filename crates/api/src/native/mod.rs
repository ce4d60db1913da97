//! Quorate's own API, `quorate.v1`: one file for each gRPC service.

pub mod auth;
pub mod cluster;
pub mod election;
pub mod history;
pub mod kv;
pub mod lease;
pub mod lock;
pub mod maintenance;
pub mod pipeline;
pub mod watch;
