//! Benchmark options.

use std::{fmt, time::Duration};

use quorate_client::TlsFiles;
use quorate_types::{Consistency, Level, Route};

use super::BenchError;

/// The operations that the clients perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Put a key.
    Put,
    /// Get a key using the given --consistency and --route.
    Get,
    /// Perform nine gets for every put.
    Mixed,
    /// Check that a key exists and update it in one transaction.
    Txn,
    /// Pass locks between clients, and measure the time from a release to the next acquisition.
    Lock,
    /// Put a key that all clients watch, and measure how long each takes to see it.
    Watch,
    /// Scan all keys.
    Scan,
    /// Put 100 keys in one transaction.
    Bulk,
    /// Put a key over a stream; same as put --pipeline.
    Pipeline,
    /// Grant a lease that expires after two minutes.
    Lease,
    /// Renew a lease. Each client has its own.
    Renew,
}

impl Workload {
    /// The name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::Mixed => "mixed",
            Workload::Txn => "txn",
            Workload::Lock => "lock",
            Workload::Watch => "watch",
            Workload::Scan => "scan",
            Workload::Bulk => "bulk",
            Workload::Pipeline => "pipeline",
            Workload::Lease => "lease",
            Workload::Renew => "renew",
        }
    }

    /// Whether the workload reads keys, in which case the level applies.
    pub(super) fn is_read(self) -> bool {
        matches!(self, Workload::Get | Workload::Mixed | Workload::Scan)
    }

    /// Whether the keys must exist before the run.
    pub(super) fn needs_keys(self) -> bool {
        self.is_read() || self == Workload::Txn
    }

    /// Whether the `plain` driver supports the workload.
    fn is_plain(self) -> bool {
        !matches!(self, Workload::Lock | Workload::Watch | Workload::Scan | Workload::Lease | Workload::Renew)
    }

    /// Whether the `etcd` driver supports the workload.
    fn is_for_etcd(self) -> bool {
        !matches!(self, Workload::Scan | Workload::Lease)
    }

    /// Whether each operation is one request for one key. Only such operations can share a stream,
    /// and the no-op server supports no others.
    pub fn is_single_key(self) -> bool {
        self.is_plain() && self != Workload::Bulk
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How often each key is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Distribution {
    /// All keys are used equally often.
    Uniform,
    /// A few hot keys get most of the traffic, as in YCSB.
    Zipf,
}

impl Distribution {
    /// The name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Distribution::Uniform => "uniform",
            Distribution::Zipf => "zipf",
        }
    }
}

/// How operations reach the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// The Rust client without retries, so that every failure is counted.
    Rust,
    /// The Rust client with exactly-once sessions and retries, as applications use it.
    Retrying,
    /// Plain gRPC calls, directly over HTTP/2.
    Plain,
    /// Plain gRPC calls to an etcd cluster.
    Etcd,
}

impl Driver {
    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Driver::Rust => "rust",
            Driver::Retrying => "rust-retrying",
            Driver::Plain => "plain",
            Driver::Etcd => "etcd",
        }
    }
}

/// The amount of load.
#[derive(Clone, Debug)]
pub struct Load {
    /// The number of concurrent operations.
    pub clients: u32,
    /// The number of HTTP/2 connections that the clients share, at most one per client.
    pub connections: u32,
    /// The number of client threads.
    pub threads: usize,
    /// The duration of the measurement.
    pub duration: Duration,
    /// The warm-up time before the measurement.
    pub warmup: Duration,
    /// The target rate across all clients, in operations per second. `None` for a closed loop.
    pub rate: Option<u32>,
    /// The timeout for each operation.
    pub timeout: Duration,
}

/// The keys and values of a run.
#[derive(Clone, Debug)]
pub struct Data {
    /// The number of keys.
    pub keys: u64,
    /// The number of locks, among which the clients are divided. At least 1.
    pub locks: u32,
    /// The size of a value in bytes.
    pub value_bytes: usize,
    /// How often each key is used.
    pub distribution: Distribution,
    /// Whether the keys already exist. Otherwise the run creates them first, if the workload needs
    /// them.
    pub loaded: bool,
}

/// The options for a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The operations that the clients perform.
    pub workload: Workload,
    /// How operations reach the servers.
    pub driver: Driver,
    /// Whether operations share streams (`Kv.Pipeline`) instead of being separate calls.
    pub pipeline: bool,
    /// The members' addresses, as `host:port`.
    pub endpoints: Vec<String>,
    /// The TLS files, or `None` for plaintext connections. TLS requires the Rust client.
    pub tls: Option<TlsFiles>,
    /// The amount of load.
    pub load: Load,
    /// The keys and values.
    pub data: Data,
    /// The level and route of reads. With plain calls, the route applies to all workloads.
    pub consistency: Consistency,
    /// The process ids of servers on this machine whose resource usage is measured.
    pub server_pids: Vec<u32>,
}

/// Maximum number of puts per bulk-load transaction.
const BATCH_PUTS_MAX: usize = 100;
/// Maximum total size of the values in a bulk-load transaction, well below a member's request
/// limit.
const BATCH_BYTES_MAX: usize = 256 << 10;

impl Data {
    /// The number of puts per bulk-load transaction.
    pub(super) fn batch_puts(&self) -> u64 {
        (BATCH_BYTES_MAX / self.value_bytes.max(1)).clamp(1, BATCH_PUTS_MAX) as u64
    }
}

impl Options {
    /// Whether reads at the configured level go to the leader by default.
    pub(super) fn is_served_by_leader(&self) -> bool {
        matches!(self.consistency.level, Level::Lease | Level::LeaseOrIndex | Level::LeaderLocal)
    }

    /// Whether the route differs from that of a write, which goes to the leader by default.
    pub(super) fn has_special_route(&self) -> bool {
        !matches!(self.consistency.route, Route::Any | Route::Leader)
    }

    /// Whether operations share streams, as they always do in the Rust client.
    pub(super) fn is_pipelined(&self) -> bool {
        let is_bare = matches!(self.driver, Driver::Plain | Driver::Etcd);
        self.pipeline || self.workload == Workload::Pipeline || (!is_bare && self.workload.is_single_key())
    }

    /// Checks that the options are compatible with each other.
    ///
    /// # Errors
    /// `Invalid` describes the first conflict.
    pub fn validate(&self) -> Result<(), BenchError> {
        let (workload, level, route) = (self.workload, self.consistency.level, self.consistency.route);
        let (is_etcd, is_read) = (self.driver == Driver::Etcd, workload.is_read());
        let is_bare = matches!(self.driver, Driver::Plain | Driver::Etcd);

        let conflict = if !is_read && level != Level::Linearizable {
            format!("--consistency does not apply to the {workload} workload")
        } else if !is_read && !is_bare && self.has_special_route() {
            format!("--route {route} does not apply to the {workload} workload without --plain or --etcd")
        } else if workload == Workload::Lock && self.load.rate.is_some() {
            "--rate does not apply to the lock workload: each client takes the lock when it is free".into()
        } else if workload != Workload::Lock && self.data.locks != 1 {
            format!("--locks does not apply to the {workload} workload")
        } else if self.data.locks > self.load.clients {
            let (locks, clients) = (self.data.locks, self.load.clients);
            format!("--locks {locks} is more than --clients {clients}: each lock needs a client")
        } else if is_bare && !workload.is_for_etcd() {
            format!("the {workload} workload needs the Rust client: omit --plain and --etcd")
        } else if self.driver == Driver::Plain && !workload.is_plain() {
            format!("the {workload} workload needs the Rust client or --etcd: omit --plain")
        } else if self.pipeline && !workload.is_single_key() {
            format!("--pipeline does not apply to the {workload} workload")
        } else if self.tls.is_some() && is_bare {
            "TLS needs the Rust client: omit --plain and --etcd".into()
        } else if is_etcd && self.is_pipelined() {
            "etcd does not support pipelining: omit --etcd".into()
        } else if is_etcd && !matches!(level, Level::Linearizable | Level::Eventual) {
            "etcd supports only the linearizable and eventual (serializable) levels".into()
        } else if is_etcd && matches!(route, Route::Member(_)) {
            "with --etcd, --route must be any, leader or follower".into()
        } else {
            return Ok(());
        };
        Err(BenchError::Invalid(conflict))
    }

    /// The number of connections.
    pub(super) fn connections(&self) -> u32 {
        self.load.connections.min(self.load.clients)
    }
}
