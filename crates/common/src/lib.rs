//! What members and clients share. `quorate-client` exports these modules under the same names.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! - [`mod@env`]: the clock, the network and randomness, which the simulator replaces.
//! - [`tls`]: certificates, and encrypted connections.
//! - [`pb`]: the protobuf types of the native API, and their conversions.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod end;
pub mod env;
pub mod log_limit;
pub mod paths;
pub mod pb;
pub mod self_wakes;
pub mod task;
pub mod text_file;
pub mod tls;
pub mod work_queue;
