//! Tests for the known hazards of using openraft. `docs/adr/0002-openraft.md` lists them under the
//! labels used here, such as H1 and S1. Each has a test that fails without Quorate's protection. Where
//! possible, a *control* runs the same scenario without the protection, to show that the hazard is real.
//!
//! These tests use a single member with a simulated disk, or a few members in this process. The
//! simulator and the `process_*` tests cover whole clusters under faults.

mod config;
mod elections;
mod fixture;
mod forged;
mod handover;
mod installations;
mod members;
mod older_peers;
mod read_index_stream;
mod restart;
mod snapshot_sender;
mod snapshots;
mod unsynced;
