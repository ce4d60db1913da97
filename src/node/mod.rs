//! One member of a cluster, embedded in this process.
//!
//! | to follow | start at |
//! |---|---|
//! | a read | `kv`, then `read` (how each consistency level is proved) |
//! | a write | `write` (validation, admission, and the proposal, here or at the leader) |
//! | a transaction that only reads, or a write with a large answer | `txn` |
//! | startup | `start`, then `data_dir` (a new cluster, a new member, a restart, a wiped disk, a restore) |
//! | who leads, and a leadership transfer | `leader` |
//! | membership changes | `members` |
//! | client leases, and their expiry | `leases` |
//! | a client that waits for a lock | `lock_calls` |
//! | users, permissions and tokens | `auth` |
//! | logins and passwords | `login` |
//! | backups, and their schedule | `backup` |
//! | compaction, snapshots and disk space | `maintenance` |
//! | what the metrics report | `status` and `measures` |
//! | shutdown | `shutdown` |

mod admission;
mod applied;
mod auth;
mod backup;
mod call;
mod data_dir;
mod etcd;
mod health;
mod kv;
mod leader;
mod leases;
mod lifecycle;
mod lock_calls;
pub(crate) mod login;
mod maintenance;
mod measures;
mod members;
mod peers;
mod read;
mod shutdown;
mod start;
mod status;
mod txn;
mod watches;
mod write;

use std::{
    future::Future,
    sync::{Arc, Weak},
    time::Duration,
};

use quorate_client::{
    api::{Api, KvApi, LeaseApi},
    env::Env,
};
use quorate_store::state::{Caller, ReadError, StateReader, View};
use quorate_types::{
    CallOptions, ClusterId, Error, Grant, Header, Limits, NodeId, Txn, TxnResult, WriteAnswer,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::error;

pub use self::admission::{Load, Origin, QueueLoad};
pub use self::auth::root_reset::reset_root_password;
pub(crate) use self::auth::{Expiry, TokenInUse};
pub use self::backup::ScheduledBackups;
pub use self::data_dir::disaster_recovery::Survivor;
#[cfg(feature = "cli")]
pub(crate) use self::data_dir::identity::IDENTITY;
pub use self::data_dir::restore_backup::{RestorePoint, RestoredCluster, inspect_backup, restore};
pub use self::data_dir::stores::{Disks, FreeSpace, Stores};
pub(crate) use self::leases::Renewal;
pub(crate) use self::read::pairs::{Fetched, PairReader};
pub use self::status::{StateHash, Status};
pub(crate) use self::txn::{only_delete, only_put, only_range};
pub use self::watches::{RevisionLimit, WatchOutputs};
use self::{
    admission::Admission,
    applied::ApplyProgress,
    backup::Backups,
    call::Call,
    data_dir::{bootstrap::Bootstrap, identity::DataDir},
    leader::contact::LeaderContact,
    leases::deadlines::Deadlines,
    lifecycle::Lifecycle,
    lock_calls::LockCalls,
    login::Logins,
    read::index::ReadIndex,
};
pub use crate::raft::format::LOG_FORMAT;
pub use crate::raft::health::{Sickness, SicknessCause};
use crate::{
    audit::{AuditLog, AuditedCall},
    config::Config,
    raft::{
        log_store::LogStore,
        members::Members,
        peer_clients::PeerClients,
        read_lease::ReadLeases,
        snapshots::SnapshotStore,
        space::{DiskSpace, FollowerSpace},
        state_machine::Applier,
        types::Raft,
    },
    telemetry::{measures::Measures, stages::Stages, trace::Tracer},
    transport::{Acceptor, Connections},
    watch::Hub,
};

/// One member of a cluster, running in this process. Cheap to clone; all clones refer to the same member.
/// It runs until [`Node::shutdown`].
///
/// ```no_run
/// # async fn example() -> Result<(), quorate::Error> {
/// let node = quorate::Node::start(quorate::Config::standalone("data")).await?;
/// node.put("greeting", "hello").await?;
/// let answer = node.get("greeting").await?;
/// println!("{:?}", answer.value());
/// node.shutdown().await
/// # }
/// ```
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
    /// The sender of the requests that are made through this handle.
    origin: Origin,
    caller: Caller,
    /// The client's call, if the member has an audit log.
    audited: Option<Arc<AuditedCall>>,
}

/// The components of a member. The methods that use a component are in that component's file.
struct Inner {
    config: Config,
    env: Env,
    cluster_id: ClusterId,
    dir: Arc<DataDir>,
    bootstrap: Arc<Bootstrap>,
    raft: Raft<Applier>,
    log: LogStore,
    snapshots: Arc<SnapshotStore>,
    peer_clients: Arc<PeerClients>,
    /// Accepts the TLS connections of peers, if they use TLS.
    peer_tls: Option<Arc<Acceptor>>,
    peer_connections: Arc<Connections>,
    members: Arc<Members>,
    state: StateReader,
    applied: ApplyProgress,
    read_index: ReadIndex,
    read_leases: Arc<ReadLeases>,
    admission: Admission,
    logins: Logins,
    audit_log: Option<Arc<AuditLog>>,
    /// Client lease deadlines, tracked while this member is the leader.
    deadlines: Arc<Deadlines>,
    lock_calls: LockCalls,
    watches: Hub,
    backups: Backups,
    /// This member's free disk space.
    space: Arc<DiskSpace>,
    /// The followers' free disk space, tracked while this member is the leader.
    followers: Arc<FollowerSpace>,
    defragmenter: maintenance::disk::reclaim::Defragmenter,
    health: Arc<crate::raft::health::Health>,
    vitals: health::Vitals,
    lifecycle: Lifecycle,
    contact: LeaderContact,
    stages: Arc<Stages>,
    measures: Measures,
    tracer: Tracer,
}

/// A handle that does not keep a stopped member's files open.
#[derive(Clone, Debug)]
pub(crate) struct WeakNode(Weak<Inner>);

impl WeakNode {
    /// Returns the member, unless it has been shut down.
    pub fn running(&self) -> Option<Node> {
        let node = Node::trusted(self.0.upgrade()?);
        (!node.stopping().is_cancelled()).then_some(node)
    }
}

impl Node {
    /// Returns a handle for the embedding program or the member itself.
    fn trusted(inner: Arc<Inner>) -> Node {
        Node { inner, origin: Origin::Program, caller: Caller::Trusted, audited: None }
    }

    pub(crate) fn downgrade(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.inner))
    }

    /// Returns a token that is cancelled once a shutdown has drained the requests.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.inner.lifecycle.stopping()
    }

    /// Returns a handle for the requests of one client, which get its permissions and its fair share.
    pub(crate) fn on_behalf_of(&self, origin: Origin, caller: Caller) -> Node {
        Node { inner: self.inner.clone(), origin, caller, audited: None }
    }

    /// Makes the audit log attribute this handle's requests to a client's call.
    pub(crate) fn audited_as(mut self, call: Option<&Arc<AuditedCall>>) -> Node {
        self.audited = call.cloned();
        self
    }

    pub(crate) fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.inner.audit_log.as_ref()
    }

    fn begin(&self, options: CallOptions) -> Call {
        Call { caller: self.caller.clone(), ..self.inner.begin(options, self.origin) }
    }

    /// This member's id.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let is_leader = node.status().await.leader_id == Some(node.id());
    /// println!("member {} is the leader: {is_leader}", node.id());
    /// # Ok(()) }
    /// ```
    pub fn id(&self) -> NodeId {
        self.inner.config.id
    }

    /// The limits on requests.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, document: Vec<u8>) -> Result<(), quorate::Error> {
    /// for (index, part) in document.chunks(node.limits().value_bytes_max).enumerate() {
    ///     node.put(format!("document/{index:04}"), part.to_vec()).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn limits(&self) -> &Limits {
        &self.inner.config.limits
    }

    /// The configuration that this member was started with.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let config = node.config();
    /// println!("peers reach this member at {}", config.advertised().peer);
    /// # Ok(()) }
    /// ```
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Returns a response header with this member's current term, revision and applied index.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let header = node.header("health-check");
    /// println!("at revision {} in term {}", header.revision, header.term);
    /// # Ok(()) }
    /// ```
    pub fn header(&self, request_id: &str) -> Header {
        self.inner.header(request_id.to_owned(), &self.inner.state.view())
    }

    /// Subscribes to this member's readiness. The value becomes true once the member has recovered and a
    /// quorum has confirmed its position, and false when the member fails or shuts down. To wait
    /// once, use [`Node::ready`].
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if node.readiness().wait_for(|ready| *ready).await.is_ok() {
    ///     println!("member {} is ready", node.id());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.inner.lifecycle.readiness()
    }

    /// Whether this member was removed from its cluster. A removed member counts as failed and cannot be
    /// restarted.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// node.failed().await;
    /// let can_restart = !node.is_removed();
    /// # Ok(()) }
    /// ```
    pub fn is_removed(&self) -> bool {
        self.inner.bootstrap.identity().is_some_and(|own| own.removed)
    }

    /// Resolves with the reason if this member fails. From then on it serves nothing and takes no part in
    /// the cluster. The application should shut it down and restart it once the cause is fixed.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let reason = node.failed().await;
    /// eprintln!("the member failed: {reason}");
    /// node.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        let (dir, failure) = (self.inner.dir.clone(), self.inner.lifecycle.failure());
        async move { dir.explain(failure.await) }
    }
}

// The request methods: `get`, `put`, `txn`, `lock`, `watch` and the others.
quorate_client::request_methods!(Node);

impl Api for Node {
    fn env(&self) -> &Env {
        &self.inner.env
    }

    fn lock_permits_max(&self) -> u32 {
        self.inner.config.limits.lock_permits_max
    }

    fn fails_over(&self) -> bool {
        false
    }

    fn effective_timeout(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.inner.config.default_timeout).min(self.inner.config.timeout_max)
    }

    fn confirm_ready(&self) -> bool {
        self.inner.lifecycle.is_ready()
    }

    async fn leased_txn(&self, grant: Grant, txn: Txn) -> Result<WriteAnswer<TxnResult>, Error> {
        let (grant, txn) =
            (self.grant(grant, CallOptions::default()), self.txn_with(txn, CallOptions::default()));
        if self.inner.leads() {
            return tokio::join!(biased; grant, txn).1;
        }
        // Two writes that are forwarded at once can reach the leader in either order.
        grant.await?;
        txn.await
    }
}

impl Inner {
    fn begin(&self, options: CallOptions, origin: Origin) -> Call {
        Call::begin(options, origin, &self.config, &self.env)
    }

    /// Begins an internal call.
    fn begin_internal(&self, timeout: Duration) -> Call {
        self.begin(CallOptions { timeout: Some(timeout), ..CallOptions::default() }, Origin::Program)
    }

    fn header(&self, request_id: String, view: &View) -> Header {
        Header {
            cluster_id: self.cluster_id,
            member_id: self.config.id,
            term: self.term(),
            revision: view.revision,
            applied_index: view.applied.map_or(0, |at| at.index),
            request_id,
        }
    }

    /// Converts a read error. If the state is damaged, the member fails.
    fn unreadable(&self, error: ReadError) -> Error {
        if let ReadError::Broken(corruption) = &error {
            self.lifecycle.fail(&corruption.to_string());
        }
        error.into()
    }

    /// Permanently stops serving after a failure, and shuts down Raft on this member, so that the other
    /// members elect a new leader if necessary.
    fn stop_serving(&self, reason: &str) {
        self.watches.close(Error::Stopped(reason.to_owned()));
        self.admission.close();
        let raft = self.raft.clone();
        // This runs in its own task, because the caller may be a task that Raft waits for.
        self.lifecycle.spawn_last("raft shutdown", async move {
            if let Err(error) = raft.shutdown().await {
                error!(%error, "raft did not shut down cleanly");
            }
            None
        });
    }
}

#[cfg(all(test, feature = "cli"))]
mod tests;
