//! The command line as clap parses it. The examples of the commands are in `help`.

use std::{num::NonZeroU64, path::PathBuf};

use clap::{Args, Parser, Subcommand};
use quorate_backup::Location;
use quorate_commands::{
    AccessCommand, ClientCommand, GlobalArgs, GuardLockedArgs, RunHealthCheckArgs, RunLockedArgs,
    times::TypedTime,
};
use quorate_console::console::{self, ConsoleArgs};
#[cfg(feature = "lab")]
use quorate_console::playground::{self, PlaygroundArgs};
#[cfg(feature = "lab")]
use quorate_lab::cli::LabCommand;
use quorate_types::Revision;

use super::{
    cert::CertCommand,
    cluster::ClusterArgs,
    help,
    serve::args::{ConfigArgs, ServeArgs, hide_while_offline},
};

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = env!("BUILD_VERSION"), about = help::ABOUT, after_help = help::TOP)]
#[command(subcommand_required = true, arg_required_else_help = true, max_term_width = 110)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of `quorate`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a member of a cluster.
    #[command(after_help = help::SERVE)]
    Serve(Box<ServeArgs>),
    /// Run a local cluster, and kill, pause or isolate its members.
    #[command(after_help = help::CLUSTER)]
    Cluster(ClusterArgs),
    #[command(flatten)]
    Client(ClientCommand),
    #[command(flatten)]
    Access(AccessCommand),
    /// Show members, keys, locks and leases in a browser.
    #[command(after_help = console::HELP)]
    Console(ConsoleArgs),
    /// Break a cluster in a browser, and see which reads go stale.
    #[cfg(feature = "lab")]
    #[command(after_help = playground::HELP)]
    Playground(PlaygroundArgs),
    /// Run the command of `lock` or `elect`. For internal use.
    #[command(hide = true)]
    RunLocked(RunLockedArgs),
    /// Terminate the command of `lock` or `elect` before its lock expires. For internal use.
    #[command(hide = true)]
    GuardLocked(GuardLockedArgs),
    /// Run one health check for `lock` or `elect`. For internal use.
    #[command(hide = true)]
    RunHealthCheck(RunHealthCheckArgs),
    /// Save the state of a cluster to a file, or inspect such a file.
    #[command(subcommand, after_help = help::BACKUP)]
    Backup(BackupCommand),
    /// Create a new cluster from a backup. Prepares the data directory of its first member.
    #[command(after_help = help::RESTORE, mut_args(hide_while_offline))]
    Restore(Box<RestoreArgs>),
    /// Create a new cluster from the data of one surviving member. Use it after permanently losing a majority.
    #[command(after_help = help::RECOVER)]
    Recover {
        /// Data directory of the surviving member, which must not be running.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        #[command(flatten)]
        bump: BumpArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Move the data of a stopped member into a subdirectory. The member then starts without data.
    #[command(after_help = help::SET_ASIDE)]
    SetAside {
        /// Data directory of the member, which must not be running.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Give the user root a new password, if the old one is lost. Needs access to a member's files.
    #[command(after_help = help::RESET_ROOT)]
    ResetRoot {
        /// Data directory of a running member.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Generate TLS certificates, if you have no CA of your own.
    #[command(subcommand, after_help = help::CERT)]
    Cert(CertCommand),
    #[cfg(feature = "lab")]
    #[command(flatten)]
    Lab(LabCommand),
    /// Print a completion script for a shell.
    #[command(after_help = help::COMPLETION)]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command.
    #[command(after_help = help::MANUAL)]
    Manual {
        /// The directory for the pages. It is created if necessary.
        dir: PathBuf,
    },
}

/// Subcommands of `backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Save the state of one member, while the cluster continues to run.
    #[command(after_help = help::BACKUP)]
    Save {
        /// The path or URL to write. It is replaced only once the new backup is complete.
        #[arg(value_parser = Location::parse)]
        file: Location,
    },
    /// Verify a backup, and show what it contains.
    #[command(after_help = help::BACKUP)]
    Inspect {
        /// The path or URL of the backup, or - for standard input. It may be compressed with gzip.
        #[arg(value_parser = Location::parse)]
        file: Location,
    },
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The path or URL of the backup, or - for standard input. It may be compressed with gzip.
    #[arg(id = "backup", value_name = "FILE", value_parser = Location::parse)]
    pub file: Location,
    /// Restore the state at this revision instead of the newest
    #[arg(id = "at_revision", long = "revision", value_name = "REVISION")]
    pub revision: Option<Revision>,
    /// Restore the state at this time, such as "10m ago" or 2026-05-31T14:05:00Z
    #[arg(id = "at_time", long = "time", value_name = "TIME", conflicts_with = "at_revision")]
    #[arg(value_parser = TypedTime::parse)]
    pub time: Option<TypedTime>,
    #[command(flatten)]
    pub bump: BumpArgs,
    #[command(flatten)]
    pub config: ConfigArgs,
}

#[derive(Debug, Args)]
pub struct BumpArgs {
    /// Start N above the data's last revision and log index, instead of at a revision of 16 digits. Make sure that
    /// neither the old cluster nor an earlier restore of it got that far, or fencing tokens will repeat
    #[arg(long, value_name = "N", value_parser = super::restore::parse_bump, allow_negative_numbers = true)]
    pub bump_revision: Option<NonZeroU64>,
}

#[cfg(test)]
mod tests;
