//! The arguments of the client commands, as clap parses them. Their examples are in `help`.

mod auth;
mod global;
mod history;
mod import;
mod kv;
mod lease;
mod lock;
mod member;
pub mod parsers;
#[cfg(test)]
mod properties;

use std::{ffi::OsString, path::PathBuf};

use clap::{Subcommand, ValueEnum};
use quorate_types::Revision;

pub use self::{auth::*, global::*, history::*, import::*, kv::*, lease::*, lock::*, member::*};
use crate::{byte_size, help};

/// A format that `load` cannot always recognize.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum LoadFormat {
    /// A file for `consul kv import`, whose values are base64.
    Consul,
}

/// The commands that only call a cluster.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Read a key, or a range of keys.
    #[command(after_help = help::GET)]
    Get(GetArgs),
    /// Set a key.
    #[command(after_help = help::PUT)]
    Put(PutArgs),
    /// Delete a key, or a range of keys.
    #[command(after_help = help::DEL)]
    Del(DelArgs),
    /// Run a transaction: compare and change keys atomically.
    #[command(after_help = help::TXN)]
    Txn(TxnArgs),
    /// Stream a range of any size, read at a single revision.
    #[command(after_help = help::SCAN)]
    Scan(ScanArgs),
    /// Watch keys: print each change, or run a command for it.
    #[command(after_help = help::WATCH)]
    Watch(WatchArgs),
    /// List the past changes of keys, with their times.
    #[command(after_help = help::HISTORY)]
    History(HistoryArgs),
    /// Revert the changes of some revisions, but keep all later ones.
    #[command(after_help = help::UNDO)]
    Undo(UndoArgs),
    /// Manage leases, which delete their keys when they expire.
    #[command(subcommand, after_help = help::LEASE)]
    Lease(LeaseCommand),
    /// Hold a lock while a command runs, or inspect its queue.
    #[command(after_help = help::LOCK)]
    Lock(LockArgs),
    /// List the holders and waiters of all locks and elections.
    #[command(after_help = help::LOCKS)]
    Locks {
        /// List only the locks whose names start with PREFIX.
        #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: OsString,
    },
    /// Campaign in an election, and run a command as the leader.
    #[command(after_help = help::ELECT)]
    Elect(ElectArgs),
    /// Print the leader of an election and every change.
    #[command(after_help = help::OBSERVE)]
    Observe {
        /// Name of the election.
        #[arg(value_name = "NAME")]
        name: OsString,
        /// Print only changes after this revision; 0 starts with the current leader.
        #[arg(long, default_value_t = 0, value_name = "REVISION")]
        after: Revision,
    },
    /// Discard the history of keys before a revision.
    #[command(after_help = help::COMPACT)]
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// Print keys and values in a readable form for `load`.
    #[command(after_help = help::EXPORT)]
    Export(ExportArgs),
    /// Put the keys from an export of Quorate, Consul or etcd.
    #[command(after_help = help::EXPORT)]
    Load {
        /// The file, or `-` for standard input.
        file: PathBuf,
        /// Reject a file that is larger than this after decompression, because it is checked in memory.
        #[arg(long, value_parser = byte_size::parse::<u64>, default_value = "256MiB", value_name = "SIZE")]
        bytes_max: u64,
        /// The format of the file, if its fields do not show that.
        #[arg(long)]
        format: Option<LoadFormat>,
    },
    /// Check the quorum and every member, for scripts.
    #[command(after_help = help::HEALTH)]
    Health {
        /// Check only that one member is live, even without a quorum
        #[arg(long)]
        local: bool,
    },
    /// Copy a running etcd cluster, and follow its changes.
    #[command(after_help = help::IMPORT)]
    Import(ImportArgs),
    /// Show each member's role, log position, lag and sizes.
    #[command(after_help = help::STATUS)]
    Status {
        /// Show the latency of each stage of processing instead.
        #[arg(long)]
        stages: bool,
    },
    /// List the cluster's members, as reported by one of them.
    #[command(after_help = help::MEMBERS)]
    Members,
    /// List, add, replace and remove members.
    #[command(subcommand, after_help = help::MEMBER)]
    Member(MemberCommand),
    /// Make another voter the leader.
    #[command(after_help = help::TRANSFER_LEADER)]
    TransferLeader {
        /// Id of the new leader. Defaults to a voter that has caught up.
        #[arg(value_name = "ID", default_value_t = 0, hide_default_value = true)]
        id: u64,
    },
    /// Complete an upgrade, once all members run the new version.
    #[command(after_help = help::UPGRADE)]
    Upgrade,
    /// Print a hash of each member's state, to compare replicas.
    #[command(after_help = help::HASH)]
    Hash {
        /// Hash the state at this revision; 0 means the latest that all members have.
        #[arg(long, default_value_t = 0, value_name = "REVISION")]
        revision: Revision,
    },
}
