//! What members and clients share. `quorate-client` exports these modules under the same names.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! - [`mod@env`]: the clock, the network and randomness, which the simulator replaces.
//! - [`tls`]: certificates, and encrypted connections.
//! - [`pb`]: the protobuf types of the native API, and their conversions.
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[doc(hidden)]
pub mod end;
pub mod env;
#[doc(hidden)]
pub mod log_limit;
#[doc(hidden)]
pub mod paths;
pub mod pb;
#[doc(hidden)]
pub mod task;
#[doc(hidden)]
pub mod text_file;
pub mod tls;
