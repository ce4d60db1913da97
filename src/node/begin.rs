//! Starts a member, and gives it the request methods. Rustdoc lists the modules' methods in alphabetical order of the
//! modules, so these come first on the page of [`Node`].

use std::sync::Arc;

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use quorate_common::env::Env;
use quorate_config::Config;
use quorate_node::{PeerAccess, StartLink};
use quorate_types::Error;
use tokio_util::sync::CancellationToken;

use super::{Disks, Node, StartError, Stores, unattended};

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
    /// [`Error::Start`] if the configuration, the data directory, its disk or an address cannot
    /// be used. It has the cause as a type, and any I/O error as its source.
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
    /// See [`StartCause`](crate::StartCause).
    pub fn try_start(config: Config) -> impl Future<Output = Result<Node, StartError>> + Send + 'static {
        // The program may change its working directory before it polls the future.
        Node::start_cancellable(
            PeerAccess::of_embedded(&config),
            config.with_absolute_paths(),
            StartLink::default(),
        )
    }

    pub(crate) fn start_cancellable(
        access: PeerAccess,
        config: Config,
        link: StartLink,
    ) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(async move {
            unattended::await_all(config.shutdown_timeout).await;
            let _on_drop = link.abandoned.clone().drop_guard();
            let starting = quorate_node::Node::start_with(access, Arc::new(Disks), Env::real(), config, link);
            // A member that has started, but that nobody waits for, shuts down again.
            let started =
                unattended::complete(starting.map_ok(|inner| Node::new(inner).scoped()).boxed()).await;
            let node = started.ok_or(Error::ShuttingDown)??.unscoped();
            node.inner.fail_with_runtime();
            Ok(node)
        })
    }
}

// For the tests and the simulator.
#[doc(hidden)]
impl Node {
    /// Starts a member with injected storage, clock, network and source of random numbers. Its
    /// identity and snapshots are always files in the data directory.
    pub fn start_on(
        stores: Arc<dyn Stores>,
        env: Env,
        config: Config,
    ) -> BoxFuture<'static, Result<Node, Error>> {
        let starting =
            quorate_node::Node::start_on(stores, env, config.with_absolute_paths(), CancellationToken::new());
        starting.map_ok(Node::new).err_into().boxed()
    }

    /// Returns the member itself, which has the simulator's hooks.
    pub fn member(&self) -> &quorate_node::Node {
        &self.inner
    }
}

// The request methods: `get`, `put`, `txn`, `lock`, `watch` and the others.
quorate_client::request_methods!(Node);
