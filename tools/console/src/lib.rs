//! Quorate in a browser: `quorate console` and `quorate playground`.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! - [`server`] serves the page, and guards its API against other sites and other users.
//! - [`console`] has the command `console` and its API, which is an ordinary client of the cluster.
//! - `playground` has the command `playground`: a cluster of its own, with faults.
//! - [`escaped`] turns keys and values into unambiguous text, and back.
//! - `page/` is the page: ES modules that are compiled into the program. The URL of a file is its path
//!   under `src/`.

pub mod console;
pub mod escaped;
#[cfg(feature = "playground")]
pub mod playground;
pub mod server;
