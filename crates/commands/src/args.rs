//! The arguments of the client commands, as clap parses them. Their examples are in `help`.

use std::{
    ffi::OsString,
    num::{NonZeroU64, ParseIntError},
    os::unix::ffi::OsStringExt,
    path::PathBuf,
    time::Duration,
};

use clap::{
    Args, Subcommand, ValueEnum,
    builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser},
};
use quorate_client::TlsFiles;
use quorate_types::{Consistency, Guard, Level, Revision, Route, SortBy};

use super::help;

/// Options of the client commands. Each has one line of help. `src/cli/client_options` in the
/// root package defines which command accepts which option.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Client options")]
pub struct GlobalArgs {
    /// Members [env: QUORATE_ENDPOINTS] [default: 127.0.0.1:7401,…2,…3]
    #[arg(long, global = true, env = "QUORATE_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT")]
    #[arg(default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")]
    #[arg(hide_default_value = true, hide_env = true)]
    pub endpoints: Vec<String>,
    /// True if the command connects to the endpoints.
    #[arg(skip)]
    pub uses_endpoints: bool,
    /// The newest log format of this program, which `upgrade` expects the cluster to reach.
    #[arg(skip)]
    pub log_format: u32,
    /// True if `--endpoints` was given on the command line.
    #[arg(skip)]
    pub endpoints_explicit: bool,
    /// True if `endpoints` is the default, in which case some of the members may not exist.
    #[arg(skip)]
    pub endpoints_defaulted: bool,
    /// Consistency level; see `get --help` [default: linearizable]
    #[arg(long, global = true, default_value = "linearizable", value_name = "LEVEL")]
    #[arg(value_parser = one_of(Level::ALL.map(|level| (level.name(), level))))]
    #[arg(hide_possible_values = true, hide_default_value = true)]
    pub consistency: Level,
    /// With bounded: maximum age of the answer [default: 500ms]
    #[arg(long, global = true, value_parser = positive_duration, value_name = "AGE")]
    pub max_age: Option<Duration>,
    /// With session: minimum revision the answer must reflect
    #[arg(long, global = true, value_name = "REVISION")]
    pub min_revision: Option<Revision>,
    /// Read from: any, nearest, leader, follower, or an id
    #[arg(long, global = true, default_value = "any", value_name = "ROUTE")]
    pub route: Route,
    /// Time limit for the whole command, retries included
    #[arg(long, global = true, value_parser = positive_duration, value_name = "TIME", default_value = "5s")]
    pub timeout: Duration,
    /// Output format: simple, json or table
    #[arg(short, long, global = true, value_enum, default_value = "simple", value_name = "FORM")]
    #[arg(hide_possible_values = true)]
    pub output: OutputForm,
    /// Print how the answer was obtained; JSON always includes it
    #[arg(long, global = true)]
    pub evidence: bool,
    /// Request id in the members' logs [default: random]
    #[arg(long, global = true, value_name = "ID")]
    pub request_id: Option<String>,
    /// Use TLS, and trust this CA [env: QUORATE_CLIENT_TLS_CA]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_CA", hide_env = true, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Certificate of this client [env: QUORATE_CLIENT_TLS_CERT]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_CERT", hide_env = true, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert [env: QUORATE_CLIENT_TLS_KEY]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_KEY", hide_env = true, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
}

/// Returns a parser that maps each name in `values` to its value.
fn one_of<T, const N: usize>(values: [(&'static str, T); N]) -> impl TypedValueParser<Value = T>
where
    T: Copy + Send + Sync + 'static,
{
    let value = move |name: String| values.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    PossibleValuesParser::new(values.map(|(name, _)| name))
        .try_map(move |name| value(name).ok_or("unknown name"))
}

/// Parses the id of a lease. Scripts that read JSON numbers as doubles may print it with a `.0`.
fn lease_id(text: &str) -> Result<u64, ParseIntError> {
    text.strip_suffix(".0").unwrap_or(text).parse()
}

/// Parses a duration and rejects zero.
fn positive_duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("must be longer than 0".into()),
        Ok(time) => Ok(time),
        Err(error) => Err(error.to_string()),
    }
}

/// Default for `--max-age`.
const MAX_AGE_DEFAULT: Duration = Duration::from_millis(500);

impl GlobalArgs {
    /// Returns the level and route of a read.
    ///
    /// # Errors
    /// Fails if an option contradicts the level, such as `--max-age` without `bounded`.
    pub fn consistency(&self) -> Result<Consistency, String> {
        if self.max_age.is_some() && !matches!(self.consistency, Level::Bounded { .. }) {
            return Err("--max-age needs --consistency bounded".into());
        }
        if self.min_revision.is_some() && !matches!(self.consistency, Level::Session { .. }) {
            return Err("--min-revision needs --consistency session".into());
        }
        if self.consistency == Level::LeaderLocal && self.route == Route::Follower {
            return Err("--consistency leader-local contradicts --route follower".into());
        }
        let level = match self.consistency {
            Level::Bounded { .. } => Level::Bounded { max_age: self.max_age.unwrap_or(MAX_AGE_DEFAULT) },
            Level::Session { .. } => Level::Session { min_revision: self.min_revision.unwrap_or(0) },
            level => level,
        };
        Ok(Consistency { level, route: self.route })
    }

    /// Returns the TLS files, or `None` for a plaintext connection.
    pub fn tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] =
            [&self.tls_ca, &self.tls_cert, &self.tls_key].map(|path| path.clone().unwrap_or_default());
        TlsFiles { ca, cert, key }.if_any()
    }
}

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputForm {
    /// Raw values, for people and pipes.
    #[default]
    Simple,
    /// JSON, one object or array per command; `scan` prints one object per line.
    Json,
    /// A table, for people.
    Table,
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
    /// Run a transaction: compare keys, then apply one of two lists of operations.
    #[command(after_help = help::TXN)]
    Txn(TxnArgs),
    /// Stream a range of any size, read at a single revision.
    #[command(after_help = help::SCAN)]
    Scan(ScanArgs),
    /// Watch keys: print each change, or run a command for it.
    #[command(after_help = help::WATCH)]
    Watch(WatchArgs),
    /// Manage leases, which delete their keys when they expire.
    #[command(subcommand, after_help = help::LEASE)]
    Lease(LeaseCommand),
    /// Hold a lock while a command runs, or inspect its queue.
    #[command(after_help = help::LOCK)]
    Lock(LockArgs),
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
    /// Copy data from a running etcd cluster, and follow its changes until stopped.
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
        /// Hash the state at this revision; 0 means each member's latest revision.
        #[arg(long, default_value_t = 0, value_name = "REVISION")]
        revision: Revision,
    },
}

/// Arguments of `import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Members of the etcd cluster.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT")]
    pub from_etcd: Vec<String>,
}

/// Subcommands of `member`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the cluster's members, as reported by one of them.
    #[command(after_help = help::MEMBERS)]
    List,
    /// Announce a new member. `serve --join` does this too, so it is rarely needed.
    #[command(after_help = help::MEMBER)]
    Add {
        /// Addresses of the new member.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
        /// Add the member as a read replica, without a vote.
        #[arg(long)]
        learner: bool,
    },
    /// Announce a new member that replaces another one as soon as it has caught up.
    #[command(after_help = help::MEMBER)]
    Replace {
        /// Id of the member to replace.
        #[arg(value_name = "OLD")]
        id: u64,
        /// Addresses of the new member. It can reuse the old member's addresses.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
    },
    /// Promote a read replica to voter.
    #[command(after_help = help::MEMBER)]
    Promote {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Promote it even if it lags behind. The cluster may be unavailable until the member catches up.
        #[arg(long)]
        force: bool,
    },
    /// Turn a voter into a read replica.
    #[command(after_help = help::MEMBER)]
    Demote {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Demote it even without a reachable majority of the other voters. The cluster may become
        /// unavailable.
        #[arg(long)]
        force: bool,
    },
    /// Remove a member. It stops, and its id is never used again.
    #[command(after_help = help::MEMBER)]
    Remove {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// Remove it even without a reachable majority of the other voters. The cluster may become
        /// unavailable.
        #[arg(long)]
        force: bool,
    },
    /// Change the addresses of a member that cannot announce them itself.
    #[command(after_help = help::MEMBER)]
    Update {
        /// Id of the member.
        #[arg(value_name = "ID")]
        id: u64,
        /// New addresses of the member.
        #[arg(value_name = "PEER[,CLIENT]", value_parser = member_addr)]
        addresses: MemberAddrArg,
        /// Change them even if the safety check refuses. The cluster may become unavailable.
        #[arg(long)]
        force: bool,
    },
}

/// The addresses of a member.
#[derive(Clone, Debug)]
pub struct MemberAddrArg {
    pub peer_addr: String,
    pub client_addr: String,
}

/// Parses `PEER[,CLIENT]`. The cluster checks the addresses.
fn member_addr(text: &str) -> Result<MemberAddrArg, String> {
    let (peer_addr, client_addr) = text.split_once(',').unwrap_or((text, ""));
    match client_addr.contains(',') {
        true => Err("expected PEER[,CLIENT], e.g. 10.0.0.4:7501,10.0.0.4:7401".to_owned()),
        false => Ok(MemberAddrArg { peer_addr: peer_addr.into(), client_addr: client_addr.into() }),
    }
}

/// Subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease and print its id.
    #[command(after_help = help::LEASE)]
    Grant {
        /// Time to live: the lease expires this long after its last renewal.
        #[arg(long, value_parser = humantime::parse_duration, default_value = "60s", value_name = "TIME")]
        ttl: Duration,
        /// Id of the lease; 0 lets the cluster choose one.
        #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID", value_parser = lease_id)]
        id: u64,
    },
    /// Revoke a lease and delete its keys, all in one revision unless there are more than 10,000.
    Revoke {
        /// Id of the lease.
        #[arg(value_name = "ID", value_parser = lease_id)]
        id: u64,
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
    /// List all leases, including sessions.
    List,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct LockArgs {
    /// `inspect`; without a subcommand, the lock is acquired.
    #[command(subcommand)]
    pub command: Option<LockCommand>,
    /// Lock name. If it clashes with a subcommand, put an option before it: `lock --ttl 10s
    /// inspect`.
    #[arg(value_name = "NAME", required = true)]
    pub name: Option<OsString>,
    /// Take a shared lock: any number of shared holders may hold it at once.
    #[arg(long, conflicts_with = "permits")]
    pub shared: bool,
    /// Allow up to N holders at once.
    #[arg(long, value_name = "N")]
    pub permits: Option<u32>,
    /// Value stored with the lock and shown by `lock inspect`.
    #[arg(long, value_name = "VALUE")]
    pub value: Option<OsString>,
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Subcommands of `lock`.
#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Show the holders and waiters of a lock; exit code 1 if there are none.
    Inspect {
        /// Name of the lock.
        #[arg(value_name = "NAME")]
        name: OsString,
    },
}

/// Options for holding a lock or leading an election.
#[derive(Debug, Args)]
pub struct HoldArgs {
    /// Time after which the lock is released if its holder dies.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "10s", value_name = "TIME")]
    pub ttl: Duration,
    /// How long to wait for the lock; 0s fails immediately if it is taken [default: no limit]
    #[arg(long, value_parser = humantime::parse_duration, value_name = "TIME")]
    pub wait: Option<Duration>,
    /// How long the processes that COMMAND leaves running may take to exit. Those that write its output
    /// get more time while they work.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "10s", value_name = "TIME")]
    pub grace: Duration,
    /// Command to run while holding the lock. Without one, print the key and token, and hold the
    /// lock until interrupted.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct ElectArgs {
    /// Name of the election.
    #[arg(value_name = "NAME")]
    pub name: OsString,
    /// Value that observers see while this candidate is the leader, such as its address.
    #[arg(value_name = "VALUE")]
    pub value: OsString,
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Arguments of `run-locked`, which starts the command given to `lock` or `elect`.
#[derive(Debug, Args)]
pub struct RunLockedArgs {
    /// File descriptor from which a byte is read before the command starts.
    #[arg(long, value_name = "FD")]
    pub start: i32,
    /// Command to run.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// Arguments that `lock` and `elect` pass to their command's supervisor.
#[derive(Debug, Args)]
pub struct GuardLockedArgs {
    /// File descriptor from which the lock's deadlines are read.
    #[arg(long, value_name = "FD")]
    pub lifeline: i32,
    /// Time to live of the lock.
    #[arg(long, value_parser = humantime::parse_duration, value_name = "TIME")]
    pub ttl: Duration,
    /// Process group of the command.
    #[arg(long, value_name = "PID")]
    pub group: i32,
    /// Environment variable that identifies the command's descendants.
    #[arg(long, value_name = "NAME")]
    pub marker: String,
}

/// Guards: fencing tokens that a write depends on.
#[derive(Debug, Default, Args)]
pub struct GuardArgs {
    /// Reject the write (exit code 1) unless KEY was created at revision TOKEN. Pass the owner key
    /// and fencing token of a lock to reject writes from a former holder. Repeatable.
    #[arg(long = "guard", value_parser = OsStringValueParser::new().try_map(parse_guard), value_name = "KEY:TOKEN")]
    pub guards: Vec<Guard>,
}

/// Parses `KEY:TOKEN`. The key may be any bytes, colons included: the token follows the last colon.
fn parse_guard(text: OsString) -> Result<Guard, String> {
    let mut key = text.into_vec();
    let colon = key.iter().rposition(|byte| *byte == b':').filter(|at| *at > 0);
    let token = colon.map(|at| key.split_off(at));
    let token = token.and_then(|token| str::from_utf8(&token[1..]).ok()?.parse().ok());
    let fencing_token = token.ok_or("expected KEY:TOKEN, where TOKEN is a number")?;
    Ok(Guard { owner_key: key.into(), fencing_token })
}

/// A single key or a range of keys.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// The key; with --prefix or --range-end, the start of the range, which may be empty.
    #[arg(value_name = "KEY")]
    pub key: OsString,
    /// Select all keys that start with KEY.
    #[arg(long, conflicts_with = "range_end")]
    pub prefix: bool,
    /// Select all keys from KEY up to END (exclusive). An empty END means no upper bound.
    #[arg(long, value_name = "END")]
    pub range_end: Option<OsString>,
}

#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Read at this revision; 0 means the latest.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub revision: Revision,
    /// Maximum number of pairs; 0 returns as many as fit into one response.
    #[arg(long, default_value_t = 0, value_name = "PAIRS")]
    pub limit: u64,
    /// Sort by key, version, create, mod or value.
    #[arg(long, default_value = "key", value_name = "FIELD", hide_possible_values = true)]
    #[arg(value_parser = one_of(SORT_FIELDS))]
    pub sort_by: SortBy,
    /// Sort in descending order.
    #[arg(long)]
    pub desc: bool,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
    /// Print only the number of matching keys.
    #[arg(long, conflicts_with = "keys_only")]
    pub count_only: bool,
    /// With simple output: print exactly the value's bytes, without a trailing newline.
    #[arg(long, conflicts_with_all = ["prefix", "range_end", "keys_only", "count_only"])]
    pub raw: bool,
    /// Only keys last modified at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub min_mod_revision: Revision,
    /// Only keys last modified at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub max_mod_revision: Revision,
    /// Only keys created at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub min_create_revision: Revision,
    /// Only keys created at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub max_create_revision: Revision,
}

const SORT_FIELDS: [(&str, SortBy); 5] = [
    ("key", SortBy::Key),
    ("version", SortBy::Version),
    ("create", SortBy::CreateRevision),
    ("mod", SortBy::ModRevision),
    ("value", SortBy::Value),
];

#[derive(Debug, Args)]
pub struct PutArgs {
    /// The key.
    pub key: OsString,
    /// The value, or `-` to read it from standard input.
    pub value: OsString,
    /// Attach the key to this lease: it is deleted when the lease expires or is revoked.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID", value_parser = lease_id)]
    pub lease: u64,
    /// Delete the key after this time, such as 30s or 12h, unless it is put again.
    #[arg(long, value_parser = humantime::parse_duration, conflicts_with = "lease", value_name = "TIME")]
    pub ttl: Option<Duration>,
    /// Print the previous key-value pair.
    #[arg(long)]
    pub prev_kv: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct DelArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Print the deleted pairs.
    #[arg(long)]
    pub prev_kv: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The transaction. If `-` or omitted, it is read from standard input.
    #[arg(value_name = "TXN")]
    pub text: Option<String>,
    /// Parse the transaction as JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct ScanArgs {
    /// Select all keys that start with PREFIX. Defaults to all keys.
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Accepted for symmetry with `get`; PREFIX is a prefix with or without it.
    #[arg(long = "prefix", conflicts_with = "range_end", hide = true)]
    pub is_prefix: bool,
    /// Select all keys from PREFIX up to END (exclusive).
    #[arg(long, value_name = "END")]
    pub range_end: Option<OsString>,
    /// Stop after this many pairs.
    #[arg(long, value_name = "PAIRS")]
    pub limit: Option<NonZeroU64>,
    /// Read at this revision; 0 means the latest when the scan starts.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub revision: Revision,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
}

#[derive(Debug, Args)]
pub struct WatchArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// First revision to report, which may be in the future; 0 reports only new changes.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub from_revision: Revision,
    /// Include the previous pair, unless it has been compacted.
    #[arg(long)]
    pub prev_kv: bool,
    /// Omit puts.
    #[arg(long)]
    pub no_put: bool,
    /// Omit deletions.
    #[arg(long)]
    pub no_delete: bool,
    /// After this long without events, report the revision up to which the watch is complete.
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    pub progress: Option<Duration>,
    /// Command to run for each event instead of printing it. Events are handled one at a time.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}
