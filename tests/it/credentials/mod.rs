//! Tests credentials in the Rust client and on the command line.

mod client;
mod commands;
