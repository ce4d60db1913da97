//! Arguments of `serve`: each field of [`Config`] is an option and a `QUORATE_*` variable.
//!
//! Options and variables are converted to a TOML table, which is merged over the file's table and
//! then parsed into [`Config`]. Every source is therefore parsed and checked in the same way.

mod file;

use std::{collections::BTreeSet, fmt::Display, path::PathBuf, sync::OnceLock};

use clap::{Arg, Args, builder::BoolishValueParser};
use quorate_commands::byte_size::parse as byte_size;
use quorate_config::{Config, MemberAddr, machine};
use quorate_store::log;
use quorate_types::{
    Limits, NodeId,
    input::{self, Address},
};
use serde::{
    Deserialize, Serialize, Serializer,
    de::{IntoDeserializer, value},
};

use crate::telemetry::logs::{self, LogFormat};

/// Data directory if `--id` and `--member` are not given.
const STANDALONE_DIR: &str = "quorate-data";

#[derive(Debug, Args)]
pub struct ServeArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Print the resulting configuration as TOML and exit.
    #[arg(long)]
    pub print_config: bool,
    /// Format of the logs on standard error: human or json.
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_enum, default_value = "human", value_name = "FORM")]
    #[arg(hide_possible_values = true)]
    pub log_format: LogFormat,
    /// Log level (off, error, warn, info, debug or trace), or filters such as quorate=debug,info.
    #[arg(long, env = logs::FILTER_VARIABLE, default_value = "info", value_name = "LEVEL")]
    pub log_level: String,
    /// Threads that serve clients and peers and run Raft; disk writes have their own threads. A
    /// single thread has the lowest cost per call; more threads give higher throughput [default:
    /// half of the processors, at most 8]
    #[arg(long, env = "QUORATE_THREADS", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=512))]
    pub threads: Option<u16>,
}

/// The sources of a member's configuration.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Read the configuration from this TOML file. Options and variables override it.
    #[arg(id = "config", long = "config", env = "QUORATE_CONFIG", value_name = "FILE")]
    file: Option<PathBuf>,
    /// The contents of `file`. It is read only once, because it can be a pipe.
    #[arg(skip)]
    contents: OnceLock<Result<toml::Table, String>>,
    #[command(flatten)]
    fields: ConfigFlags,
}

/// The fields of [`Config`] that were given as options or variables.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Configuration")]
pub struct ConfigFlags {
    /// Id of this member, at least 1. Never reuse the id of another member, or of a member whose data was
    /// lost.
    #[arg(long, env = "QUORATE_ID", value_name = "ID")]
    id: Option<u64>,
    /// Directory for log, state, snapshots and identity.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The peer addresses of all replicas, the same on each. With --advertise-peer, it replaces --id, --member and
    /// --join: the replica bootstraps the cluster, joins it, or comes back after a lost disk
    #[arg(long, env = "QUORATE_PEERS", value_name = "HOST:PEER_PORT,…")]
    #[arg(conflicts_with_all = ["id", "members", "join"])]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    peers: Vec<String>,
    /// How many of the --peers vote. The others are read replicas [default: 5]
    #[arg(long, env = "QUORATE_VOTERS_MAX", value_name = "COUNT")]
    voters_max: Option<u64>,
    /// A bootstrap member, as ID=PEER[,CLIENT] with host:port addresses. Repeat for each member,
    /// with the same list on all of them; in the variable, separate members with semicolons. Replaces
    /// all members in the file.
    #[arg(long = "member", env = "QUORATE_MEMBERS", value_name = "ID=PEER[,CLIENT]")]
    #[arg(value_parser = members)]
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "table")]
    members: Vec<PerMember<MemberAddr>>,
    /// Join an existing cluster: the peer address of any member, or srv:NAME for SRV records. Repeat
    /// for several, or separate them with commas. Once this member has joined, it only checks that these
    /// addresses do not belong to another cluster
    #[arg(long, env = "QUORATE_JOIN", value_name = "HOST:PEER_PORT")]
    #[arg(conflicts_with_all = ["id", "members"])]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    join: Vec<String>,
    /// With --join: stay a read replica, without a vote [default: false]
    #[arg(long, env = "QUORATE_LEARNER", value_parser = BoolishValueParser::new())]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    learner: Option<bool>,
    /// With --join: id of the member to replace, which leaves as soon as the new member has caught up
    #[arg(long, env = "QUORATE_REPLACE", value_name = "ID")]
    replace: Option<u64>,
    /// Address at which peers reach this member [default: the one in its --member entry]
    #[arg(long, env = "QUORATE_ADVERTISE_PEER", value_name = "HOST:PORT")]
    advertise_peer: Option<String>,
    /// Address at which clients reach this member [default: the one in its --member entry]
    #[arg(long, env = "QUORATE_ADVERTISE_CLIENT", value_name = "HOST:PORT")]
    advertise_client: Option<String>,
    /// Address to listen on for peers [default: the advertised one]
    #[arg(long, env = "QUORATE_LISTEN_PEER", value_name = "HOST:PORT")]
    listen_peer: Option<String>,
    /// Address to listen on for clients [default: the advertised one]
    #[arg(long, env = "QUORATE_LISTEN_CLIENT", value_name = "HOST:PORT")]
    listen_client: Option<String>,
    /// Address to dial for a member instead of the one in its --member entry, as ID=HOST:PORT. Repeat for
    /// each member; in the variable, separate them with semicolons. Replaces all entries in the file.
    #[arg(long, env = "QUORATE_PEER_DIAL", value_name = "ID=HOST:PORT")]
    #[arg(value_parser = dial_addresses)]
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "table")]
    peer_dial: Vec<PerMember<String>>,
    /// Implementation of the Raft log: wal, sled or memory. Fixed when the data directory is
    /// created [default: wal]
    #[arg(long, env = "QUORATE_LOG_STORE", value_parser = log_store, value_name = "KIND")]
    log_store: Option<log::Kind>,
    #[command(flatten)]
    #[serde(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    #[serde(flatten)]
    users: UserFlags,
    #[command(flatten)]
    #[serde(flatten)]
    timing: TimingFlags,
    #[command(flatten)]
    #[serde(flatten)]
    storage: StorageFlags,
    #[command(flatten)]
    #[serde(flatten)]
    backups: BackupFlags,
    #[command(flatten)]
    #[serde(flatten)]
    monitoring: MonitoringFlags,
    #[command(flatten)]
    limits: LimitFlags,
}

/// Options for TLS. Client commands have their own options named `--tls-cert` and `--tls-key`.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "TLS")]
struct TlsFlags {
    /// Certificate presented to clients (PEM). All TLS files are reloaded when they change
    /// [default: clients connect without TLS]
    #[arg(long, env = "QUORATE_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, env = "QUORATE_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// CA that must have signed the certificates of clients [default: clients need no certificate]
    #[arg(long, env = "QUORATE_TLS_CLIENT_CA", value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,
    /// Certificate that this member presents to its peers, valid for the address that they dial
    /// [default: members connect without TLS]
    #[arg(long, env = "QUORATE_PEER_TLS_CERT", value_name = "FILE")]
    peer_tls_cert: Option<PathBuf>,
    /// Private key of --peer-tls-cert
    #[arg(long, env = "QUORATE_PEER_TLS_KEY", value_name = "FILE")]
    peer_tls_key: Option<PathBuf>,
    /// CA that must have signed the certificates of all members
    #[arg(long, env = "QUORATE_PEER_TLS_CA", value_name = "FILE")]
    peer_tls_ca: Option<PathBuf>,
    /// Declare that only members can reach the peer ports, so that a cluster can require logins or client
    /// certificates without --peer-tls-cert [default: false]
    #[arg(long, env = "QUORATE_PEER_NETWORK_TRUSTED", value_parser = BoolishValueParser::new())]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    peer_network_trusted: Option<bool>,
}

/// Options for logins and the audit log. Users and roles are data: see `quorate auth`.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Users")]
struct UserFlags {
    /// How long the token of a login is valid [default: 5m]
    #[arg(long, env = "QUORATE_TOKEN_TTL", value_parser = duration, value_name = "TIME")]
    token_ttl: Option<String>,
    /// Append a line of JSON to this file for each login, denied request and administrative request. The file is
    /// created again when it has been moved away [default: no audit log]
    #[arg(long, env = "QUORATE_AUDIT_LOG", value_name = "FILE")]
    audit_log: Option<PathBuf>,
    /// With --audit-log: also log each write, with its keys but without its values [default: false]
    #[arg(long, env = "QUORATE_AUDIT_WRITES", value_parser = BoolishValueParser::new())]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    audit_writes: Option<bool>,
}

/// Options for timeouts and clocks.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Timing")]
struct TimingFlags {
    /// Interval between a leader's heartbeats. Reads are fastest if it exceeds the round trip between
    /// members [default: 50ms]
    #[arg(long, env = "QUORATE_HEARTBEAT", value_parser = duration, value_name = "TIME")]
    heartbeat: Option<String>,
    /// Lower bound of the random time that a follower waits, after its leader's lease has expired,
    /// before it campaigns [default: 150ms]
    #[arg(long, env = "QUORATE_ELECTION_TIMEOUT_MIN", value_parser = duration, value_name = "TIME")]
    election_timeout_min: Option<String>,
    /// Upper bound of the random wait before a follower campaigns. Also how long a member refuses to vote for
    /// another candidate after hearing from its leader; this bounds the leader's lease [default: 350ms]
    #[arg(long, env = "QUORATE_ELECTION_TIMEOUT_MAX", value_parser = duration, value_name = "TIME")]
    election_timeout_max: Option<String>,
    /// Maximum difference between the clock rates of two members, as a fraction [default: 0.05]
    #[arg(long, env = "QUORATE_CLOCK_DRIFT_MAX", value_name = "FRACTION")]
    clock_drift_max: Option<f64>,
    /// Time subtracted from the leader's lease to allow for scheduling delays [default: 50ms]
    #[arg(long, env = "QUORATE_LEASE_MARGIN", value_parser = duration, value_name = "TIME")]
    lease_margin: Option<String>,
    /// Interval at which a follower updates its staleness bound [default: 100ms]
    #[arg(long, env = "QUORATE_STALENESS_INTERVAL", value_parser = duration, value_name = "TIME")]
    staleness_interval: Option<String>,
    /// Serve lease reads without asking the leader; every write then waits for this member [default: false]
    #[arg(long, env = "QUORATE_LOCAL_READS", value_parser = BoolishValueParser::new())]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    local_reads: Option<bool>,
    /// Timeout for requests that do not set one [default: 5s]
    #[arg(long, env = "QUORATE_DEFAULT_TIMEOUT", value_parser = duration, value_name = "TIME")]
    default_timeout: Option<String>,
    /// Maximum timeout of a request [default: 1m]
    #[arg(long, env = "QUORATE_TIMEOUT_MAX", value_parser = duration, value_name = "TIME")]
    timeout_max: Option<String>,
    /// Time limit for a shutdown, which hands over leadership and drains requests [default: 5s]
    #[arg(long, env = "QUORATE_SHUTDOWN_TIMEOUT", value_parser = duration, value_name = "TIME")]
    shutdown_timeout: Option<String>,
    /// Interval between progress notifications on an idle etcd watch that requests them [default: 10m]
    #[arg(long, env = "QUORATE_WATCH_PROGRESS_INTERVAL", value_parser = duration, value_name = "TIME")]
    watch_progress_interval: Option<String>,
}

/// Options for disk and memory.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Storage")]
struct StorageFlags {
    /// Take a snapshot when the log has grown by this much [default: 64MiB]
    #[arg(long, env = "QUORATE_SNAPSHOT_LOG_BYTES", value_parser = byte_size::<u64>, value_name = "SIZE")]
    snapshot_log_bytes: Option<u64>,
    /// Keep earlier versions of keys for this long, even if that fills the index or the disk and writes are rejected. 0
    /// disables
    /// automatic compaction. Without this option, a small history is kept at any age, a large one for an hour,
    /// and either is discarded early to make room for writes [default: not set]
    #[arg(long, env = "QUORATE_HISTORY_KEPT", value_parser = duration, value_name = "TIME")]
    history_kept: Option<String>,
    /// Minimum history to keep, even if that fills the index or the disk and writes are rejected. Without this option,
    /// the minimum is --history-kept if it is set, and otherwise 10 seconds [default: not set]
    #[arg(long, env = "QUORATE_HISTORY_KEPT_MIN", value_parser = duration, value_name = "TIME")]
    history_kept_min: Option<String>,
    /// Log entries to keep after a snapshot, for slow followers [default: 10000]
    #[arg(long, env = "QUORATE_LOG_ENTRIES_KEPT", value_name = "ENTRIES")]
    log_entries_kept: Option<u64>,
    /// Size of the cache of recent log entries [default: 4MiB]
    #[arg(long, env = "QUORATE_ENTRY_CACHE_BYTES", value_parser = byte_size::<u64>, value_name = "SIZE")]
    entry_cache_bytes: Option<u64>,
    /// Amount of data that the storage engine reads or writes before it evicts a cached page [default: 8MiB]
    #[arg(long, env = "QUORATE_ENGINE_CACHE_BYTES", value_parser = byte_size::<u64>, value_name = "SIZE")]
    engine_cache_bytes: Option<u64>,
    /// Size of the cache of the newest values [default: 1/32 of the memory]
    #[arg(long, env = "QUORATE_VALUE_CACHE_BYTES", value_parser = byte_size::<usize>, value_name = "SIZE")]
    value_cache_bytes: Option<usize>,
    /// Disk space to keep free. Writes that add data are rejected below this threshold [default: 128MiB]
    #[arg(long, env = "QUORATE_FREE_BYTES_MIN", value_parser = byte_size::<u64>, value_name = "SIZE")]
    free_bytes_min: Option<u64>,
    /// Memory for the index of keys. Above it, puts are rejected [default: 1/4 of the memory beyond
    /// 100MiB]
    #[arg(long, env = "QUORATE_INDEX_BYTES_MAX", value_parser = byte_size::<u64>, value_name = "SIZE")]
    index_bytes_max: Option<u64>,
}

/// Options for periodic backups.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Backups")]
struct BackupFlags {
    /// Directory or URL for periodic backups, shared by all members: one of them makes each backup
    /// [default: no backups]
    #[arg(long, env = "QUORATE_BACKUP_TO", value_name = "URL")]
    backup_to: Option<String>,
    /// Interval between backups [default: 1h]
    #[arg(long, env = "QUORATE_BACKUP_EVERY", value_parser = duration, value_name = "TIME")]
    backup_every: Option<String>,
    /// Number of backups to keep; older ones are deleted [default: 24]
    #[arg(long, env = "QUORATE_BACKUP_KEEP", value_name = "COUNT")]
    backup_keep: Option<usize>,
}

/// Options for probes, metrics and traces.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Monitoring")]
struct MonitoringFlags {
    /// Address of an extra port that serves only /livez, /readyz, /health and /metrics, without TLS
    /// [default: not set]
    #[arg(long, env = "QUORATE_LISTEN_PROBES", value_name = "HOST:PORT")]
    listen_probes: Option<String>,
    /// OpenTelemetry collector that takes traces as OTLP over gRPC, such as 127.0.0.1:4317. Needs a
    /// build with the feature otlp [default: no traces]
    #[arg(long, env = "QUORATE_OTLP_ENDPOINT", value_name = "HOST:PORT")]
    otlp_endpoint: Option<String>,
    /// Fraction of the requests without a traceparent that are traced, from 0 to 1 [default: 0]
    #[arg(long, env = "QUORATE_OTLP_SAMPLE_RATE", value_name = "FRACTION")]
    otlp_sample_rate: Option<f64>,
}

/// Options for the limits on requests.
#[derive(Debug, Default, Args, Serialize)]
#[command(next_help_heading = "Limits")]
struct LimitFlags {
    /// Maximum size of a key [default: 1536KiB]
    #[arg(long, env = "QUORATE_KEY_BYTES_MAX", value_parser = byte_size::<usize>, value_name = "SIZE")]
    key_bytes_max: Option<usize>,
    /// Maximum size of a value. Without this option, it is 1536KiB, and grows and shrinks with
    /// --request-bytes-max [default: not set]
    #[arg(long, env = "QUORATE_VALUE_BYTES_MAX", value_parser = byte_size::<usize>, value_name = "SIZE")]
    value_bytes_max: Option<usize>,
    /// Maximum size of a request [default: 2MiB]
    #[arg(long, env = "QUORATE_REQUEST_BYTES_MAX", value_parser = byte_size::<usize>, value_name = "SIZE")]
    request_bytes_max: Option<usize>,
    /// Maximum number of compares in a transaction, and of operations in each branch [default: 128]
    #[arg(long, env = "QUORATE_TXN_OPS_MAX", value_name = "COUNT")]
    txn_ops_max: Option<usize>,
    /// Maximum nesting depth of transactions [default: 32]
    #[arg(long, env = "QUORATE_TXN_DEPTH_MAX", value_name = "COUNT")]
    txn_depth_max: Option<usize>,
    /// Maximum number of key-value pairs in the response to a range read [default: 10000]
    #[arg(long, env = "QUORATE_RANGE_PAIRS_MAX", value_name = "COUNT")]
    range_pairs_max: Option<usize>,
    /// Maximum size of the response to a range read [default: 3MiB]
    #[arg(long, env = "QUORATE_RANGE_BYTES_MAX", value_parser = byte_size::<usize>, value_name = "SIZE")]
    range_bytes_max: Option<usize>,
    /// Maximum number of concurrent writes on this member; lowered automatically while latency is high
    /// [default: 4096]
    #[arg(long, env = "QUORATE_INFLIGHT_WRITES_MAX", value_name = "COUNT")]
    inflight_writes_max: Option<usize>,
    /// Maximum number of concurrent reads on this member; lowered automatically while latency is high
    /// [default: 8192]
    #[arg(long, env = "QUORATE_INFLIGHT_READS_MAX", value_name = "COUNT")]
    inflight_reads_max: Option<usize>,
    /// Maximum memory for the requests of all clients on this member [default: between 1/8 and 1/4 of the
    /// memory, as close to 128MiB as possible]
    #[arg(long, env = "QUORATE_CLIENT_BYTES_MAX", value_parser = byte_size::<usize>, value_name = "SIZE")]
    client_bytes_max: Option<usize>,
    /// Maximum number of client connections on this member [default: as many as memory and open files allow]
    #[arg(long, env = "QUORATE_CONNECTIONS_MAX", value_name = "COUNT")]
    connections_max: Option<usize>,
    /// Maximum number of guards per write [default: 32]
    #[arg(long, env = "QUORATE_GUARDS_MAX", value_name = "COUNT")]
    guards_max: Option<usize>,
    /// Minimum time to live of a lease [default: 500ms]
    #[arg(long, env = "QUORATE_LEASE_TTL_MIN", value_parser = duration, value_name = "TIME")]
    lease_ttl_min: Option<String>,
    /// Maximum time to live of a lease [default: 9000000000s]
    #[arg(long, env = "QUORATE_LEASE_TTL_MAX", value_parser = duration, value_name = "TIME")]
    lease_ttl_max: Option<String>,
    /// Maximum number of leases in the cluster [default: 1000000]
    #[arg(long, env = "QUORATE_LEASES_MAX", value_name = "COUNT")]
    leases_max: Option<usize>,
    /// Maximum number of sessions in the cluster [default: 20000]
    #[arg(long, env = "QUORATE_SESSIONS_MAX", value_name = "COUNT")]
    sessions_max: Option<usize>,
    /// Maximum number of watches on one stream [default: 100000]
    #[arg(long, env = "QUORATE_WATCHES_PER_STREAM_MAX", value_name = "COUNT")]
    watches_per_stream_max: Option<usize>,
    /// Maximum number of watches on this member [default: 100000]
    #[arg(long, env = "QUORATE_WATCHES_MAX", value_name = "COUNT")]
    watches_max: Option<usize>,
    /// Maximum number of concurrent holders of a lock [default: 100000]
    #[arg(long, env = "QUORATE_LOCK_PERMITS_MAX", value_name = "COUNT")]
    lock_permits_max: Option<u32>,
}

/// The entries in one option or variable.
type PerMember<T> = Box<[(NodeId, T)]>;

/// Parses members, each given as `ID=PEER[,CLIENT]`.
fn members(text: &str) -> Result<PerMember<MemberAddr>, String> {
    let members = per_member(text, |addresses| match addresses {
        [peer] => Some(MemberAddr { peer: peer.clone(), client: String::new() }),
        [peer, client] => Some(MemberAddr { peer: peer.clone(), client: client.clone() }),
        _ => None,
    });
    members.ok_or_else(|| {
        format!("{text:?} is not of the form ID=PEER[,CLIENT] with a number as ID, e.g. 1=10.0.0.1:7501,10.0.0.1:7401")
    })
}

/// Parses dial addresses, each given as `ID=HOST:PORT`.
fn dial_addresses(text: &str) -> Result<PerMember<String>, String> {
    let addresses = per_member(text, |addresses| match addresses {
        [address] if address.contains(':') => Some(address.clone()),
        _ => None,
    });
    addresses.ok_or_else(|| format!("{text:?} is not of the form ID=HOST:PORT"))
}

/// Splits a list in which each `ID=` begins an entry, and converts the addresses of each entry.
fn per_member<T>(text: &str, convert: fn(&[String]) -> Option<T>) -> Option<PerMember<T>> {
    let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    let mut entries: Vec<(NodeId, Vec<String>)> = Vec::new();
    for word in Address::split_list(&text) {
        match word.split_once('=') {
            Some((_, "")) => return None,
            Some((id, address)) => entries.push((id.parse().ok()?, vec![address.to_owned()])),
            None => entries.last_mut()?.1.push(word.to_owned()),
        }
    }
    entries.first()?;
    entries.iter().map(|(id, addresses)| Some((*id, convert(addresses)?))).collect()
}

/// Serializes one entry per member as a table.
fn table<T: Serialize, S: Serializer>(lists: &[PerMember<T>], serializer: S) -> Result<S::Ok, S::Error> {
    serializer
        .collect_map(lists.iter().flat_map(|list| list.iter()).map(|(id, value)| (id.to_string(), value)))
}

/// Validates a duration, and returns it as the configuration file has it.
fn duration(text: &str) -> Result<String, String> {
    input::duration::parse(text).map(|time| humantime::format_duration(time).to_string())
}

fn log_store(text: &str) -> Result<log::Kind, &'static str> {
    let kind = log::Kind::deserialize(input::unquote(text).to_ascii_lowercase().into_deserializer());
    kind.map_err(|_: value::Error| "expected wal, sled or memory")
}

/// Hides an option from the help of `restore` if it affects only a running member.
pub fn hide_while_offline(arg: Arg) -> Arg {
    let matters = [
        "backup",
        "at_revision",
        "at_time",
        "bump_revision",
        "config",
        "id",
        "data_dir",
        "members",
        "log_store",
    ];
    let is_hidden = !matters.contains(&arg.get_id().as_str());
    arg.hide(is_hidden)
}

impl ConfigArgs {
    /// Merges options, variables, file and defaults, in this order of precedence. Does not validate
    /// the result.
    ///
    /// # Errors
    /// Returns one line that names the source and the error; for the file, also the line number.
    pub fn load(&self) -> Result<Config, String> {
        self.merge().map(|(config, ..)| config)
    }

    /// Like [`ConfigArgs::load`], with the defaults that follow this machine. Also returns a warning for each setting
    /// that may not mean what was intended.
    pub fn load_with_doubts(&self) -> Result<(Config, Vec<String>), String> {
        let (mut config, chosen, doubts) = self.merge()?;
        machine::dedicate(&mut config, machine::memory(), |setting| chosen.contains_key(setting));
        Ok((config, doubts))
    }

    /// Returns the configuration, the settings that the operator has chosen, and the warnings about them.
    fn merge(&self) -> Result<(Config, toml::Table, Vec<String>), String> {
        let mut table = match &self.file {
            Some(path) => {
                let read = || {
                    file::read(path).map_err(|why| format!("configuration file {}: {why}", path.display()))
                };
                self.contents.get_or_init(read).clone()?
            }
            None => toml::Table::new(),
        };
        // A template that has failed leaves an empty file, and the member would run alone.
        let empty = self.file.as_ref().filter(|_| table.is_empty());
        let empty = empty.map(|path| format!("configuration file {} has no settings", path.display()));
        let doubts = Vec::from_iter(empty);
        let mut seen = BTreeSet::new();
        // Reject duplicates, because there is no way to tell which address was meant.
        if let Some((id, _)) =
            self.fields.members.iter().flat_map(|list| list.iter()).find(|(id, _)| !seen.insert(id))
        {
            return Err(format!("configuration: member {id} is given twice"));
        }
        let fail = |error: &dyn Display| format!("configuration: {}", one_line(&error.to_string()));
        let flags = toml::Table::try_from(&self.fields).map_err(|error| fail(&error))?;
        overlay(&mut table, flags);
        // With no id or members configured, default to a single-member cluster. A member that joins an
        // existing cluster takes only the default data directory.
        if !table.contains_key("id") && !table.contains_key("members") {
            let standalone = Config::standalone(STANDALONE_DIR);
            let standalone = toml::to_string(&standalone).map_err(|error| fail(&error))?;
            let mut defaults: toml::Table = toml::from_str(&standalone).map_err(|error| fail(&error))?;
            // An empty list counts too, and validation refuses it. Otherwise each replica whose template has rendered
            // no address would found a cluster.
            let founds = !table.contains_key("join") && !table.contains_key("peers");
            defaults.retain(|field, _| field == "data_dir" || founds && ["id", "members"].contains(&field));
            overlay(&mut defaults, table);
            table = defaults;
        }
        // Serialize the table and parse it again. Member ids are table keys, and the `toml` crate converts
        // keys to numbers only when it parses text.
        let merged = toml::to_string(&table).map_err(|error| fail(&error))?;
        let mut config: Config = toml::from_str(&merged).map_err(|error| fail(&error.message()))?;
        complete(&mut config, table.get("limits").and_then(|limits| limits.get("value_bytes_max")).is_some());
        Ok((config, table, doubts))
    }
}

/// Lets values grow and shrink with requests, because etcd has one setting for both.
fn fit_value_into_request(limits: &mut Limits) {
    limits.value_bytes_max += limits.request_bytes_max.saturating_sub(Limits::default().request_bytes_max);

    let excess = limits.request_bytes_min().saturating_sub(limits.request_bytes_max);
    limits.value_bytes_max = limits.value_bytes_max.saturating_sub(excess).max(1);
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

/// Tables with one entry per member. The command line replaces each as a whole, so that no entry from the
/// file remains.
const PER_MEMBER: [&str; 2] = ["members", "peer_dial"];

/// Merges `over` into `table`. Values in `over` win; nested tables are merged, except those in
/// [`PER_MEMBER`].
fn overlay(table: &mut toml::Table, over: toml::Table) {
    for (key, value) in over {
        match (table.get_mut(&key), value) {
            (Some(toml::Value::Table(below)), toml::Value::Table(over))
                if !PER_MEMBER.contains(&key.as_str()) =>
            {
                overlay(below, over)
            }
            (_, value) => {
                table.insert(key, value);
            }
        }
    }
}

/// Derives what depends on several settings, and splits lists.
fn complete(config: &mut Config, has_value_limit: bool) {
    if !has_value_limit {
        fit_value_into_request(&mut config.limits);
    }
    for addresses in [&mut config.join, &mut config.peers] {
        let split: Vec<_> =
            addresses.iter().flat_map(|list| Address::split_list(list)).map(str::to_owned).collect();
        if !split.is_empty() {
            *addresses = split;
        }
    }
}

/// Reads settings from a JSON object, in any form that the configuration file accepts. The Python package uses it.
///
/// # Errors
/// Returns one line that names the setting.
pub fn config_from_json(text: &str) -> Result<Config, String> {
    let mut settings: serde_json::Map<_, _> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    for (name, value) in &mut settings {
        let alone = serde_json::json!({ name: value });
        if Config::deserialize(&alone).is_err() {
            let mut respelled =
                file::respell_json(name, &alone).map_err(|why| format!("setting {name}: {why}"))?;
            *value = respelled[name].take();
        }
    }
    let settings = serde_json::Value::from(settings);
    let mut config = Config::deserialize(&settings).map_err(|error| error.to_string())?;
    complete(&mut config, settings.pointer("/limits/value_bytes_max").is_some());

    // A `history_kept` of 0 keeps everything, but a minimum of 0 would protect nothing.
    if settings.get("history_kept").is_some() && !config.history_kept.is_zero() {
        config.history_kept_min.get_or_insert(config.history_kept);
    }
    Ok(config)
}

#[cfg(test)]
mod tests;
