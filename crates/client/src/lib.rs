//! The Rust client for Quorate, an embedded, replicated key-value store.
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate_client::Error> {
//! use quorate_client::Client;
//! let client = Client::connect(["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"])?;
//! client.put("greeting", "hello").await?;
//! let answer = client.get("greeting").await?;
//! println!("{:?}", answer.value());
//! # Ok(()) }
//! ```
//!
//! `quorate::Node`, a member embedded in your program, has the same request methods.
//!
//! The client finds the leader, spreads reads over the members, and retries with backoff until the call's
//! deadline. A retry never weakens the consistency level of a read. Writes carry a sequence number from a
//! session that the client opens automatically, so a retried write is applied once. Without sessions
//! ([`ClientBuilder::sessions`]), a write whose outcome is unknown is not retried: its error reports
//! [`Error::maybe_committed`].
//!
//! If a member is silent, a call that is safe to repeat is *hedged*: it also goes to another member, and the first
//! definite answer wins.
//!
//! A client binds to the first cluster that serves. It checks each new connection before it sends a request, and
//! fails with [`Error::WrongCluster`] if all its endpoints lead to another cluster. One reachable endpoint is enough,
//! also if it is a load balancer or a tunnel.

// A module uses only the modules below it, also within a folder. `tests/it/tidy/layers.rs` has the order, and checks it.
//
// 1. The whole client: `Client` and its methods. `requests` builds the calls, and `remote` hands them to `rpc` and `watch`. `call`
//    has the retry loop, hedges, logins and exactly-once writes.
// 2. The *parts* of a client, none of which knows the `Client`. `connection` is one connection to a member. The lower
//    modules of `call`, such as `retry`, `breaker` and `routing`, decide when to try again, and at which member.
// 3. What is built on any store, so that it also runs on an embedded node: `recipes` (locks and elections) and `mirror`.
// 4. What every store has: its `backend`, and the traits of `api` on top of that. `env`, `tls` and `pb` come
//    from `quorate-common`, because members use them too.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod abandoned;
mod any_store;
pub mod api;
#[doc(hidden)]
pub mod backend;
mod call;
mod connection;
mod credentials;
mod holders;
mod mirror;
pub mod recipes;
mod remote;
pub mod requests;
mod rpc;
mod streams;
mod turns;
mod variables;
mod watch;
#[doc(hidden)]
pub mod zone;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_common::{
    env::{Env, Net, srv_name},
    tls::TlsNet,
};
use tokio::{sync::Notify, time::Instant};

pub use self::any_store::AnyStore;
#[doc(inline)]
pub use self::api::{AuthApi, KvApi, LeaseApi, WatchApi, WatchStream};
pub use self::credentials::Credentials;
pub use self::mirror::{Mirror, Snapshot};
#[cfg(feature = "serde")]
pub use self::requests::typed;
pub use self::requests::{GetAnswer, Store};
pub use self::rpc::backup::{BackupAnswer, BackupStream};
pub use self::streams::{ScanAnswer, ScanStream};
#[doc(hidden)]
pub use self::{
    call::{retry::unreachable, session, uploads},
    requests::{
        cut_reads::txn_with_all_pairs,
        ttl_put::{TtlPut, put_with_ttl},
    },
};
pub use bytes::Bytes;
#[doc(inline)]
pub use quorate_common::tls::{TlsFiles, TlsPem};
#[doc(inline)]
pub use quorate_types::{
    Access, Acquire, Alarm, AuthChange, AuthStatus, CallOptions, ClusterId, Compare, CompareTarget,
    Consistency, Delete, DeleteResult, ElectionLeader, Error, Evidence, FIRST_REVISION, Grant, Granted,
    Guard, Header, Held, IntoBytes, KeptAlive, KeyRange, KeyValue, LeaderHint, LeaseId, LeaseInfo, LeaseList,
    LeaseOwner, LeaseSummary, Level, Limit, Limits, LockEntry, LockMode, LockProgress, LockState, Mechanism,
    MemberChange, MemberRole, NewMember, NodeId, Op, OpResult, Operator, Permission, Put, ROOT, Range,
    RangeAnswer, RangeResult, Refusal, Revision, Revoked, Role, Route, SESSION_RESPONSES_MAX, Scan, Secret,
    SessionSeq, SortBy, StartCause, StartError, Txn, TxnResult, User, Waited, Watch, WatchEvent, WatchUpdate,
    WorkError, WriteAnswer, WriteEvidence, bytes,
};

/// The errors of all calls.
pub mod error {
    pub use quorate_types::{Error, LeaderHint};
}

/// The protobuf types of the public API, generated from `proto/quorate/v1`. A later release can add fields to them.
pub mod pb {
    #[doc(inline)]
    pub use quorate_common::pb::v1;
}

use self::{
    abandoned::Abandoned,
    backend::DEFAULT_TIMEOUT,
    call::{
        login::Tokens, outage::Outage, retry::RetryBudget, routing::ClusterView, session::Sessions,
        srv::SrvRecords, uploads::Uploads,
    },
    rpc::renewals::Renewals,
    turns::Turns,
    watch::WatchStreams,
};

/// The number of retries at full speed, unless the client sets a budget.
const DEFAULT_RETRY_BUDGET: u32 = 50;

/// The maximum number of configured endpoints.
const ENDPOINTS_MAX: usize = 64;

/// A client for one cluster. Clones are cheap and share connections, session, token and retry budget.
///
/// Calls need a tokio runtime. A call begins when it is first polled. `docs/library.md` says which calls then go on by themselves.
/// Dropping its future cancels it, but a write that was sent may still be applied.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::Client;
///
/// let client = Client::connect(["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"])?;
/// client.put("greeting", "hello").await?;
/// let answer = client.get("greeting").await?;
/// println!("{:?} from the cluster at {:?}", answer.value(), client.endpoints());
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    settings: ClientBuilder,
    net: Arc<dyn Net>,
    budget: RetryBudget,
    outage: Outage,
    tokens: Tokens,
    sessions: Sessions,
    uploads: Uploads,
    renewals: Renewals,
    update_turns: Turns,
    abandoned: Abandoned,
    watch_streams: WatchStreams,
    /// Counts the `KvApi` calls in flight: each holds a clone.
    kv_calls: Arc<()>,
    view: Mutex<ClusterView>,
    /// The endpoints of the form `srv:NAME`. A task that locks `view` too must lock that first.
    srv_names: BTreeMap<String, Mutex<SrvRecords>>,
    /// Whether more than one endpoint is configured, or SRV records may list more.
    has_several_endpoints: bool,
    /// Notified whenever a member is found silent.
    found_silent: Arc<Notify>,
    /// Whether the member list has ever been requested.
    has_listed: AtomicBool,
    /// When the member list was last requested.
    refreshed: Mutex<Instant>,
    /// When the last round-trip time measurement began.
    measured: Mutex<Option<Instant>>,
}

/// Configures a [`Client`].
///
/// ```no_run
/// # async fn example() -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::Client;
///
/// let client = Client::builder(["10.0.0.1:7401", "10.0.0.2:7401"])
///     .timeout(Duration::from_secs(2))
///     .connect_timeout(Duration::from_millis(300))
///     .retry_budget(10)
///     .sessions(false)
///     .build()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    cluster_id: Option<ClusterId>,
    timeout: Duration,
    connect_timeout: Duration,
    retry_budget: Option<u32>,
    sessions: bool,
    is_confined: bool,
    pipeline_above: usize,
    tls: Option<Tls>,
    credentials: Option<Credentials>,
    env: Env,
}

#[derive(Clone)]
enum Tls {
    Files(TlsFiles),
    Pem(TlsPem),
}

impl ClientBuilder {
    /// Starts with the default settings. Each endpoint is the `host:port` of a member, with or without
    /// `http://` or `https://`, or a list of them. The client discovers the remaining members through these
    /// endpoints.
    ///
    /// `srv:NAME` stands for the targets of that name's DNS SRV records. Calls look them up, and do so again when an
    /// endpoint fails. A failed lookup counts as an outage.
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> ClientBuilder {
        ClientBuilder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            cluster_id: None,
            timeout: DEFAULT_TIMEOUT,
            connect_timeout: Duration::from_secs(1),
            retry_budget: None,
            sessions: true,
            is_confined: false,
            pipeline_above: 0,
            tls: None,
            credentials: None,
            env: Env::real(),
        }
    }

    /// Uses only the cluster with this id, which every [`Header`] has. Endpoints of other clusters are skipped, and calls
    /// fail with [`Error::WrongCluster`] if no other is left. A restored cluster has a new id.
    ///
    /// By default, the client keeps to the cluster that responds first. If another cluster has taken over one of the
    /// addresses, that can be the wrong one, where a lock is free although someone holds it.
    pub fn cluster_id(mut self, id: impl Into<Option<ClusterId>>) -> ClientBuilder {
        self.cluster_id = id.into();
        self
    }

    /// Sets the timeout for calls that do not specify their own. It includes all retries. Default: 5 s.
    pub fn timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.timeout = timeout;
        self
    }

    /// Sets the timeout for each connection attempt. It does not include the lookup of the name. Default: 1 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> ClientBuilder {
        self.connect_timeout = timeout;
        self
    }

    /// Sets the retry budget shared by all calls: each retry spends one token, and every fifth answered call
    /// refunds one. Without a token, a call fails, so 0 disables retries, and hedges too. By default, calls are retried until their
    /// deadline, and more slowly once 50 tokens are spent.
    pub fn retry_budget(mut self, retries: u32) -> ClientBuilder {
        self.retry_budget = Some(retries);
        self
    }

    /// Enables exactly-once writes. The first write opens a session, and each write can then be retried after
    /// any error. A program that makes a single write can disable sessions to save two log entries. Default:
    /// true.
    pub fn sessions(mut self, sessions: bool) -> ClientBuilder {
        self.sessions = sessions;
        self
    }

    /// Sends key-value calls over shared streams (`Kv.Pipeline`) while at least this many
    /// are in flight. This saves most of the cost of a gRPC call, and guarantees and errors stay the same. Requests
    /// above 16 KiB, and those that can return several pairs, are always sent as separate calls. So are gets while
    /// values above 64 KiB arrive, and writes never wait behind a get.
    ///
    /// The default, 0, always pipelines. `usize::MAX` never does, which suits a proxy that buffers whole requests.
    pub fn pipeline_above(mut self, calls: usize) -> ClientBuilder {
        self.pipeline_above = calls;
        self
    }

    /// Encrypts all connections. Each member's certificate must be signed by the CA and valid for the host in
    /// its endpoint. The client's own certificate is needed only if the members require one. Relative paths
    /// refer to the working directory at the time of this call. Default: no encryption.
    ///
    /// ```no_run
    /// # use quorate_client as quorate;
    /// use quorate::{Client, TlsFiles};
    /// let files = TlsFiles { ca: "certs/ca.pem".into(), ..TlsFiles::default() };
    /// let client = Client::builder(["db1.example.com:7401"]).tls(files).build();
    /// ```
    pub fn tls(mut self, files: impl Into<Option<TlsFiles>>) -> ClientBuilder {
        self.tls = files.into().map(TlsFiles::with_absolute_paths).map(Tls::Files);
        self
    }

    /// Uses TLS like [`ClientBuilder::tls`], with certificates from memory.
    ///
    /// ```no_run
    /// # fn example(ca: String, cert: String, key: String) {
    /// # use quorate_client as quorate;
    /// use quorate::{Client, TlsPem};
    /// let client = Client::builder(["db1:7401"]).tls_pem(TlsPem::new(ca).identity(cert, key)).build();
    /// # }
    /// ```
    pub fn tls_pem(mut self, pem: TlsPem) -> ClientBuilder {
        self.tls = Some(Tls::Pem(pem));
        self
    }

    /// Names the client's user with a password or a token, which take precedence over a certificate. They do no
    /// harm while authentication is off, so give them to all clients before enabling it. Without
    /// [`tls`](ClientBuilder::tls), they cross the network unencrypted. Default: none.
    pub fn credentials(mut self, credentials: impl Into<Option<Credentials>>) -> ClientBuilder {
        self.credentials = credentials.into();
        self
    }

    /// Builds the client. It connects when it is first used.
    ///
    /// # Errors
    /// `Invalid` if there is no endpoint, one is not an address, its scheme contradicts the TLS setting, or
    /// the TLS files or the credentials cannot be used; `TooLarge` for more than 64 endpoints.
    pub fn build(self) -> Result<Client, Error> {
        let mut unique = Vec::new();
        for endpoint in self.endpoints.iter().flat_map(|list| quorate_types::input::Address::split_list(list))
        {
            let endpoint = connection::plain_address(endpoint, self.tls.is_some())?;
            if !unique.contains(&endpoint) {
                unique.push(endpoint);
            }
        }
        if unique.is_empty() {
            return Err(Error::Invalid("no endpoints specified".into()));
        }
        if self.cluster_id == Some(0) {
            return Err(Error::Invalid("no cluster has the id 0".into()));
        }
        if unique.len() > ENDPOINTS_MAX {
            return Err(Error::too_large(Limit::Endpoints, ENDPOINTS_MAX, unique.len()));
        }

        let (names, addresses): (Vec<_>, Vec<_>) = unique.into_iter().partition(|it| srv_name(it).is_some());
        let start = self.env.random() as usize;
        let net = match self.tls.clone() {
            Some(tls) => {
                let net = match tls {
                    Tls::Files(files) => TlsNet::new(self.env.net(), files),
                    Tls::Pem(pem) => pem.secure(self.env.net()),
                };
                Arc::new(net.map_err(|why| Error::Invalid(format!("TLS: {why}")))?)
            }
            None => self.env.net(),
        };
        let inner = Inner {
            net,
            has_listed: AtomicBool::new(false),
            budget: RetryBudget::new(self.retry_budget.unwrap_or(DEFAULT_RETRY_BUDGET)),
            outage: Outage::new(),
            tokens: Tokens::new(self.credentials.clone())?,
            sessions: Sessions::default(),
            uploads: Uploads::default(),
            renewals: Renewals::default(),
            update_turns: Turns::default(),
            abandoned: Abandoned::default(),
            watch_streams: WatchStreams::default(),
            kv_calls: Arc::default(),
            has_several_endpoints: addresses.len() > 1 || !names.is_empty(),
            srv_names: names.into_iter().map(|name| (name, Mutex::default())).collect(),
            found_silent: Arc::default(),
            view: Mutex::new(
                ClusterView::new(addresses, start).confined(self.is_confined).of_cluster(self.cluster_id),
            ),
            refreshed: Mutex::new(Instant::now()),
            measured: Mutex::default(),
            settings: self,
        };
        Ok(Client { inner: Arc::new(inner) })
    }
}

impl Client {
    /// Creates a client with the default settings. Each endpoint is the `host:port` of a member, or `srv:NAME`.
    /// The client connects when it is first used.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::Client;
    ///
    /// // If the cluster is unreachable, the first request fails rather than this call.
    /// let client = Client::connect("10.0.0.1:7401,10.0.0.2:7401".split(','))?;
    /// client.get("greeting").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`ClientBuilder::build`].
    pub fn connect<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client, Error> {
        ClientBuilder::new(endpoints).build()
    }

    /// Begins a client with other settings than the defaults, such as TLS, credentials or a timeout. The endpoints are
    /// those of [`Client::connect`].
    pub fn builder<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> ClientBuilder {
        ClientBuilder::new(endpoints)
    }

    /// The configured endpoints, without duplicates. Once a call has looked up `srv:NAME`, its targets take its place.
    pub fn endpoints(&self) -> Vec<String> {
        let view = self.view();
        let configured = view.listed().filter(|endpoint| endpoint.is_configured());
        configured.map(|endpoint| endpoint.name().to_owned()).chain(self.names_without_targets()).collect()
    }

    fn plain_address(&self, endpoint: &str) -> Result<String, Error> {
        connection::plain_address(endpoint, self.inner.settings.tls.is_some())
    }

    fn view(&self) -> MutexGuard<'_, ClusterView> {
        self.inner.view.lock()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}

// For the simulator and the Python package.
#[doc(hidden)]
impl ClientBuilder {
    /// Replaces the clock, network and randomness, for simulations. Default: [`Env::real`].
    pub fn env(mut self, env: Env) -> ClientBuilder {
        self.env = env;
        self
    }

    /// Tells the client that it can reach only the member at its one endpoint. The Python package uses this for the
    /// workers that share a member.
    pub fn confined(mut self) -> ClientBuilder {
        self.is_confined = true;
        self
    }
}

#[cfg(test)]
mod tests;
