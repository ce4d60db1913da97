//! Consensus: adapters between openraft and a member's log, state and network. Only this module and
//! `node` use openraft.

pub mod codec;
pub mod envelope;
pub mod format;
pub mod health;
pub mod link;
pub mod log_store;
pub mod members;
pub mod network;
mod paced_file;
pub mod peer_clients;
pub mod promises;
pub mod read_lease;
pub mod rewrite;
pub mod runtime;
pub mod service;
pub mod settings;
pub mod snapshots;
pub mod space;
mod spans;
pub mod state_machine;
pub mod tls;
pub mod traffic;
pub mod types;

/// Generated types for log entries and for the protocol between members, from
/// `proto/quorate/internal`.
#[allow(missing_docs, clippy::all)]
pub mod wire {
    include!("generated/quorate.internal.rs");
}
