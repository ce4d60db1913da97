//! The handle of a running client port.

use std::{fmt, net::SocketAddr, time::Duration};

use futures::future::BoxFuture;
use quorate_api::ClientPort;
use quorate_types::Error;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{ServerError, clients::serve_port, listen::Listener, probes::ProbePort};
use crate::{Metrics, Node};

/// The grace period after which an overdue shutdown is abandoned. The node enforces its own
/// timeout, so this only guards against bugs.
const BACKSTOP: Duration = Duration::from_secs(1);

/// Serves the clients of a [`Node`] in the background. Returned by [`Node::serve`] and [`Node::serve_on`].
///
/// The server also stops when it is dropped, and when its node is shut down. In every case it stops accepting
/// connections, and gives open calls [`Config::shutdown_timeout`](crate::Config::shutdown_timeout) to finish.
///
/// ```no_run
/// # async fn example(node: quorate::Node) -> Result<(), quorate::ServerError> {
/// let server = node.serve().await?;
/// println!("serving on {}", server.local_addr());
/// server.run_until(async { tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C") }).await
/// # }
/// ```
#[must_use = "a server stops when it is dropped"]
pub struct Server {
    node: Node,
    address: SocketAddr,
    probes_address: Option<SocketAddr>,
    port: ClientPort,
    serving: JoinHandle<Result<(), ServerError>>,
    /// Tells the task to stop. The task cancels the token too, if it ends first.
    stop: DropGuard,
}

impl Server {
    /// Starts to serve `port`. The server closes `probes` when it stops.
    pub(super) fn start(
        node: Node,
        listener: Listener,
        port: ClientPort,
        probes: Option<ProbePort>,
    ) -> Server {
        let (address, probes_address) = (listener.address, probes.as_ref().map(|probes| probes.address));
        let stop = node.inner.stopping().child_token();
        let serving = tokio::spawn(serve(node.clone(), port.clone(), listener, probes, stop.clone()));
        Server { node, address, probes_address, port, serving, stop: stop.drop_guard() }
    }

    /// The address on which the server listens. If port 0 was configured, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The address of the port for probes and metrics, if
    /// [`Config::listen_probes`](crate::Config::listen_probes) is set.
    pub fn probes_addr(&self) -> Option<SocketAddr> {
        self.probes_address
    }

    /// Like [`Node::metrics`], with the metrics of the client port added: its calls, connections, memory and
    /// certificate, and the errors that this process has returned to clients.
    pub fn metrics(&self) -> Metrics {
        Metrics::new(&self.node, Some(self.port.clone()))
    }

    /// Stops serving clients, and waits until their connections are closed. The node keeps running.
    ///
    /// # Errors
    /// [`ServerError::Serve`] if the listener had failed.
    pub async fn stop(self) -> Result<(), ServerError> {
        drop(self.stop);
        self.serving.await.unwrap_or_else(|panic| Err(ServerError::Serve(panic.to_string())))
    }

    /// Stops serving clients, and shuts the node down at the same time ([`Node::shutdown`]).
    ///
    /// # Errors
    /// Fails if the listener had failed, or the node did not shut down cleanly.
    pub async fn shutdown(self) -> Result<(), ServerError> {
        let node = self.node.clone();
        let (served, stopped) = tokio::join!(biased; self.stop(), shut_down(&node));
        served.and(stopped)
    }

    /// Serves until `shutdown` resolves or the member fails, and then calls [`shutdown`](Self::shutdown).
    ///
    /// # Errors
    /// Fails if the member fails while running, or does not shut down cleanly.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), ServerError> {
        let ended = wait_for_end(&self.node, async {
            tokio::select! {
                () = shutdown => {}
                () = self.stop.token().cancelled() => {} // If the listener has failed, `stop` reports that.
            }
        });
        ended.await.and(self.shutdown().await)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Serves clients until `stop`. Cancels `stop` if the listener exits first.
async fn serve(
    node: Node,
    port: ClientPort,
    listener: Listener,
    probes: Option<ProbePort>,
    stop: CancellationToken,
) -> Result<(), ServerError> {
    let _stop_on_exit = stop.clone().drop_guard();
    serve_port(node, port, listener, stop.cancelled()).await;
    if let Some(probes) = probes {
        probes.close().await;
    }
    match stop.is_cancelled() {
        true => Ok(()),
        false => Err(ServerError::Serve("the listener stopped".to_owned())),
    }
}

/// Waits until `shutdown` resolves or the member fails, and logs which of the two happened.
pub(super) async fn wait_for_end(node: &Node, shutdown: impl Future<Output = ()>) -> Result<(), ServerError> {
    let ended = tokio::select! {
        () = shutdown => Ok(()),
        reason = node.failed() => Err(match node.is_removed() && !node.inner.should_rejoin() {
            true => ServerError::Removed(reason),
            false => ServerError::Failed(reason),
        }),
    };
    match &ended {
        Ok(()) => tracing::info!("shutting down"),
        Err(error) => tracing::error!(%error, "shutting down"),
    }
    ended
}

/// Shuts down the node. The timeout applies only if the node exceeds its own `shutdown_timeout`.
pub(super) fn shut_down(node: &Node) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        if node.inner.stopping().is_cancelled() {
            return Ok(()); // The program has shut it down itself.
        }
        let late = |_| Err(Error::deadline("the member to shut down"));
        tokio::time::timeout(node.config().shutdown_timeout + BACKSTOP, node.shutdown())
            .await
            .unwrap_or_else(late)
            .map_err(ServerError::Shutdown)
    })
}
