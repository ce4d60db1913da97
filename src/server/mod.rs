//! Runs a member with its client listener, from start to graceful shutdown.
//!
//! On shutdown the health service reports `NOT_SERVING`, the listener stops accepting, and open
//! connections receive GOAWAY. The node hands over leadership and drains its requests. After
//! `shutdown_timeout` the remaining connections are closed.
//!
//! Signals and exit codes are handled by the command line.

mod listen;
mod resources;

use std::{future::Future, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures::Stream;
use quorate_types::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::transport::server::Connected;

use self::listen::BoundPort;
pub use self::resources::raise_descriptor_limit;
use crate::{
    api,
    config::Config,
    node::Node,
    transport::{self, Acceptor, Connections},
};

/// Maximum number of concurrent calls on a connection; HTTP/2 delays further ones. The node's
/// admission control limits the total over all connections.
const CALLS_PER_CONNECTION_MAX: u32 = 1024;

/// How long a client can be silent before it is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Time to wait for the response to a ping before the connection is closed.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The grace period after which an overdue shutdown is abandoned. The node enforces its own
/// timeout, so this only guards against bugs.
const BACKSTOP: Duration = Duration::from_secs(1);

/// Why a member did not start, or why it stopped.
///
/// ```no_run
/// # async fn example(config: quorate::Config) -> Result<(), quorate::ServerError> {
/// use quorate::ServerError;
///
/// match quorate::serve(config, std::future::pending()).await {
///     Err(ServerError::Removed(why)) => println!("do not restart this member: {why}"),
///     result => result?,
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is invalid. The error names the field.
    #[error("{0}")]
    Config(Error),
    /// Cannot listen on the client address: it is invalid, in use, or belongs to another
    /// machine.
    #[error("cannot listen for clients on {address} ({field}): {why}")]
    Listen {
        /// The configuration field that sets the address.
        field: String,
        /// The address.
        address: String,
        /// The operating system error.
        why: io::Error,
    },
    /// The member could not recover its data, bootstrap or join its cluster, or listen for peers.
    #[error("cannot start: {0}")]
    Start(Error),
    /// The client listener failed.
    #[error("cannot serve clients: {0}")]
    Serve(String),
    /// The member failed and was stopped. Acknowledged writes are in its data directory.
    #[error("the member failed: {0}")]
    Failed(String),
    /// The member was removed from its cluster, and cannot be started again.
    #[error("{0}")]
    Removed(String),
    /// The shutdown did not complete. The member recovers at its next start.
    #[error("the shutdown was not clean: {0}")]
    Shutdown(Error),
}

/// Runs a member until `shutdown` resolves or the member fails.
///
/// The client port is bound before the member starts, but refuses connections until the member has recovered.
/// A client whose connection is refused tries another member immediately, and knows that its request was not
/// sent.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate::ServerError> {
/// use quorate::Config;
///
/// let shutdown = async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") };
/// quorate::serve(Config::standalone("data"), shutdown).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// Fails if the member does not start, fails while running, or does not shut down cleanly.
pub async fn run(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), ServerError> {
    run_observed(config, shutdown, |_| ()).await
}

/// Like [`run`], but calls `on_start` once the member has started.
pub async fn run_observed(
    config: Config,
    shutdown: impl Future<Output = ()>,
    on_start: impl FnOnce(&Node),
) -> Result<(), ServerError> {
    config.validate().map_err(ServerError::Config)?;
    let tls = config.client_tls().map(Acceptor::for_clients).transpose();
    let tls = tls.map_err(|why| ServerError::Config(Error::Invalid(format!("TLS for clients: {why}"))))?;
    let mut shutdown = pin!(shutdown);
    let port = listen::bind(&config).await?;
    let node = tokio::select! {
        node = Node::start(config) => node.map_err(ServerError::Start)?,
        () = &mut shutdown => return Ok(()),
    };
    on_start(&node);
    let stop = CancellationToken::new();
    let listener = tokio::spawn(run_listener(node.clone(), port, tls.map(Arc::new), stop.clone()));
    let ended = tokio::select! {
        () = shutdown => Ok(()),
        reason = node.failed() => Err(match node.is_removed() {
            true => ServerError::Removed(reason),
            false => ServerError::Failed(reason),
        }),
        () = stop.cancelled() => Ok(()), // The listener stopped; `served` has the reason.
    };
    match &ended {
        Ok(()) => tracing::info!("shutting down"),
        Err(error) => tracing::error!(%error, "shutting down"),
    }
    stop.cancel();
    let stopped = shut_down(&node).await;
    let served = listener.await.unwrap_or_else(|panic| Err(ServerError::Serve(panic.to_string())));
    ended.and(served).and(stopped)
}

/// Serves clients until `stop`. Cancels `stop` if the listener exits first. Without a client
/// address, just waits for `stop`.
async fn run_listener(
    node: Node,
    port: Option<BoundPort>,
    tls: Option<Arc<Acceptor>>,
    stop: CancellationToken,
) -> Result<(), ServerError> {
    let _stop_on_exit = stop.clone().drop_guard();
    let Some(port) = port else {
        let _announcing = announce(&node, None);
        stop.cancelled().await;
        return Ok(());
    };
    let (address, incoming) = port.listen()?;
    let _announcing = announce(&node, Some(address));
    serve_clients(node, tls, incoming, stop.cancelled()).await;
    match stop.is_cancelled() {
        true => Ok(()),
        false => Err(ServerError::Serve("the listener stopped".to_owned())),
    }
}

/// Logs "started" immediately, and "ready" once the member is ready.
fn announce(node: &Node, clients: Option<SocketAddr>) -> AbortOnDropHandle<()> {
    let config = node.config();
    let peers = config.advertised().peer;
    let (member, mut ready) = (config.id, node.readiness());
    tracing::info!(member, clients = clients.map(tracing::field::display), peers, "started");
    AbortOnDropHandle::new(tokio::spawn(async move {
        if ready.wait_for(|ready| *ready).await.is_ok() {
            tracing::info!(member, clients = clients.map(tracing::field::display), peers, "ready");
        }
    }))
}

/// Shuts down the node. The timeout applies only if the node exceeds its own `shutdown_timeout`.
async fn shut_down(node: &Node) -> Result<(), ServerError> {
    let late = |_| Err(Error::deadline("the node to shut down"));
    tokio::time::timeout(node.config().shutdown_timeout + BACKSTOP, node.shutdown())
        .await
        .unwrap_or_else(late)
        .map_err(ServerError::Shutdown)
}

/// Serves client connections from `incoming` until `shutdown` resolves. Intended for applications that embed
/// a node and provide their own listener.
///
/// Returns at most `shutdown_timeout` after `shutdown` resolves; the node keeps running. Dropping
/// the future closes all connections.
pub async fn serve_clients<IO>(
    node: Node,
    tls: Option<Arc<Acceptor>>,
    incoming: impl Stream<Item = io::Result<IO>> + Send,
    shutdown: impl Future<Output = ()>,
) where
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let config = node.config();
    let connections = Connections::new(&transport::Limits {
        connections_max: resources::client_connections_max(),
        bytes_name: "limits.client_bytes_max",
        bytes_max: resources::client_bytes_max(&config.limits),
    });
    let settings = transport::Settings {
        calls_max: CALLS_PER_CONNECTION_MAX,
        message_bytes_max: api::message_bytes_max(&config.limits),
        ping_interval: PING_INTERVAL,
        ping_timeout: PING_TIMEOUT,
        http1: true,
        tls: tls.clone(),
    };
    let (services, health) = api::services(&node, connections.clone(), tls).await;
    let follow = health.clone().follow(node.readiness());
    let stop = CancellationToken::new();
    let mut serving = pin!(transport::serve(connections.clone(), settings, services, incoming, stop.clone()));
    tokio::select! {
        () = &mut serving => return,
        () = follow => {} // The node has stopped.
        () = shutdown => {}
    }
    health.set(false).await;
    stop.cancel();
    let (served, ()) = tokio::join!(tokio::time::timeout(config.shutdown_timeout, serving), health.close());
    if served.is_err() {
        tracing::warn!(open = connections.count(), "shutdown timed out; closing the remaining connections");
    }
}
