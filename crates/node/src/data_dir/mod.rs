//! The data directory: how a member gets one, and what it checks before it trusts one. All of this happens
//! before Raft starts.
//!
//! | the directory is | module |
//! |---|---|
//! | empty, and the cluster is new | `bootstrap` |
//! | empty, and the member joins a cluster | `join` |
//! | empty, because the disk was lost | `wiped` for a founder, `bootstrap` for the others |
//! | any of these, and the setting `peers` leaves the choice to the member | `replica` |
//! | this member's, after a stop or a crash | `crash_recovery` |
//! | a copy of a running member's | `copies` |
//! | another cluster's | `contradictions` |
//! | made from a backup (`quorate restore`) | `restore_backup` |
//! | all that is left of a cluster (`quorate recover`) | `disaster_recovery` |
//!
//! `identity` records whose data it is, `permissions` keeps other users out, `settings` admits a configuration, and
//! `stores` opens the log and the state.

pub mod bootstrap;
pub mod contradictions;
pub mod copies;
pub mod crash_recovery;
pub mod disaster_recovery;
pub mod identity;
pub mod join;
mod permissions;
mod placeholders;
pub mod presence;
pub mod replica;
pub mod restore_backup;
pub mod settings;
pub mod stores;
pub mod upkeep;
pub mod wiped;
