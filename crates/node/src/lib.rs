//! One member of a cluster: it turns requests into log entries and proven reads.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! A [`Node`] connects Raft (`quorate-raft`), the data (`quorate-store`) and the watches (`quorate-watch`). It
//! decodes no client's messages. `quorate-api` calls its methods for clients, and [`Embedded`] for an embedding program, so both
//! get the same guarantees. The methods in `requests::etcd` add the writes whose rules differ in etcd's API.
//!
//! # Writes
//!
//! A write is validated, and then takes a *permit*. Permits bound the work in flight, so that an overloaded member
//! refuses a request at once instead of letting all requests time out. The leader *proposes* the write as a log entry,
//! and a follower forwards it to the leader. The response is the result of applying that entry.
//!
//! A write can fail in two ways, and this crate never confuses them. If the write certainly did not reach a log, it is
//! safe to send again. Otherwise its outcome is *unknown*, because a later leader may still commit it.
//!
//! # Reads
//!
//! Every member reads from its own state, which may be behind. The *consistency level* says what the member must
//! prove first. For a linearizable read, the member obtains a *read index*: the commit position of a leader that a
//! quorum has confirmed since the read began. Once the member has applied that position, its state includes every
//! write that was acknowledged before the read. Other levels rely on a read lease, or accept a bounded age. The
//! response carries the proof as its *evidence*. A member that has no proof returns an error.
//!
//! # Time
//!
//! The state has no clock, because all members must reach the same result. So the leader alone tracks the deadlines
//! of client *leases*, and proposes an entry when one expires. A lock is a key with a lease, which is how a dead
//! holder loses it.
//!
//! # Starting and stopping
//!
//! Raft is safe only if a voter remembers its votes and its log. Before Raft starts, the member therefore checks that
//! its data directory is its own, and that nothing acknowledged is missing. A damaged state is rebuilt from the
//! snapshot and the log, but a member with a damaged log refuses to run.
//!
//! Background tasks are supervised. If one ends unexpectedly, or the disk fails, the member stops serving and the
//! others continue without it.
//!
//! # Layers
//!
//! A module uses only the modules below it. `tests/it/tidy/layers.rs` has the order, and checks it.
//!
//! 1. The whole member: [`Node`], its `requests`, and `start`. `embedded` repeats requests for an embedding program.
//! 2. The *parts*, such as `write`, `read` and `leases`. Each has private fields, and a constructor that adds its
//!    background tasks. No part knows the `Node`.
//! 3. What the parts share: the `handles` to the log, the state and the peers, and the context of a `call`.
//!
//! # Where to look
//!
//! | to follow | start at |
//! |---|---|
//! | a read | `requests::range`, then `read` (how each consistency level is proved) |
//! | a write | `requests::write` (validation and admission), then `write` (the proposal, here or at the leader) |
//! | a call of the embedding program, during a failover | `embedded` |
//! | a transaction that only reads, or a write with a large answer | `requests::txn` |
//! | a call on a member that stands aside or has ended | `requests::state` |
//! | startup | `start`, then `data_dir` (a restart, a restore) |
//! | a new cluster, a new member, a wiped disk, a copy, or two clusters on one list | `identity` |
//! | who leads, and a leadership transfer | `leader` |
//! | membership changes | `members` |
//! | client leases, and their expiry | `leases` and `deadlines` |
//! | a client that waits for a lock | `requests::locks`, then `lock_calls` |
//! | users, permissions and tokens | `auth` |
//! | logins and passwords | `login` |
//! | backups, and their schedule | `backup` |
//! | compaction, snapshots and disk space | `capacity` |
//! | comparing the members' states | `divergence` |
//! | what the metrics report | `status` and `measures` |
//! | shutdown | `shutdown` |
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod admission;
mod applied;
mod auth;
mod backup;
mod base;
mod call;
mod capacity;
mod data_dir;
mod deadlines;
mod divergence;
mod embedded;
mod fitness;
mod handles;
mod health;
mod identity;
mod leader;
mod leases;
mod lifecycle;
mod listeners;
mod lock_calls;
pub mod login;
mod measures;
mod members;
mod peer_port;
mod peers;
mod read;
mod requests;
mod shutdown;
mod simulation;
mod start;
mod start_error;
mod status;
mod thread_safe;
mod ticker;
mod write;

use std::{
    future::Future,
    sync::{Arc, Weak},
};

use quorate_audit::{AuditLog, AuditedCall};
use quorate_config::Config;
use quorate_raft::{
    health::Health, log_store::LogStore, members::Members, peer_clients::PeerClients, peers::Peers,
    read_lease::ReadLeases, snapshots::SnapshotStore, space::DiskSpace, state_machine::Applier, types::Raft,
};
use quorate_store::state::{Caller, StateReader, View};
use quorate_telemetry::error;
use quorate_transport::{Acceptor, Connections};
use quorate_types::{CallOptions, ClusterId, Error, Header, Limits, NodeId};
use quorate_watch::Hub;
use tokio::{runtime::Handle, sync::watch};
use tokio_util::sync::CancellationToken;

pub use self::admission::{Load, QueueLoad};
pub use self::auth::root_reset::reset_root_password;
pub use self::auth::{Expiry, TokenInUse};
pub use self::backup::ScheduledBackups;
pub use self::call::Origin;
pub use self::data_dir::contents::{IDENTITY, WORKERS_SOCKET};
pub use self::data_dir::disaster_recovery::Survivor;
pub use self::data_dir::restore_backup::{
    PreparedRestore, RESTORE_REVISION_GAP, RestorePoint, RestoredCluster, inspect_backup, restore,
};
pub use self::data_dir::sandbox::explain_tls;
pub use self::data_dir::set_aside::set_aside;
pub use self::data_dir::settings::admit;
pub use self::data_dir::stores::{Disks, FreeSpace, Stores};
pub use self::embedded::Embedded;
pub use self::leader::distance::TimeoutAdvice;
pub use self::lock_calls::OnFailure;
pub use self::peer_port::private::PeerAccess;
pub use self::requests::leases::Renewal;
pub use self::requests::maintenance::StateHash;
pub use self::requests::pairs::{Fetched, PairReader};
pub use self::requests::txn::{only_delete, only_put, only_range};
pub use self::requests::watches::{RevisionLimit, WatchOutputs};
pub use self::start::StartLink;
pub use self::start_error::{StartCause, StartError};
pub use self::status::Status;
use self::{
    admission::Admission,
    applied::ApplyProgress,
    auth::Tokens,
    backup::Backups,
    base::Base,
    call::{Call, Patience},
    capacity::Capacity,
    data_dir::identity_file::IdentityFile,
    divergence::Comparison,
    embedded::ProgramState,
    health::Monitor,
    identity::monitor::IdentityMonitor,
    leader::LeaderTracker,
    leases::Leases,
    lock_calls::LockCalls,
    login::Logins,
    members::MembershipChanges,
    read::Reads,
    thread_safe::ThreadSafe,
    write::Writes,
};
pub use quorate_identity::{Conflict, ConflictCause};
pub use quorate_raft::format::LOG_FORMAT;
pub use quorate_raft::health::{Sickness, SicknessCause};

/// A handle to a member, with the identity of the caller whose requests it carries. Cheap to clone. Applications
/// use `quorate::Node`, which wraps it and documents the public methods.
#[derive(Clone)]
pub struct Node {
    inner: ThreadSafe<Arc<Inner>>,
    /// The sender of the requests that are made through this handle.
    origin: Origin,
    caller: Caller,
    patience: Patience,
    /// The client's call, if the member has an audit log.
    audited: Option<Arc<AuditedCall>>,
}

/// The whole member, which `start::parts` puts together. A [`Node`] combines its parts to serve a request.
struct Inner {
    // The parts, from the bottom up.
    leadership: Arc<LeaderTracker>,
    identity_monitor: Arc<IdentityMonitor>,
    writes: Arc<Writes>,
    capacity: Arc<Capacity>,
    reads: Arc<Reads>,
    leases: Arc<Leases>,
    lock_calls: Arc<LockCalls>,
    changes: Arc<MembershipChanges>,
    monitor: Arc<Monitor>,
    comparison: Arc<Comparison>,

    // The handles that the requests need. The parts have their own.
    base: Arc<Base>,
    raft: Raft<Applier>,
    log: LogStore,
    state: StateReader,
    snapshots: Arc<SnapshotStore>,
    space: Arc<DiskSpace>,
    members: Arc<Members>,
    peers: Arc<Peers>,
    peer_clients: Arc<PeerClients>,
    health: Arc<Health>,
    read_leases: Arc<ReadLeases>,
    applied: Arc<ApplyProgress>,
    admission: Arc<Admission>,
    watches: Hub,
    identity: Arc<IdentityFile>,
    audit_log: Option<Arc<AuditLog>>,

    program: ProgramState,

    logins: Logins,
    /// The tokens from logins on any member that clients have presented here.
    tokens: Tokens,
    backups: Backups,
    /// Accepts the TLS connections of peers, if they use TLS.
    peer_tls: Option<Arc<Acceptor>>,
    peer_connections: Arc<Connections>,
    gate: Arc<peer_port::gate::Gate>,
}

/// A handle that does not keep a stopped member's files open.
#[derive(Clone, Debug)]
pub struct WeakNode(ThreadSafe<Weak<Inner>>);

impl WeakNode {
    /// Returns the member, unless it has been shut down.
    pub fn running(&self) -> Option<Node> {
        let node = Node::trusted(self.0.upgrade()?);
        (!node.stopping().is_cancelled()).then_some(node)
    }
}

impl Node {
    /// Returns a handle for the member itself.
    fn trusted(inner: Arc<Inner>) -> Node {
        Node {
            inner: ThreadSafe::new(inner),
            origin: Origin::Program,
            caller: Caller::Trusted,
            patience: Patience::OWN,
            audited: None,
        }
    }

    pub fn downgrade(&self) -> WeakNode {
        WeakNode(ThreadSafe::new(Arc::downgrade(&self.inner)))
    }

    /// Returns a token that is cancelled once a shutdown has drained the requests.
    pub fn stopping(&self) -> CancellationToken {
        self.inner.base.lifecycle.stopping()
    }

    /// Returns a handle for the requests of one client, which get its permissions and its fair share.
    pub fn on_behalf_of(&self, origin: Origin, caller: Caller) -> Node {
        Node { inner: self.inner.clone(), origin, caller, patience: Patience::of(origin), audited: None }
    }

    /// Makes the audit log attribute this handle's requests to a client's call.
    pub fn audited_as(mut self, call: Option<&Arc<AuditedCall>>) -> Node {
        self.audited = call.cloned();
        self
    }

    pub fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.inner.audit_log.as_ref()
    }

    fn begin(&self, options: CallOptions) -> Call {
        let base = &self.inner.base;
        let call = Call::begin(options, self.origin, self.patience, &base.config, &base.env);
        Call { caller: self.caller.clone(), end: Some(base.lifecycle.end().clone()), ..call }
    }

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.inner.base.config.id
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.inner.base.cluster_id
    }

    /// The limits on requests.
    pub fn limits(&self) -> &Limits {
        &self.inner.base.config.limits
    }

    /// The configuration that this member was started with.
    pub fn config(&self) -> &Config {
        &self.inner.base.config
    }

    /// Returns a response header with this member's current term, revision and applied index.
    pub fn header(&self, request_id: &str) -> Header {
        self.inner.header(request_id.to_owned(), &self.inner.state.view())
    }

    /// Subscribes to this member's readiness.
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.inner.base.lifecycle.readiness()
    }

    /// Whether this member was removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.inner.identity.identity().is_some_and(|own| own.removed)
    }

    /// Whether this member was removed, and should be started again so that it joins anew.
    pub fn should_rejoin(&self) -> bool {
        self.is_removed() && self.inner.identity_monitor.was_removed_while_down()
    }

    /// The conflict that this member is a part of, if there is one.
    pub fn conflict(&self) -> Option<Conflict> {
        self.inner.identity_monitor.conflict()
    }

    /// Resolves with the reason if this member fails.
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        let (dir, failure) = (self.inner.identity.dir().clone(), self.inner.base.lifecycle.failure());
        async move { dir.explain_report(failure.await).to_string() }
    }
}

// The request methods: `get`, `put`, `txn`, `lock`, `watch` and the others.
quorate_client::request_methods!(Node);

impl Inner {
    fn header(&self, request_id: String, view: &View) -> Header {
        Header {
            cluster_id: self.base.cluster_id,
            member_id: self.base.config.id,
            term: self.leadership.term(),
            revision: view.revision,
            applied_index: view.applied.map_or(0, |at| at.index),
            request_id,
        }
    }

    /// Refuses all further calls with `cause`, and ends the watches and the program's locks. Running calls may finish.
    fn close(&self, cause: Error) {
        self.base.lifecycle.end().close(cause.clone());
        self.watches.close(cause);
        self.admission.close();
    }

    /// Permanently stops serving after a failure, and shuts down Raft on this member, so that the other
    /// members elect a new leader if necessary.
    fn stop_serving(&self, reason: &str) {
        self.close(Error::Stopped(reason.to_owned()));
        if Handle::try_current().is_err() {
            // The runtime has ended, and Raft's tasks with it.
            return;
        }
        let raft = self.raft.clone();
        // This runs in its own task, because the caller may be a task that Raft waits for.
        self.base.lifecycle.spawn_last("raft shutdown", async move {
            if let Err(error) = raft.shutdown().await {
                error!(%error, "raft did not shut down cleanly");
            }
            None
        });
    }
}

#[cfg(test)]
mod tests;
