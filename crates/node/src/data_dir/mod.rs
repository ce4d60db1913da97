//! The data directory, and what a member checks in it before Raft starts. Whose cluster that data is, and whether it may
//! be served, is the subject of `crate::identity`.
//!
//! | the directory is | module |
//! |---|---|
//! | this member's, after a stop or a crash | `crash_recovery` |
//! | to be emptied, without deleting its data | `set_aside` |
//! | that of a replica whose data was set aside | `rejoining` |
//! | made from a backup (`quorate restore`) | `restore_backup` |
//! | all that is left of a cluster (`quorate recover`) | `disaster_recovery` |
//!
//! `identity` and `identity_file` record whose data it is. `lock` keeps other members out, and `permissions` other users.
//! `settings` admits a configuration, `contents` names the files, and `stores` opens the log and the state. `error` gives
//! each failure its cause and advice, and `sandbox` recognizes those that systemd causes. `restore_error` adds the
//! failures of `quorate restore` and `quorate recover`.

pub mod contents;
pub mod crash_recovery;
pub mod disaster_recovery;
pub mod error;
pub mod identity;
pub mod identity_file;
pub mod lock;
pub mod permissions;
pub mod presence;
mod rejoining;
pub mod restore_backup;
mod restore_error;
pub mod sandbox;
pub mod set_aside;
pub mod settings;
pub mod stores;
pub mod upkeep;
