//! The arguments of `lease`.

use std::{ffi::OsString, time::Duration};

use clap::{ArgGroup, Subcommand};

use super::parsers::lease_id;
use crate::help;

/// Subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease and print its id.
    #[command(after_help = help::LEASE)]
    Grant {
        /// Time to live: the lease expires this long after its last renewal.
        #[arg(long, value_parser = super::parsers::duration, default_value = "60s", value_name = "TIME")]
        ttl: Duration,
        /// Id of the lease; 0 lets the cluster choose one.
        #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID", value_parser = lease_id)]
        id: u64,
    },
    /// Revoke a lease and delete its keys, all in one revision unless there are more than 10,000.
    #[command(group = ArgGroup::new("leases").required(true))]
    Revoke {
        /// Id of the lease.
        #[arg(value_name = "ID", value_parser = lease_id, group = "leases")]
        id: Option<u64>,
        /// Revoke all leases and sessions of this user instead. Needs the role root.
        #[arg(long, value_name = "USER", group = "leases")]
        owner: Option<String>,
        /// Revoke all leases of deleted users instead. Needs the role root.
        #[arg(long, group = "leases")]
        orphaned: bool,
    },
    /// Renew a lease until interrupted; exit code 1 if the lease no longer exists.
    KeepAlive {
        /// Id of the lease.
        #[arg(value_name = "ID", value_parser = lease_id)]
        id: u64,
        /// Renew the lease once, then exit.
        #[arg(long)]
        once: bool,
    },
    /// Show a lease's remaining time and its keys.
    Ttl {
        /// Id of the lease.
        #[arg(value_name = "ID", value_parser = lease_id)]
        id: u64,
        /// List the keys attached to the lease. A long list is truncated, with a warning.
        #[arg(long)]
        keys: bool,
        /// List only keys after this one, to continue a truncated list.
        #[arg(long, requires = "keys", default_value = "", hide_default_value = true, value_name = "KEY")]
        after: OsString,
    },
    /// List all leases, including sessions. Root also sees their owners.
    List,
    /// Count the leases and sessions of each user. Needs the role root.
    Owners,
}
