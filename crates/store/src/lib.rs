//! Everything that a member stores: the replicated state machine ([`state`]), the storage engine
//! below it ([`storage`]) and the Raft log ([`log`]).
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! The state machine is deterministic, so that all members compute the same state from the same
//! log. This crate therefore has no async runtime, clock, random numbers or unordered maps.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "only this workspace uses the crate, and most names need no explanation")]

pub mod atomic_file;
mod file_lock;
mod io_error;
pub mod log;
mod newer_format;
pub mod placeholders;
mod sled_lock;
pub mod state;
pub mod storage;

pub use self::{file_lock::FileLock, io_error::io_error_in, newer_format::NewerFormat};
