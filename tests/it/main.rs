//! The tests that need a member, in one binary, with one module for each subject. Tests that need only one crate
//! are in that crate.
#![allow(clippy::unwrap_used)]

mod api;
mod auth;
mod bad_input;
mod compatibility;
mod credentials;
mod etcd;
mod large;
mod library;
mod manual;
mod node_and_client;
mod process;
mod raft;
mod recipes;
mod smoke;
mod support;
mod tidy;
