//! Test tools for a Quorate cluster. [`torture`] injects faults and checks the guarantees, and
//! [`mod@bench`] measures performance under load. [`cli`] has their commands, and that of the checker.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod bench;
pub mod cli;
pub mod torture;
