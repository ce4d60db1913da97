//! The client's calls over gRPC: one file for each subject. Watches are in `watch`.

pub mod auth;
pub mod backup;
pub mod cluster;
mod history;
pub mod import;
pub mod kv;
pub mod lease;
pub(crate) mod renewals;
pub mod scan;
mod write;
