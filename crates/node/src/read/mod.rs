//! Reads: how a member proves each consistency level, which docs/consistency.md defines.
//!
//! `level` decides what a read waits for. `index` obtains a read index from the leader, which relies on
//! a quorum or on its `leader_lease`; `quorum` saves that round in a cluster of three. `local` keeps the
//! lease that lets a member answer without any of that. `staleness` bounds the age of the local state. `scan` reads
//! large ranges page by page.

pub mod index;
pub mod leader_lease;
pub mod level;
pub mod local;
pub mod pairs;
pub mod quorum;
pub mod scan;
pub mod staleness;
