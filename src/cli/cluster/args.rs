//! The arguments of `cluster`.

use std::{env, path::PathBuf};

use clap::{Args, Subcommand};
use quorate_types::NodeId;

use super::{error::ClusterError, settings};

/// The arguments of `cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    pub(super) command: ClusterCommand,
    /// Directory for data, logs and pid files.
    #[arg(long, global = true, default_value = ".cluster", value_name = "DIR")]
    pub dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Start all nodes, and wait until the cluster is ready.
    Start {
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        program: ProgramArgs,
    },
    /// Stop all nodes (SIGTERM, then SIGKILL after 10 s). The data is kept.
    Stop,
    /// Show every node.
    Status,
    /// Kill a node (SIGKILL).
    Kill(NodeArgs),
    /// Pause a node (SIGSTOP).
    Pause(NodeArgs),
    /// Resume a paused node (SIGCONT).
    Resume {
        /// The id of the node.
        id: NodeId,
    },
    /// Stop a node if it is running, start it, and wait until it is ready.
    Restart {
        #[command(flatten)]
        node: NodeArgs,
        #[command(flatten)]
        program: ProgramArgs,
    },
    /// Delete the data, logs and certificates of a stopped cluster.
    Clean,
}

/// The settings that the user asks for. An existing cluster supplies those that are missing.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Number of nodes [default: 3]
    #[arg(long, value_name = "3|5", value_parser = settings::parse_nodes)]
    pub nodes: Option<u16>,
    /// Node i serves clients on port N+i, and peers on N+100+i [default: 7400]
    #[arg(long, value_name = "N", value_parser = settings::parse_base_port)]
    pub base_port: Option<u16>,
    /// Implementation of the Raft log [default: wal]
    #[arg(long, value_name = "wal|sled", value_parser = settings::parse_log_store)]
    pub log_store: Option<&'static str>,
    /// Encrypt all connections, with certificates in DIR/certs
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    pub tls: Option<bool>,
}

#[derive(Debug, Args)]
pub(super) struct ProgramArgs {
    /// The program that the nodes run, such as another version [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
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
    /// The id of the node, or `leader`.
    #[arg(value_name = "ID", value_parser = parse_target)]
    pub target: Target,
}

/// The node that a command acts on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Node(NodeId),
    Leader,
}

fn parse_target(text: &str) -> Result<Target, &'static str> {
    match text {
        "leader" => Ok(Target::Leader),
        _ => text.parse().map(Target::Node).map_err(|_| "it must be the id of a node, or `leader`"),
    }
}
