//! The public handle to an embedded member.
//!
//! `quorate-node` implements the member, and has many methods that only the APIs need. [`Node`] wraps it, so that
//! applications see only the methods that every later release must keep.

mod begin;
mod cluster;
mod data;
mod metrics;
mod probes;
mod scoped;
mod unattended;
mod users;

use std::{fmt, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use quorate_client::backend::{Backend, Handle};
use quorate_config::Config;
use quorate_node::Embedded;
pub use quorate_node::{
    Conflict, ConflictCause, Disks, FreeSpace, LOG_FORMAT, Load, Origin, QueueLoad, RestorePoint,
    RestoredCluster, RevisionLimit, ScheduledBackups, Sickness, SicknessCause, StartCause, StartError,
    StateHash, Status, Stores, Survivor, TimeoutAdvice, WORKERS_SOCKET, WatchOutputs, inspect_backup,
    reset_root_password, restore,
};
use quorate_types::{Error, Header, Limits, NodeId};
use tokio::sync::watch;

pub use self::{metrics::Metrics, probes::Verdict, scoped::ScopedNode};

/// One member of a cluster, running in this process. Cheap to clone; all clones refer to the same member.
/// It runs until [`Node::shutdown`], even if all clones are dropped. [`Node::scoped`] ties it to a scope instead.
///
/// Its requests behave like those of a `Client`, except that a `Node`:
///
/// - fails if its member stops or does not match the `Route`, where a client tries another member;
/// - fails with `Overloaded` if the cluster has too many leases, where a client retries;
/// - can `grant` a lease with `session: true`;
/// - applies the configured `limits.lock_permits_max`, where a client assumes the default;
/// - ends a watch with `prev_kv` with `TooLarge` at a very large revision;
/// - describes its own member in `status`, `members` and `state_hash`.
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
    /// The member, whose calls make one attempt. The client port and the probes use it.
    pub(crate) inner: quorate_node::Node,
    /// The same member, for the calls of the program.
    embedded: Embedded,
}

impl Handle for Node {
    fn backend(&self) -> &dyn Backend {
        &self.embedded
    }

    fn shared_backend(&self) -> Arc<dyn Backend> {
        self.embedded.shared_backend()
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id())
            .field("data_dir", &self.config().data_dir)
            .finish_non_exhaustive()
    }
}

impl Node {
    pub(crate) fn new(inner: quorate_node::Node) -> Node {
        Node { embedded: Embedded::new(inner.clone()), inner }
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
        self.inner.id()
    }

    /// Whether this member believes that it is the Raft leader. Two members can believe that at once, so use
    /// [`Node::elect`] for work that only one process may do.
    pub fn is_leader(&self) -> bool {
        self.inner.is_leader()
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
        self.inner.limits()
    }

    /// The configuration that this member was started with. Its paths are absolute.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let config = node.config();
    /// println!("peers reach this member at {}", config.advertised().peer);
    /// # Ok(()) }
    /// ```
    pub fn config(&self) -> &Config {
        self.inner.config()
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
        self.inner.header(request_id)
    }

    /// Subscribes to this member's readiness. The value becomes true once the member has recovered and a
    /// quorum has confirmed its position, and false when the member fails, shuts down, or stands aside because of a
    /// [conflict](Node::conflict). It stays true if the quorum is lost later, so use [`Node::readyz`] for a
    /// health check. To wait once, use [`Node::ready`].
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if node.readiness().wait_for(|ready| *ready).await.is_ok() {
    ///     println!("member {} is ready", node.id());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.inner.readiness()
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
        self.inner.is_removed()
    }

    /// The conflict that this member is a part of: another cluster answers on its list, or a member has writes that the
    /// others have lost. Only an operator can end it.
    ///
    /// A member that may not serve meanwhile is not [ready](Node::readiness), refuses requests with [`Error::NotReady`],
    /// and ends the guards of its locks and elections. It serves again by itself once the conflict is over.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// if let Some(conflict) = node.conflict() {
    ///     eprintln!("{:?}, and this member serves: {}. {conflict}", conflict.cause(), conflict.is_serving());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn conflict(&self) -> Option<Conflict> {
        self.inner.conflict()
    }

    /// Resolves with the reason if this member fails, or if its runtime ends. From then on it serves nothing
    /// and takes no part in the cluster. The application should shut it down and restart it once the cause is fixed.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// let reason = node.failed().await;
    /// eprintln!("the member failed: {reason}");
    /// node.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        self.inner.failed()
    }

    /// Stops the member.
    ///
    /// It first ends the work under this member's locks and elections, and hands each over as soon as its guard is
    /// dropped. A lock whose guard outlives a quarter of `shutdown_timeout` is left to expire.
    ///
    /// It then hands Raft leadership over, completes running writes, and syncs the disk. Takes at most
    /// [`Config::shutdown_timeout`](quorate_config::Config::shutdown_timeout). If you cancel this call, the shutdown goes on.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C");
    /// node.shutdown().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Stopped`] if Raft or the log did not close cleanly, or the disk was not synced in time.
    /// Acknowledged writes are safe, and the member recovers at its next start.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.stop(Ending::Shutdown).await
    }

    /// Leaves the cluster for good, and shuts down. Call it instead of [`Node::shutdown`] on a replica that will not
    /// run again, so that it no longer counts toward the quorum.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node, is_scaling_down: bool) -> Result<(), quorate::Error> {
    /// if is_scaling_down { node.leave().await } else { node.shutdown().await }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if this member is the only voter. [`Error::ChangeRefused`] if the others would have no quorum,
    /// or if the program has not dropped its lock guards and kept leases within `shutdown_timeout`. After these and the
    /// other errors of [`Node::change_members`], the member keeps running. Unless it could foresee the error, its locks,
    /// elections and registrations have ended, so start them again.
    pub async fn leave(&self) -> Result<(), Error> {
        self.stop(Ending::Leave).await
    }

    /// Stops the member, even if the caller stops waiting.
    fn stop(&self, ending: Ending) -> BoxFuture<'static, Result<(), Error>> {
        let Node { inner: node, embedded } = self.clone();
        let stopping = async move {
            if ending == Ending::Leave {
                embedded.leave().await?;
            }
            node.shutdown().await
        };
        Box::pin(async { unattended::complete(stopping.boxed()).await.unwrap_or(Err(Error::ShuttingDown)) })
    }
}

#[derive(PartialEq)]
enum Ending {
    Shutdown,
    Leave,
}
