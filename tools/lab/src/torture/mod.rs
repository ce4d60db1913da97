//! Fault-injection tests against real processes: `quorate torture`.
//!
//! A run has four phases:
//!
//! 1. Faults: clients run their workloads while faults are injected, several at a time.
//! 2. Healing: all faults end, and the clients continue briefly.
//! 3. Convergence: all members must become ready and reach the same revision before a deadline. The
//!    run then records the hash of each member's state and reads every key once more. The long
//!    watches must reach the last write.
//! 4. Checking: [`quorate_check`] checks the recorded history, as `quorate check` does.
//!
//! The modules:
//!
//! - `access`: the users of a run with authentication, and the check of revocations.
//! - `availability`: whether another store works, and whether it has failed over.
//! - `cluster`: the processes, the network between them, and their disks.
//! - `deployment`: the user's own cluster, with the user's commands as faults.
//! - `etcd`: the client for runs against etcd, and which parts of a run apply to it.
//! - `nemesis`: the faults and drills, and when they happen.
//! - `hostile`: clients that try to exhaust a member's resources.
//! - `workload`: the clients.
//! - `locker`: the ways in which they take a lock.
//! - `external`: the user's own clients, which can replace those of `workload`.
//! - `monitor`: status requests to each member, bypassing the faulty network.
//! - `recorder`: the history, with one clock for all clients.
//! - `quote`: the output of the user's programs, in messages.
//! - `run`: the phases of a run. `testbed` is what they run on.
//! - `summary`: the verdict, the counts, and what was not checked.
//!
//! The seed determines the plan of a run, but not its timing. To reproduce a failure exactly, use the
//! simulator (docs/testing.md). A write that may have been applied is recorded as having an unknown outcome,
//! never as failed. Such a write is retried only within an exactly-once session.

pub mod access;
mod availability;
pub mod cluster;
pub(crate) mod deployment;
pub(crate) mod etcd;
pub(crate) mod external;
pub mod hostile;
pub mod locker;
mod monitor;
mod nemesis;
mod quote;
mod recorder;
mod run;
mod summary;
mod testbed;
mod workload;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use self::{cluster::ServerCommand, deployment::faults::UserFaults, external::Program};
pub(crate) use self::{
    nemesis::{Menu, Nemesis, Script, Timing, can_overlap},
    recorder::LiveStats,
    run::{Phase, run},
    summary::{HostileImpact, LevelCounts, Outcome, Summary},
    workload::Part,
};
use quorate_check::Standard;
use quorate_client::{Credentials, TlsFiles};
use quorate_common::{
    env::{Net, Tcp},
    tls::TlsNet,
};
use quorate_types::{Error, Level};
use tokio_util::sync::CancellationToken;

/// The largest difference in clock rates that the members' leases tolerate. This matches the `serve` default.
const CLOCK_BOUND: f64 = 0.05;

/// The timeout for a call of a workload.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The store that a run tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Store {
    #[default]
    Quorate,
    Etcd,
    // Only the user's client can reach it.
    Other,
}

impl Store {
    /// The consistency levels that the store has. Like `eventual`, etcd's serializable reads promise some state that
    /// was committed, of any age.
    fn levels(self) -> &'static [Level] {
        match self {
            Store::Quorate => &Level::ALL,
            Store::Etcd => &[Level::Linearizable, Level::Eventual],
            Store::Other => &[Level::Linearizable],
        }
    }
}

/// Returns the network for calls that do not use the Rust client.
fn net(tls: Option<TlsFiles>) -> Result<Arc<dyn Net>, Error> {
    let Some(files) = tls else { return Ok(Arc::new(Tcp)) };
    Ok(Arc::new(TlsNet::new(Arc::new(Tcp), files).map_err(Error::Invalid)?))
}

/// The options for a run.
pub(crate) struct Options {
    /// The binary whose `serve` subcommand runs a member.
    pub program: PathBuf,
    /// The number of members to start: 1, 3 or 5.
    pub nodes: u64,
    /// Client addresses of an existing cluster. If there are any, the run starts no members and
    /// injects no faults.
    pub endpoints: Vec<String>,
    /// The TLS files for connecting to an existing cluster.
    pub client_tls: Option<TlsFiles>,
    /// Whether the members started by the run use mutual TLS. The run generates the certificates.
    pub with_tls: bool,
    /// How long the clients run under faults.
    pub duration: Duration,
    /// The seed for all random choices.
    pub seed: u64,
    /// The faults and drills to draw from, in the order of [`Nemesis`]. The run opens with a partition, a pause and a kill,
    /// if they are among them.
    pub nemeses: Vec<Nemesis>,
    /// A fixed sequence of faults that replaces the random one.
    pub script: Option<Script>,
    /// The client workloads.
    pub parts: Vec<Part>,
    /// The target rate across all clients, in operations per second.
    pub rate: u32,
    /// The directory for the history, the report and the members' logs. Must be empty or not exist.
    pub out: PathBuf,
    /// The command line to show in the report.
    pub command: String,
    /// The store under test.
    pub store: Store,
    /// The standard by which transactions are judged.
    pub standard: Standard,
    /// Whether the run enables authentication on the members that it starts.
    pub with_auth: bool,
    /// The `--log-store` of the members that the run starts.
    pub log_store: Option<String>,
    /// The user for an existing cluster.
    pub credentials: Option<Credentials>,
    /// Says which faults and workloads were left out because they do not apply to the store, or need root.
    pub skipped: Option<String>,
    /// The user's program, if it replaces the built-in clients.
    pub client: Option<Program>,
    /// How to run the user's servers, if they replace Quorate's members.
    pub servers: Option<ServerCommand>,
    /// When the faults of those servers happen.
    pub timing: Timing,
    /// The user's commands that start and end faults.
    pub user_faults: UserFaults,
    /// Whether the run deletes its keys at its end.
    pub cleans_up: bool,
    /// Ends the run early. Its faults are still ended, and its keys deleted.
    pub interrupted: CancellationToken,
}

impl Options {
    /// Whether the run has a cluster of its own.
    pub fn starts_members(&self) -> bool {
        self.servers.is_some() || (self.endpoints.is_empty() && self.store != Store::Other)
    }

    /// Whether the run chooses faults at random, and `nemesis` is among the choices.
    fn may_draw(&self, nemesis: Nemesis) -> bool {
        self.script.is_none() && self.nemeses.contains(&nemesis)
    }

    /// The levels at which the workloads can read stale data from an isolated leader.
    fn weak_levels(&self) -> Vec<Level> {
        let is_read =
            |level: &Level| self.parts.contains(&Part::Register) && self.store.levels().contains(level);
        [Level::LeaderLocal, Level::Eventual].into_iter().filter(is_read).collect()
    }
}

/// Why a run could not start or finish.
#[derive(Debug, thiserror::Error)]
pub enum TortureError {
    /// An operation on a file, a port or a process failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation, such as "cannot create the history file".
        what: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A member did not become ready.
    #[error("member {id} is not ready after {within:?}: {why}; see node-{id}/log")]
    NotReady {
        /// The member's id.
        id: u64,
        /// How long the run waited.
        within: Duration,
        /// The reason why the last readiness check failed.
        why: String,
    },
    /// A member's process exited during startup.
    #[error("member {id} exited before it was ready; see node-{id}/log")]
    Exited {
        /// The member's id.
        id: u64,
    },
    /// The options are invalid.
    #[error("{0}")]
    Invalid(String),
    /// A task panicked during the run.
    #[error("{0}")]
    Broken(String),
    /// The cluster did not answer.
    #[error(transparent)]
    Call(#[from] Error),
}

impl TortureError {
    /// Returns a function for `map_err` that adds the attempted operation as context.
    fn io(what: &str) -> impl FnOnce(io::Error) -> TortureError {
        let what = what.to_owned();
        move |source| TortureError::Io { what, source }
    }
}
