//! The public handle to an embedded member.
//!
//! `quorate-node` implements the member, and has many methods that only the APIs need. [`Node`] wraps it, so that
//! applications see only the methods that every later release must keep.

mod cluster;
mod data;
mod hooks;
mod scoped;
mod traits;
mod unattended;

use std::{fmt, sync::Arc};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use quorate_client::env::Env;
use quorate_config::Config;
pub use quorate_node::{
    Conflict, ConflictCause, Disks, FreeSpace, LOG_FORMAT, Load, Origin, QueueLoad, RestorePoint,
    RestoredCluster, RevisionLimit, ScheduledBackups, Sickness, SicknessCause, StartCause, StartError,
    StateHash, Status, Stores, Survivor, TimeoutAdvice, WatchOutputs, inspect_backup, reset_root_password,
    restore,
};
use quorate_types::{Error, Header, Limits, NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::scoped::ScopedNode;

/// One member of a cluster, running in this process. Cheap to clone; all clones refer to the same member.
/// It runs until [`Node::shutdown`], even if all clones are dropped. [`Node::scoped`] ties it to a scope instead.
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
    pub(crate) inner: quorate_node::Node,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id())
            .field("data_dir", &self.config().data_dir)
            .finish_non_exhaustive()
    }
}

// The request methods: `get`, `put`, `txn`, `lock`, `watch` and the others.
quorate_client::request_methods!(Node);

impl Node {
    /// Starts a member: recovers its data directory, listens for peers and joins the cluster.
    ///
    /// A new cluster forms once all of its members are running, and this call waits for that. If a
    /// program runs several of them, it must start them concurrently. Founding takes seven heartbeat
    /// intervals, in which the founder makes sure that no existing cluster counts it as a member.
    ///
    /// You can cancel this call, for example with a timeout, and then repeat it. If the cluster has admitted
    /// the member by then, it stays listed as a stopped member does, and the next start resumes under its id.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), quorate::Error> {
    /// use quorate::{Config, Node};
    ///
    /// let config = Config::replica("data", "app1:7501", ["app1:7501", "app2:7501", "app3:7501"]);
    /// let node = Node::start(config).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration, the data directory, its disk or an address cannot
    /// be used. The message gives the reason. [`Node::try_start`] gives it as a type.
    pub fn start(config: Config) -> impl Future<Output = Result<Node, Error>> + Send + 'static {
        Node::try_start(config).err_into()
    }

    /// Like [`Node::start`], for a program that treats some causes of a failure differently.
    ///
    /// ```no_run
    /// # async fn example(config: quorate::Config) -> Result<(), quorate::Error> {
    /// match quorate::Node::try_start(config).await {
    ///     Err(failed) if failed.cause() == quorate::StartCause::DataDirInUse => println!("already running"),
    ///     started => started?.ready().await?,
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`StartCause`].
    pub fn try_start(config: Config) -> impl Future<Output = Result<Node, StartError>> + Send + 'static {
        // The program may change its working directory before it polls the future.
        Node::start_cancellable(config.with_absolute_paths())
    }

    async fn start_cancellable(config: Config) -> Result<Node, StartError> {
        unattended::await_all(config.shutdown_timeout).await;
        quorate_node::warn_about_plaintext(&config.clone().with_plain_addresses());
        let abandoned = CancellationToken::new();
        let _on_drop = abandoned.clone().drop_guard();
        let starting = quorate_node::Node::start_on(Arc::new(Disks), Env::real(), config, abandoned);
        // A member that has started, but that nobody waits for, shuts down again.
        let started = unattended::complete(starting.map_ok(|inner| Node { inner }.scoped()).boxed()).await;
        Ok(started.ok_or(Error::ShuttingDown)??.unscoped())
    }

    /// Starts a member with injected storage, clock, network and source of random numbers. Its
    /// identity and snapshots are always files in the data directory.
    #[doc(hidden)]
    pub fn start_on(
        stores: Arc<dyn Stores>,
        env: Env,
        config: Config,
    ) -> BoxFuture<'static, Result<Node, Error>> {
        let starting =
            quorate_node::Node::start_on(stores, env, config.with_absolute_paths(), CancellationToken::new());
        starting.map_ok(|inner| Node { inner }).err_into().boxed()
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
    /// [conflict](Node::conflict). To wait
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
        self.inner.failed()
    }

    /// Stops the member.
    ///
    /// It first ends the work under this member's locks and elections, and hands each over as soon as its guard is
    /// dropped. A lock whose guard stays alive is left to expire.
    ///
    /// It then hands Raft leadership over, completes running requests, and syncs the disk. Takes at most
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
        let node = self.inner.clone();
        unattended::complete(async move { node.shutdown().await }.boxed())
            .await
            .unwrap_or(Err(Error::ShuttingDown))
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
        let node = self.inner.clone();
        let leaving = async move { node.leave().and_then(|()| node.shutdown()).await };
        unattended::complete(leaving.boxed()).await.unwrap_or(Err(Error::ShuttingDown))
    }
}
