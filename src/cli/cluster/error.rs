//! Why a `cluster` command fails, and its exit code.

use std::{io, path::PathBuf};

use quorate_commands::{Failure, exit_code, output::ErrorObject};
use quorate_types::{Error, NodeId};

use super::{report::quoted, settings::Settings};

#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterError {
    #[error("there is no cluster in {}: create one with `quorate cluster start --dir {}`", .0.display(), quoted(.0))]
    NoCluster(PathBuf),
    #[error("{0} is not running: `quorate cluster start` starts the stopped members")]
    NotRunning(String),
    #[error(
        "no relay connects the members, so no link can be cut: `stop` the cluster, and run `quorate cluster start` without --direct"
    )]
    NoRelay,
    #[error("only the relay can delay the links: leave out --direct, or pass --round-trip 0ms")]
    DelayWithoutRelay,
    #[error("the relay between the members does not respond: see {}", .0.display())]
    RelayFailed(PathBuf),
    #[error("{} already has a cluster: `stop` and `clean` it first, or leave out --dir", .0.display())]
    Taken(PathBuf),
    #[error("too few ports are free on the loopback interface: run fewer clusters at once")]
    NoFreePorts,
    #[error("cannot run {}: {source}", program.display())]
    Command { program: PathBuf, source: io::Error },
    #[error("no running member is the leader: `status` shows which members run")]
    NoLeader,
    #[error("there is no member {id}: the id must be between 1 and {nodes}")]
    NoSuchNode { id: NodeId, nodes: u16 },
    #[error("member {0} is named twice: name each member once, and remember that `leader` is one of them")]
    NamedTwice(NodeId),
    #[error("all {0} members are named, so no link would be cut: name the members of only one side")]
    NoOtherSide(u16),
    #[error("{} does not describe a cluster ({why}): correct it, or choose another --dir", file.display())]
    ForeignSettings { file: PathBuf, why: String },
    #[error("the cluster in {} was created with {}, not {}: start it without that, choose another --dir, or delete its data with `clean`",
        dir.display(), found.options_unlike(*wanted), wanted.options_unlike(*found))]
    OtherCluster { dir: PathBuf, found: Settings, wanted: Settings },
    #[error("a cluster is running in {}: `stop` it first to change its options, or choose another --dir", .0.display())]
    AlreadyRunning(PathBuf),
    #[error("the cluster in {} is running: `stop` it first", .0.display())]
    StillRunning(PathBuf),
    #[error("another command is still working in {}: wait for it, or end it", .0.display())]
    Busy(PathBuf),
    #[error(
        "port {0} is in use: stop the other program (perhaps a cluster in another directory), or create a \
         cluster with another --base-port"
    )]
    PortInUse(String),
    #[error("member {id} stopped during startup: {cause}")]
    Exited { id: NodeId, cause: String },
    #[error("member {id} is not ready after {seconds} s: {why}")]
    NotReady { id: NodeId, seconds: u64, why: String },
    #[error("{name} (pid {pid}) does not react to signals: it may belong to another user")]
    Unresponsive { name: String, pid: u32 },
    #[error(transparent)]
    Refused(Error),
    #[error("interrupted by {0}")]
    Interrupted(&'static str),
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
}

impl ClusterError {
    /// Returns a function for `map_err` that adds the attempted operation as context.
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> ClusterError {
        move |source| ClusterError::Io { what: what.into(), source }
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Failure {
        use ClusterError::*;
        let (code, reason) = match error {
            Refused(refusal) => return refusal.into(),
            NoCluster(_) => (exit_code::NEGATIVE, "no_cluster"),
            NotRunning(_) | NoRelay => (exit_code::NEGATIVE, "not_running"),
            NoLeader => (exit_code::NEGATIVE, "no_leader"),
            NoSuchNode { .. }
            | ForeignSettings { .. }
            | OtherCluster { .. }
            | NamedTwice(_)
            | NoOtherSide(_)
            | Taken(_)
            | DelayWithoutRelay => (exit_code::USAGE, "invalid"),
            AlreadyRunning(_) | StillRunning(_) => (exit_code::FAILED, "running"),
            PortInUse(_) | NoFreePorts => (exit_code::FAILED, "port_in_use"),
            Exited { .. } | NotReady { .. } => (exit_code::FAILED, "not_ready"),
            Command { ref source, .. } if source.kind() == io::ErrorKind::NotFound => {
                (exit_code::PROGRAM_NOT_FOUND, "failed")
            }
            Command { .. } => (exit_code::PROGRAM_UNUSABLE, "failed"),
            Busy(_) | RelayFailed(_) | Unresponsive { .. } | Interrupted(_) | Io { .. } => {
                (exit_code::FAILED, "failed")
            }
        };
        Failure { object: Some(ErrorObject::local(reason, &error)), ..Failure::new(code, error) }
    }
}
