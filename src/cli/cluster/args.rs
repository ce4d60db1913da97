//! The arguments of `cluster`.

use std::{env, ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgMatches, Args, Command, FromArgMatches, Subcommand, builder::BoolishValueParser, parser::ValueSource,
};
use quorate_types::NodeId;

use super::{error::ClusterError, settings};
use crate::cli::help;

/// The variable through which the commands inside `run` find its cluster.
pub(super) const DIR_VARIABLE: &str = "QUORATE_CLUSTER_DIR";

/// The arguments of `cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    pub(super) command: ClusterCommand,
    // This precedes `dir`, because clap removes each value that it has read.
    #[command(flatten)]
    pub(super) dir_source: DirSource,
    /// Directory for data, logs and pid files.
    #[arg(long, global = true, env = DIR_VARIABLE, default_value = ".cluster", value_name = "DIR")]
    pub dir: PathBuf,
}

impl ClusterArgs {
    /// Whether this is `run`, which creates a cluster of its own.
    pub fn is_run(&self) -> bool {
        matches!(self.command, ClusterCommand::Run(_))
    }
}

/// Where the value of `--dir` comes from. `run` uses neither the default nor the directory of an enclosing `run`.
#[derive(Debug)]
pub(super) struct DirSource {
    pub is_command_line: bool,
}

impl FromArgMatches for DirSource {
    fn from_arg_matches(matches: &ArgMatches) -> Result<DirSource, clap::Error> {
        Ok(DirSource { is_command_line: matches.value_source("dir") == Some(ValueSource::CommandLine) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        DirSource::from_arg_matches(matches).map(|source| *self = source)
    }
}

impl Args for DirSource {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Start all members that are not running, and wait until the cluster is ready.
    Start {
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        program: ProgramArgs,
    },
    /// Run a command with a cluster of its own on free ports, and remove the cluster afterwards.
    #[command(after_help = help::CLUSTER_RUN)]
    Run(RunArgs),
    /// Stop all members (SIGTERM, then SIGKILL after 10 s). The data is kept.
    Stop,
    /// Show every member.
    Status,
    /// Kill a member (SIGKILL).
    Kill(NodeArgs),
    /// Pause a member (SIGSTOP).
    Pause(NodeArgs),
    /// Resume a paused member (SIGCONT).
    Resume {
        /// The id of the member.
        id: NodeId,
    },
    /// Cut members off from the others. They still reach each other, and clients still reach them.
    Isolate {
        /// The ids of the members. One of them may be `leader`.
        #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = parse_target)]
        targets: Vec<Target>,
    },
    /// Restore all links, and wait until the isolated members have caught up.
    Heal,
    /// Stop a member if it is running, start it, and wait until it is ready.
    Restart {
        #[command(flatten)]
        node: NodeArgs,
        #[command(flatten)]
        program: ProgramArgs,
    },
    /// Delete the data, logs and certificates of a stopped cluster.
    Clean,
    /// Carry the traffic between the members. For internal use.
    #[command(hide = true)]
    Relay,
    /// Clean up after `run`, once standard input is closed. For internal use.
    #[command(hide = true)]
    Sweep {
        /// The number that identifies the run.
        run: u64,
    },
}

impl ClusterCommand {
    /// Whether the command is meant for a cluster that exists.
    pub fn expects_cluster(&self) -> bool {
        !matches!(self, Self::Start { .. } | Self::Run(_) | Self::Relay | Self::Sweep { .. })
    }

    /// Whether the command may call members that have authentication on.
    pub fn logs_in(&self) -> bool {
        !matches!(self, Self::Run(_) | Self::Stop | Self::Clean | Self::Relay | Self::Sweep { .. })
    }
}

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    #[command(flatten)]
    pub settings: SettingsArgs,
    #[command(flatten)]
    pub program: ProgramArgs,
    /// The command and its arguments.
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// The settings that the user asks for. An existing cluster supplies those that are missing.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Number of members [default: 3]
    #[arg(long, value_name = "3|5", value_parser = settings::parse_nodes)]
    pub nodes: Option<u16>,
    /// Member i serves clients on port N+i, and peers on N+100+i [default: 7400; for run, free ports]
    #[arg(long, value_name = "N", value_parser = settings::parse_base_port)]
    pub base_port: Option<u16>,
    /// Implementation of the Raft log [default: wal]
    #[arg(long, value_name = "wal|sled", value_parser = settings::parse_log_store)]
    pub log_store: Option<&'static str>,
    /// Encrypt all connections, with certificates in DIR/certs
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    pub tls: Option<bool>,
    /// Add this round trip between members, such as 40ms; at most 300ms [default: the last one, or 0ms]
    #[arg(long, value_name = "DURATION", value_parser = settings::parse_round_trip)]
    pub round_trip: Option<Duration>,
}

#[derive(Debug, Args)]
pub(super) struct ProgramArgs {
    /// The program that the members run, such as another version [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Connect the members without the relay that `isolate` and --round-trip need. Use this for benchmarks.
    #[arg(long, env = "QUORATE_CLUSTER_DIRECT", value_parser = BoolishValueParser::new())]
    pub direct: bool,
}

impl ProgramArgs {
    pub fn path(&self) -> Result<PathBuf, ClusterError> {
        let this = || env::current_exe().map_err(ClusterError::io("cannot find this program"));
        self.program.clone().map_or_else(this, Ok)
    }

    /// The name by which the user calls the program.
    pub fn name(&self) -> PathBuf {
        self.program.clone().unwrap_or_else(|| "quorate".into())
    }
}

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// The id of the member, or `leader`.
    #[arg(value_name = "ID", value_parser = parse_target)]
    pub target: Target,
}

/// The member that a command acts on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Node(NodeId),
    Leader,
}

fn parse_target(text: &str) -> Result<Target, &'static str> {
    match text {
        "leader" => Ok(Target::Leader),
        _ => text.parse().map(Target::Node).map_err(|_| "it must be the id of a member, or `leader`"),
    }
}
