//! The settings of a member.
//!
//! An embedding application fills in a [`Config`]. `quorate serve` reads each field from its command-line flag, then
//! from its `QUORATE_*` variable, then from the TOML file, and falls back to the defaults defined here.
//!
//! # Addresses
//!
//! A member has a *peer* port for the other members, and usually a *client* port. For each, it *advertises* an address
//! that the cluster stores and tells to others. It *listens* on the same address, unless a `listen_*` setting names
//! another, as is needed behind NAT. A new cluster lists its founders in `members`. A later member names any running
//! one in `join`, or a DNS name that [`discover`] looks up.
//!
//! # Validation
//!
//! [`Config::validate`] checks each setting, and how they relate: for example, an election timeout must span several
//! heartbeats. `quorate-node` later compares the settings with the data directory. Errors from either check are marked
//! ([`blame_setting`], [`blame_data_dir`]), so that a program with only the [`Error`] can tell that a restart will not help.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod addresses;
mod derived;
mod discovery;
pub mod machine;
mod paths;
mod replica;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io::{self, ErrorKind},
    path::PathBuf,
    time::Duration,
};

use quorate_backup::Location;
use quorate_store::log;
use quorate_telemetry::trace;
use quorate_types::{
    Error, Limits, NodeId, StartCause,
    input::{Address, duration_field},
};
use serde::{Deserialize, Serialize};

pub use self::{addresses::Port, discovery::discover};

/// The default of [`Config::history_kept`].
const HISTORY_KEPT: Duration = Duration::from_secs(3600);

/// The default of `history_kept_min`: enough for a paged list and the watch that follows it. With much more, a burst of
/// writes would keep a small index full for too long.
const HISTORY_KEPT_MIN: Duration = Duration::from_secs(10);

/// The addresses of a member.
///
/// ```
/// # use quorate_config as quorate;
/// use quorate::{Config, MemberAddr};
///
/// // This member serves only the program that embeds it.
/// let addr = MemberAddr { peer: "10.0.0.1:7501".into(), client: String::new() };
/// let config = Config { members: [(1, addr.clone())].into(), ..Config::standalone("data") };
/// assert_eq!(config.advertised(), addr);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddr {
    /// Address for peers, `host:port`.
    pub peer: String,
    /// Address for clients, `host:port`. If empty, the member does not listen for clients.
    #[serde(default)]
    pub client: String,
}

/// The configuration of a member.
///
/// Relative paths refer to the working directory at the time of the call that starts the member.
///
/// ```
/// # use quorate_config as quorate;
/// use quorate::{Config, MemberAddr};
///
/// let addr = |id| MemberAddr { peer: format!("db{id}:7501"), client: format!("db{id}:7401") };
/// let members = [1, 2, 3].map(|id| (id, addr(id))).into();
/// let config = Config { id: 2, data_dir: "data".into(), members, ..Config::default() };
/// assert_eq!(config.validate(), Ok(()));
/// assert_eq!(config.advertised().client, "db2:7401");
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Id of this member. It must be positive and listed in `members`. Never reuse the id of another member,
    /// or of a member that has lost its data. Leave this at 0 when joining an existing cluster, which assigns
    /// the id.
    pub id: NodeId,
    /// Directory for the log, state, snapshots and identity. Created if missing.
    pub data_dir: PathBuf,
    /// The peer addresses of all replicas, this one's included. With this list, a replica needs no `id`, `members` or
    /// `join`: it bootstraps the cluster with the others, joins it, or replaces the member whose disk it has lost. See
    /// [`Config::replica`].
    pub peers: Vec<String>,
    /// How many of the `peers` vote. The others are read replicas. Default: 5.
    pub voters_max: usize,
    /// The founding members and their addresses. Must be the same on all of them. Empty for a member
    /// that joins a cluster.
    pub members: BTreeMap<NodeId, MemberAddr>,
    /// Peer addresses of some members of the cluster to join: `host:port`, or `srv:NAME` (see
    /// [`discover`]). Once this member has joined, it only checks that they do not belong to
    /// another cluster.
    pub join: Vec<String>,
    /// Whether to join as a read replica, which never votes.
    pub learner: bool,
    /// The member that this one replaces, or 0 for none. The old member is removed as soon as this one
    /// has caught up.
    pub replace: NodeId,
    /// The address at which peers reach this member, `host:port`. Defaults to the address in `members`.
    /// If it changes, the member announces the new address at its next startup.
    pub advertise_peer: String,
    /// The address at which clients reach this member, `host:port`. Defaults to the address in `members`.
    /// Members with `peers` or `join` can all advertise one load balancer, if each sets `listen_client`.
    pub advertise_client: String,
    /// Address to listen on for peers. Defaults to the advertised address.
    pub listen_peer: String,
    /// Address to listen on for clients. Defaults to the advertised address. If that is empty too, the
    /// member does not listen for clients.
    pub listen_client: String,
    /// Addresses to dial instead of those in `members`, for proxies and address translation.
    pub peer_dial: BTreeMap<NodeId, String>,

    /// Certificate presented to clients, followed by any intermediate certificates (PEM). If empty,
    /// clients connect without TLS. All TLS files are reloaded when they change.
    pub tls_cert: PathBuf,
    /// Private key of `tls_cert`.
    pub tls_key: PathBuf,
    /// CA used to verify client certificates. If empty, client certificates are not required.
    pub tls_client_ca: PathBuf,
    /// Certificate that this member presents to its peers, as a server and as a client. It must be valid for
    /// the address that the peers dial. If empty, members connect without TLS.
    pub peer_tls_cert: PathBuf,
    /// Private key of `peer_tls_cert`.
    pub peer_tls_key: PathBuf,
    /// CA used to verify the certificates of all members.
    pub peer_tls_ca: PathBuf,
    /// Declares that only the members can reach the peer ports, for example because of a firewall. Without it or
    /// peer TLS, a member that requires logins or client certificates closes its peer port if it is alone, and otherwise
    /// stops if that port is bound beyond loopback. It restricts nothing by itself. Default: false.
    pub peer_network_trusted: bool,

    /// How long a token that this member issues is valid. Clients log in again by themselves. Default: 5 min.
    #[serde(with = "duration_field")]
    pub token_ttl: Duration,
    /// File to which this member appends a line of JSON for each login, refused call and administrative call of
    /// its clients. If empty, there is none. The file is created again when it has been moved away.
    ///
    /// It can be a named pipe that has a reader. A member that cannot open it does not start. Administrative calls
    /// are logged even while authentication is off. Lines are written after the response, without fsync.
    pub audit_log: PathBuf,
    /// Whether `audit_log` also gets a line for each write, with its keys but without its values.
    /// If a line has `omitted` keys, a watch from its `revision` shows them all.
    pub audit_writes: bool,

    /// Implementation of the Raft log: a write-ahead log, sled (slower; see
    /// docs/adr/0011-write-ahead-log.md), or memory (for tests). Fixed when the data directory is
    /// created. Default: `Wal`.
    pub log_store: log::Kind,

    /// Interval between a leader's heartbeats. Reads are fastest if it exceeds the round trip between members
    /// (docs/sizing.md, "Distance and timeouts"). Default: 50 ms.
    ///
    /// With the default timeouts, a write or a follower's linearizable read can take a second round trip once the
    /// leader's round trip to a majority exceeds 150 ms. Above 280 ms, all lease reads fail. Above about 330 ms,
    /// writes fail, unless a closer member can lead. Slow disks count too, because an election takes about five fsyncs.
    #[serde(with = "duration_field")]
    pub heartbeat: Duration,
    /// Lower bound of the random election timeout. Before it campaigns, a follower waits for
    /// `election_timeout_max`, so that its leader's lease has expired, and then for a random time between the
    /// two bounds. Must be at least three times `heartbeat`. Default: 150 ms.
    #[serde(with = "duration_field")]
    pub election_timeout_min: Duration,
    /// Upper bound of the random election timeout. This is also how long this member refuses to vote for
    /// another candidate after a message from its leader. The leader's lease is bounded by the smallest value
    /// of this setting among the members (docs/runbook.md, "Change the timeouts"). Default: 350 ms.
    #[serde(with = "duration_field")]
    pub election_timeout_max: Duration,
    /// Maximum difference between the clock rates of two members, as a fraction. Lease reads are
    /// linearizable only while this holds. A larger value shortens the lease. Default: 0.05.
    pub clock_drift_max: f64,
    /// Margin subtracted from the lease. It allows for scheduling delays and timer granularity.
    /// Default: 50 ms.
    #[serde(with = "duration_field")]
    pub lease_margin: Duration,
    /// Interval at which this member obtains a new staleness bound, for reads at
    /// [`Level::Bounded`](quorate_types::Level::Bounded). Default: 100 ms.
    #[serde(with = "duration_field")]
    pub staleness_interval: Duration,
    /// Whether this member answers reads at [`Level::Lease`](quorate_types::Level::Lease) and
    /// [`Level::LeaseOrIndex`](quorate_types::Level::LeaseOrIndex) without asking the leader. Every write in the
    /// cluster then waits until this member has stored it (docs/consistency.md, "Local reads"). Default: false.
    pub local_reads: bool,

    /// Timeout for requests that do not specify one. Default: 5 s.
    #[serde(with = "duration_field")]
    pub default_timeout: Duration,
    /// Maximum request timeout. Longer timeouts are capped at this value. Default: 60 s.
    #[serde(with = "duration_field")]
    pub timeout_max: Duration,
    /// Timeout for a graceful shutdown, which hands over leadership and drains requests. Default: 5 s.
    #[serde(with = "duration_field")]
    pub shutdown_timeout: Duration,
    /// How long an etcd client's watch with `progress_notify` is idle before it reports its progress.
    /// Default: 10 min, as in etcd.
    #[serde(with = "duration_field")]
    pub watch_progress_interval: Duration,

    /// A snapshot is taken once the log has grown by this many bytes since the last one, or by the
    /// size of the last snapshot if that is larger. Default: 64 MiB.
    pub snapshot_log_bytes: u64,
    /// How long earlier versions of keys stay readable. The leader compacts older ones
    /// automatically, because each takes disk space and memory on every member. 0 disables
    /// automatic compaction. Default: 1 h. While this setting and `history_kept_min` have their defaults, a small
    /// history is kept at any age.
    ///
    /// In a `Config`, one hour counts as the default. `quorate serve` treats an explicit `1h` that way only together
    /// with a `history_kept_min` of `10s`.
    #[serde(with = "duration_field")]
    pub history_kept: Duration,
    /// How much history is kept even if a full index or disk then refuses writes. Older history is compacted early to
    /// make room. Default: all of `history_kept` if that was changed, and otherwise 10 s.
    ///
    /// It must not exceed `history_kept`, unless that is 0. The leader logs a warning when it compacts early.
    #[serde(with = "duration_field::optional")]
    pub history_kept_min: Option<Duration>,
    /// Number of log entries to keep after a snapshot, so that a slow follower does not need to
    /// install the snapshot. Default: 10,000.
    pub log_entries_kept: u64,
    /// Size of the cache of decoded recent log entries, in bytes. Default: 4 MiB.
    pub entry_cache_bytes: usize,
    /// Bytes that the storage engine reads or writes before it evicts a page from its cache. Random reads
    /// load whole pages, so they can keep about ten times this amount in memory. Default: 8 MiB.
    pub engine_cache_bytes: u64,
    /// Size of the cache of the newest values of recently used keys, in bytes. Default: a thirty-second of the memory,
    /// and in an embedded member at most 32 MiB.
    pub value_cache_bytes: usize,
    /// Disk space to keep free, in bytes. A leader with less free space rejects writes that add data
    /// with [`Error::NoSpace`]. Deletes and compaction may use part of the reserve (docs/runbook.md,
    /// "Full disk"). Default: 128 MiB.
    pub free_bytes_min: u64,
    /// Memory for the index of keys and their histories, in bytes. If the keys exceed the smallest limit among the
    /// voters, puts fail with [`Error::TooLarge`] (docs/runbook.md, "Full index"). Default: an eighth of the memory
    /// beyond 100 MiB, and at most 1 GiB. `quorate serve` uses a quarter of the memory beyond 100 MiB.
    ///
    /// The remaining memory is for caches, requests, and a second index while the state is rewritten or a snapshot is
    /// installed. The memory is the machine's, or the control group's `memory.max` or `memory.high` if that is less.
    ///
    /// The budgets for leases, sessions, users and stored responses follow this limit (docs/sizing.md, "Budgets").
    ///
    /// Deleted keys count until they are compacted. While the history is too young for that, the index may grow to a
    /// quarter above the limit, where puts fail with [`Error::Overloaded`]. A new member gets no vote while the keys
    /// exceed its own limit.
    pub index_bytes_max: u64,

    /// Directory or URL for periodic backups. Leave empty to disable them. Members take turns making the
    /// backups, so they should share this location. With the `cloud` feature, it can be in S3, Google
    /// Cloud Storage or Azure.
    pub backup_to: String,
    /// Interval between periodic backups. Default: 1 h.
    #[serde(with = "duration_field")]
    pub backup_every: Duration,
    /// Number of periodic backups to keep. Those with the lowest revisions are deleted, but none while members report
    /// a conflict or different data. Backups of other clusters are never deleted. Default: 24.
    pub backup_keep: usize,

    /// Address of a further port that serves only the probes and the metrics, without TLS. If empty, there is
    /// none.
    ///
    /// It has its own limit on connections. While the member waits for its peers or replays its log, `/livez` returns
    /// 200, `/readyz` and `/health` return 503, and `/metrics` is incomplete.
    pub listen_probes: String,
    /// Address of an OpenTelemetry collector that takes OTLP over gRPC, such as `http://127.0.0.1:4317`. Needs
    /// the feature `otlp`. If empty, nothing is traced.
    pub otlp_endpoint: String,
    /// The share of calls without a `traceparent` that are traced, from 0 to 1. Default: 0.
    pub otlp_sample_rate: f64,

    /// Limits on requests.
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            id: 0,
            data_dir: PathBuf::new(),
            members: BTreeMap::new(),
            join: Vec::new(),
            peers: Vec::new(),
            voters_max: 5,
            learner: false,
            replace: 0,
            advertise_peer: String::new(),
            advertise_client: String::new(),
            listen_peer: String::new(),
            listen_client: String::new(),
            peer_dial: BTreeMap::new(),
            tls_cert: PathBuf::new(),
            tls_key: PathBuf::new(),
            tls_client_ca: PathBuf::new(),
            peer_tls_cert: PathBuf::new(),
            peer_tls_key: PathBuf::new(),
            peer_tls_ca: PathBuf::new(),
            peer_network_trusted: false,
            token_ttl: Duration::from_secs(300),
            audit_log: PathBuf::new(),
            audit_writes: false,
            log_store: log::Kind::Wal,
            heartbeat: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(350),
            clock_drift_max: 0.05,
            lease_margin: Duration::from_millis(50),
            staleness_interval: Duration::from_millis(100),
            local_reads: false,
            default_timeout: Duration::from_secs(5),
            timeout_max: Duration::from_secs(60),
            shutdown_timeout: Duration::from_secs(5),
            watch_progress_interval: Duration::from_secs(600),
            snapshot_log_bytes: 64 << 20,
            history_kept: HISTORY_KEPT,
            history_kept_min: None,
            log_entries_kept: 10_000,
            entry_cache_bytes: 4 << 20,
            engine_cache_bytes: 8 << 20,
            free_bytes_min: 128 << 20,
            // Half of the memory is left to the program that embeds the member.
            index_bytes_max: (machine::index_bytes_max(machine::memory()) / 2).min(1 << 30),
            value_cache_bytes: (machine::memory() as usize / 32).min(32 << 20),
            backup_to: String::new(),
            backup_every: Duration::from_secs(3600),
            backup_keep: 24,
            listen_probes: String::new(),
            otlp_endpoint: String::new(),
            otlp_sample_rate: 0.0,
            limits: Limits::default(),
        }
    }
}

impl Config {
    /// Returns the configuration of a single-member cluster on 127.0.0.1.
    ///
    /// With `Node::start`, the member is private to its Unix user: its peer port, 7501, stays closed until that user adds
    /// a second member. `Node::serve` opens the client port, 7401, to every user of the machine.
    ///
    /// While the store has no peers and no address, the time for which it is closed counts against its leases. That
    /// time does not count after a reboot, or after a run that has served clients. If a run ends without `shutdown`,
    /// the leases that it has just granted or renewed get their full time to live again.
    ///
    /// ```
    /// # use quorate_config as quorate;
    /// let config = quorate::Config::standalone("data");
    /// assert_eq!(config.members.len(), 1);
    /// ```
    pub fn standalone(data_dir: impl Into<PathBuf>) -> Config {
        let addr = MemberAddr { peer: "127.0.0.1:7501".into(), client: "127.0.0.1:7401".into() };
        Config { id: 1, data_dir: data_dir.into(), members: [(1, addr)].into(), ..Config::default() }
    }

    /// Checks the configuration without touching the disk or the network.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use quorate_config as quorate;
    /// use quorate::Config;
    ///
    /// // A slower heartbeat needs longer election timeouts too.
    /// let config = Config { heartbeat: Duration::from_secs(1), ..Config::standalone("data") };
    /// assert!(config.validate().is_err());
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::Start`], which names the field, its value and the bound.
    pub fn validate(&self) -> Result<(), Error> {
        if !self.join.is_empty() && self.join.iter().all(|list| Address::split_list(list).next().is_none()) {
            return Err(blame_setting("join is set, but names no address"));
        }
        if !self.peers.is_empty() && self.peers.iter().all(|list| Address::split_list(list).next().is_none())
        {
            return Err(blame_setting("peers is set, but names no address"));
        }
        self.check_tls()
            .and_then(|()| self.check_addresses())
            .and_then(|()| self.clone().with_plain_addresses().check_members())
            .and_then(|()| self.check_minimums())
            .and_then(|()| self.check_maximums())
            .and_then(|()| self.check_relations())
            .and_then(|()| self.check_audit())
            .and_then(|()| self.check_backups())
            .and_then(|()| self.check_probes())
            .and_then(|()| self.check_traces())
            .and_then(|()| self.limits.validate().map_err(|error| error.to_string()))
            .map_err(blame_setting)
    }

    fn check_members(&self) -> Result<(), String> {
        if self.data_dir.as_os_str().is_empty() {
            return Err("data_dir is empty".into());
        }
        if !self.peers.is_empty() {
            return self.check_peers();
        }
        if !self.join.is_empty() {
            return self.check_join();
        }
        if self.id == 0 && self.members.is_empty() {
            return Err(
                "peers is empty: list the peer addresses of all replicas there, or set id and members, or join".into(),
            );
        }
        if self.id == 0 {
            return Err(
                "id is 0: give each member a positive id, or list existing members in join, or all in peers"
                    .into(),
            );
        }
        if !self.members.contains_key(&self.id) {
            let ids: Vec<_> = self.members.keys().collect();
            return Err(format!("this member's id {} is not listed in members {ids:?}", self.id));
        }
        if self.members.contains_key(&0) {
            return Err("members lists a member with id 0: ids start at 1".into());
        }
        if self.learner || self.replace != 0 {
            return Err(
                "the learner and replace settings apply only to a joining member: set join too".into()
            );
        }
        let mut taken = BTreeMap::new();
        for (id, addr) in &self.members {
            if !addr.peer.contains(':') {
                return Err(format!("member {id} has no peer address of the form host:port"));
            }
            for address in [&addr.peer, &addr.client].into_iter().filter(|address| !address.is_empty()) {
                if let Some(other) = taken.insert(address, id) {
                    return Err(match other == id {
                        true => {
                            format!("member {id} has {address} for both peers and clients: use two ports")
                        }
                        false => format!("address {address} is used by both member {other} and member {id}"),
                    });
                }
            }
        }
        Ok(())
    }

    fn check_join(&self) -> Result<(), String> {
        if self.id != 0 || !self.members.is_empty() {
            return Err("the cluster assigns the id of a joining member: omit id and members".into());
        }
        if self.advertise_peer.is_empty() {
            return Err("a member that joins a cluster needs advertise_peer, of the form host:port".into());
        }
        Ok(())
    }

    /// The addresses at which others reach this member.
    pub fn advertised(&self) -> MemberAddr {
        let founding = self.members.get(&self.id).cloned().unwrap_or_default();
        let or = |own: &String, founding: String| if own.is_empty() { founding } else { own.clone() };
        MemberAddr {
            peer: or(&self.advertise_peer, founding.peer),
            client: or(&self.advertise_client, founding.client),
        }
    }

    /// Rejects incomplete TLS settings, so that an omitted file cannot silently disable TLS.
    fn check_tls(&self) -> Result<(), String> {
        let clients =
            [&self.tls_cert, &self.tls_key, &self.tls_client_ca].map(|path| path.as_os_str().is_empty());
        let peers = [&self.peer_tls_cert, &self.peer_tls_key, &self.peer_tls_ca]
            .map(|path| path.as_os_str().is_empty());
        if !matches!(clients, [false, false, _] | [true, true, true]) {
            return Err("TLS for clients needs both tls_cert and tls_key".into());
        }
        if !matches!(peers, [false, false, false] | [true, true, true]) {
            return Err("TLS for peers needs all of peer_tls_cert, peer_tls_key and peer_tls_ca".into());
        }
        Ok(())
    }

    fn check_audit(&self) -> Result<(), String> {
        if self.audit_writes && self.audit_log.as_os_str().is_empty() {
            return Err("audit_writes has no effect without audit_log: set that too".into());
        }
        Ok(())
    }

    fn check_backups(&self) -> Result<(), String> {
        at_least("backup_every", self.backup_every, Duration::from_secs(1))?;
        at_least("backup_keep", self.backup_keep, 1)?;
        if self.backup_to.is_empty() {
            return Ok(());
        }
        let location = Location::parse(&self.backup_to);
        location.map(drop).map_err(|why| format!("backup_to is {:?}: {why}", self.backup_to))
    }

    fn check_probes(&self) -> Result<(), String> {
        if self.listen_probes.is_empty() {
            return Ok(());
        }
        let probes =
            addresses::parse_listener(&self.listen_probes).map_err(|why| format!("listen_probes: {why}"))?;
        if probes.wants_tls() == Some(true) {
            return Err(format!("listen_probes: this port has no TLS: write {probes}"));
        }
        let advertised = self.advertised();
        for (callers, own, default) in [
            ("clients", &self.listen_client, &advertised.client),
            ("peers", &self.listen_peer, &advertised.peer),
        ] {
            let other = Address::parse_listener(if own.is_empty() { default } else { own });
            let is_same = |other: Address| {
                let shares_host =
                    other.host() == probes.host() || other.is_unspecified() || probes.is_unspecified();
                shares_host && other.port() == probes.port() && probes.port() != 0
            };
            if other.is_ok_and(is_same) {
                return Err(format!("listen_probes: {probes} is the port for {callers}: choose another"));
            }
        }
        Ok(())
    }

    fn check_traces(&self) -> Result<(), String> {
        let rate = self.otlp_sample_rate;
        if !(0.0..=1.0).contains(&rate) {
            return Err(format!("otlp_sample_rate is {rate}: it must be from 0 to 1, such as 0.01 for 1 %"));
        }
        match &*self.otlp_endpoint {
            "" if rate > 0.0 => {
                Err("otlp_sample_rate has no effect without otlp_endpoint: set that too".into())
            }
            "" => Ok(()),
            endpoint => trace::collector(endpoint).map(drop).map_err(|why| format!("otlp_endpoint: {why}")),
        }
    }

    /// Checks lower bounds. Below them, a timer would fire constantly, or the engine's cache would thrash.
    fn check_minimums(&self) -> Result<(), String> {
        let ms = Duration::from_millis;
        at_least("voters_max", self.voters_max, 1)?;
        at_least("heartbeat", self.heartbeat, ms(10))?;
        at_least("staleness_interval", self.staleness_interval, ms(10))?;
        at_least("default_timeout", self.default_timeout, ms(1))?;
        at_least("timeout_max", self.timeout_max, ms(1))?;
        at_least("shutdown_timeout", self.shutdown_timeout, ms(100))?;
        at_least("watch_progress_interval", self.watch_progress_interval, ms(100))?;
        at_least("token_ttl", self.token_ttl, ms(1000))?;
        if !self.history_kept.is_zero() {
            at_least("history_kept", self.history_kept, ms(1000))?;
        }
        at_least("snapshot_log_bytes", self.snapshot_log_bytes, 1 << 10)?;
        at_least("index_bytes_max", self.index_bytes_max, 1 << 10)?;
        at_least("engine_cache_bytes", self.engine_cache_bytes, 1 << 20)
    }

    /// Rejects durations that could overflow when they are added to the current time.
    fn check_maximums(&self) -> Result<(), String> {
        const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
        let durations = [
            ("heartbeat", self.heartbeat),
            ("election_timeout_max", self.election_timeout_max),
            ("staleness_interval", self.staleness_interval),
            ("default_timeout", self.default_timeout),
            ("timeout_max", self.timeout_max),
            ("shutdown_timeout", self.shutdown_timeout),
            ("watch_progress_interval", self.watch_progress_interval),
            ("token_ttl", self.token_ttl),
            ("history_kept", self.history_kept),
            ("backup_every", self.backup_every),
        ];
        match durations.into_iter().find(|(_, duration)| *duration > DURATION_MAX) {
            Some((field, duration)) => Err(format!("{field} is {duration:?}: it must be at most 100 years")),
            None => Ok(()),
        }
    }

    fn check_relations(&self) -> Result<(), String> {
        if self.election_timeout_min < self.heartbeat * 3 {
            return Err(format!(
                "election_timeout_min is {:?}: it must be at least three times the heartbeat of {:?}",
                self.election_timeout_min, self.heartbeat
            ));
        }
        if self.election_timeout_max <= self.election_timeout_min {
            return Err(format!(
                "election_timeout_max is {:?}: it must exceed election_timeout_min ({:?})",
                self.election_timeout_max, self.election_timeout_min
            ));
        }
        if !(0.0..0.5).contains(&self.clock_drift_max) {
            return Err(format!(
                "clock_drift_max is {}: it must be at least 0 and below 0.5",
                self.clock_drift_max
            ));
        }
        if self.lease(self.promise()).is_zero() {
            return Err(format!(
                "lease_margin is {:?}: it must be shorter than the lease",
                self.lease_margin
            ));
        }
        if let Some(min) =
            self.history_kept_min.filter(|min| *min > self.history_kept && !self.history_kept.is_zero())
        {
            return Err(format!(
                "history_kept_min is {min:?}: it must not exceed history_kept ({:?})",
                self.history_kept
            ));
        }
        let largest = self.limits.request_bytes_min();
        if self.limits.request_bytes_max < largest {
            return Err(format!(
                "limits.request_bytes_max is {}: it must cover the largest key and value ({largest} bytes)",
                self.limits.request_bytes_max
            ));
        }
        Ok(())
    }

    /// Returns how long this member refuses to vote for another candidate after a message from its
    /// leader.
    ///
    /// ```
    /// # use quorate_config as quorate;
    /// use quorate::Config;
    ///
    /// let config = Config::standalone("data");
    /// assert_eq!(config.promise(), config.election_timeout_max);
    /// ```
    pub fn promise(&self) -> Duration {
        self.election_timeout_max
    }

    /// Returns how long a leader may serve reads from its lease after sending a message that a
    /// quorum acknowledged. `promise` is the shortest [`Config::promise`] that the leader has recorded, including its own.
    ///
    /// ```
    /// # use quorate_config as quorate;
    /// use quorate::Config;
    ///
    /// // The lease ends before a follower can vote for another leader.
    /// let config = Config::standalone("data");
    /// assert!(config.lease(config.promise()) < config.promise());
    /// ```
    pub fn lease(&self, promise: Duration) -> Duration {
        promise.mul_f64(1.0 - self.clock_drift_max).saturating_sub(self.lease_margin)
    }

    /// Returns how long a restarted member must not vote, because it has forgotten when it made its
    /// last promise. `promise` is the longest promise that it may have made.
    ///
    /// ```
    /// # use quorate_config as quorate;
    /// use quorate::Config;
    ///
    /// let config = Config::standalone("data");
    /// assert!(config.vote_guard(config.promise()) > config.promise());
    /// ```
    pub fn vote_guard(&self, promise: Duration) -> Duration {
        promise.mul_f64(1.0 + self.clock_drift_max) + self.lease_margin
    }
}

/// Returns the error for a start that has failed because of a setting.
pub fn blame_setting(why: impl std::fmt::Display) -> Error {
    StartCause::Settings.because(format!("configuration: {why}")).into()
}

/// Returns the error for a data directory that does not fit the settings, or that the member may not write.
pub fn blame_data_dir(why: impl std::fmt::Display) -> Error {
    StartCause::DataDir.because(format!("data_dir: {why}")).into()
}

/// Adds the remedy to an error from listening on an address. `setting` names the one that overrides it.
pub fn explain_listening(error: io::Error, setting: &str) -> io::Error {
    let why = match error.kind() {
        ErrorKind::AddrInUse => {
            "the address is in use: stop the program that has it, or choose another port".into()
        }
        ErrorKind::AddrNotAvailable => {
            format!("it is not an address of this machine: set {setting} to one that is, or to 0.0.0.0:PORT")
        }
        ErrorKind::PermissionDenied => "permission denied: choose a port above 1023".into(),
        _ if error.raw_os_error().is_none() => {
            format!("its host name is unknown here: correct it, or set {setting} to 0.0.0.0:PORT ({error})")
        }
        _ => return error,
    };
    io::Error::new::<String>(error.kind(), why)
}

fn at_least<T: PartialOrd + Debug>(field: &str, value: T, least: T) -> Result<(), String> {
    if value < least {
        return Err(format!("{field} is {value:?}: it must be at least {least:?}"));
    }
    Ok(())
}
