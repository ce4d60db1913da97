//! Consensus: how the members of a cluster agree on one sequence of commands.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! The library openraft implements the Raft algorithm, but has no disk, network or data of its own. This crate
//! gives it those, and guards against the ways in which it can be misused. `quorate-node` puts the parts together.
//!
//! # Raft in brief
//!
//! Each member keeps a *log* of *entries*. An entry holds a command, such as a put, or a new list of members. Applying
//! the entries in order produces the member's *state*. Applying is deterministic, so members with the same log have
//! the same state.
//!
//! Time is divided into numbered *terms*, and each term has at most one *leader*. Only the leader creates entries. It
//! sends them to the *followers* in *appends*, and sends empty appends as *heartbeats*. An entry of the leader's term
//! is *committed*, with all entries before it, once a *quorum* has it on disk. A quorum is a majority of the *voters*.
//! A *learner* receives the log, but does not vote.
//!
//! A voter that hears from no leader for an *election timeout* asks for votes in the next term. Each voter votes once
//! per term, and only for a candidate whose log is at least as up to date as its own. Any two quorums share a voter,
//! so the winner has every committed entry. A candidate first asks whether it could win (*pre-vote*), so that a
//! partitioned member does not depose the leader when it returns.
//!
//! # The path of an entry
//!
//! ```text
//!               leader                                    follower
//!   command ─▶ openraft ─▶ network ─▶ link ═══ gRPC ═══▶ service ─▶ openraft
//!                 │                                                    │
//!             log_store                                            log_store
//!                 │ committed                                          │ committed
//!   result ◀─ state_machine                                       state_machine
//! ```
//!
//! 1. [`log_store`] encodes the entry ([`codec`]), and queues it for the disk.
//! 2. Meanwhile, [`network`] sends it to each follower. All calls to a peer share one connection ([`peer_clients`]), so
//!    [`link`] paces large messages to let heartbeats pass.
//! 3. The follower's [`service`] checks that the message is meant for this cluster and member ([`envelope`]), and that
//!    a correct leader could have sent it. The follower acknowledges the entry once it is on disk. It learns of the
//!    commit from the next append, or else at once from a *notice*: an empty append that gets no reply.
//! 4. [`state_machine`] applies the committed entry. Two followers can commit an entry before the leader has synced it,
//!    so each member first waits for its own log. Otherwise a crash could leave the state ahead of the log.
//!
//! # Snapshots
//!
//! A *snapshot* is a file with the whole state at one log position ([`snapshots`]). Once it is on disk, the entries
//! before that position can be *purged*. A follower that needs purged entries receives the snapshot instead.
//!
//! # Reads without a round trip
//!
//! A leader can be deposed without knowing it, so it normally asks a quorum before it answers a read
//! ([`confirmation`]). To save that round trip, each acknowledgement includes the follower's promise not to vote for
//! another candidate for some time ([`promises`]). While the promises of a quorum last, no other leader can exist, and
//! the leader holds a *read lease*. It can grant one to a follower too, and then commits nothing that this follower
//! lacks ([`read_lease`]). Unlike the log, read leases depend on clocks that run at nearly the same rate.
//!
//! # What Raft does not cover
//!
//! | problem | module |
//! |---|---|
//! | A leader with a stuck disk still sends heartbeats, so no follower replaces it. | [`health`] |
//! | A full disk must still accept the deletes that free it. | [`space`], [`rewrite`] |
//! | Two releases must apply an entry in the same way during an upgrade. | [`mod@format`] |
//! | A removed member must not return under its old id. | [`members`] |
//! | The simulator must control election timeouts. | [`runtime`] |
//!
//! Comments refer to openraft's *hazards* by number. `docs/adr/0002-openraft.md` lists each with its protection
//! and its test. Read it before you change [`settings`].
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod cause;
pub mod codec;
pub mod confirmation;
pub mod envelope;
pub mod format;
pub mod health;
pub mod link;
pub mod log_store;
pub mod members;
pub mod membership_steps;
pub mod network;
mod older_peers;
pub mod overlap;
mod paced_file;
pub mod peer_clients;
pub mod peers;
pub mod promises;
pub mod read_lease;
pub mod request_stream;
pub mod rewrite;
pub mod runtime;
pub mod service;
pub mod settings;
pub mod snapshots;
pub mod space;
mod spans;
pub mod state_machine;
pub mod timeouts;
pub mod tls;
pub mod traffic;
pub mod types;

/// Generated types for log entries and for the protocol between members, from
/// `proto/quorate/internal`.
#[allow(missing_docs, clippy::all)]
pub mod wire {
    include!("generated/quorate.internal.rs");
}
