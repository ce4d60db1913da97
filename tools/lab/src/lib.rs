//! Test tools for a Quorate cluster. [`torture`] injects faults and checks the guarantees, and
//! [`mod@bench`] measures performance under load, and compares the kinds of read. [`cli`] has their commands, and that of the checker.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod bench;
pub mod cli;
pub mod torture;
