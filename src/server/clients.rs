//! Serves the connections of clients, and drains them at the end.

use std::{future::Future, io, pin::pin, sync::Arc, time::Duration};

use futures::Stream;
use quorate_api::{Calls, ClientPort};
use quorate_config::machine;
use quorate_transport::{Acceptor, Connections};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::resources;
use crate::node::Node;

/// Maximum number of concurrent calls on a connection; HTTP/2 delays further ones. The node's
/// admission control limits the total over all connections.
const CALLS_PER_CONNECTION_MAX: u32 = 1024;

/// How long a client can be silent before it is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Time to wait for the response to a ping before the connection is closed.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves client connections of any transport until `shutdown` resolves. The simulator uses this.
pub async fn serve_clients<IO>(
    node: Node,
    tls: Option<Arc<Acceptor>>,
    incoming: impl Stream<Item = io::Result<IO>> + Send,
    shutdown: impl Future<Output = ()>,
) where
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let port = new_port(&node, tls);
    serve_port(node, port, incoming, shutdown).await;
}

/// Serves callers that have full access, like the embedding program, until the node stops. The Python package serves
/// the other workers of a web server with this. The caller must make sure that no other user can connect.
pub async fn serve_trusted<IO>(node: Node, incoming: impl Stream<Item = io::Result<IO>> + Send)
where
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let (port, stopping) =
        (port_with(&node, Connections::trusted(&limits(&node)), None), node.inner.stopping());
    serve_port(node, port, incoming, stopping.cancelled()).await;
}

/// Creates a client port that has no connections yet.
pub(super) fn new_port(node: &Node, tls: Option<Arc<Acceptor>>) -> ClientPort {
    port_with(node, Connections::new(&limits(node)), tls)
}

fn limits(node: &Node) -> quorate_transport::Limits {
    quorate_transport::Limits {
        connections_max: resources::client_connections_max(node.limits()),
        bytes_name: "limits.client_bytes_max",
        bytes_max: machine::client_bytes_max(node.limits(), machine::memory()),
    }
}

fn port_with(node: &Node, connections: Arc<Connections>, tls: Option<Arc<Acceptor>>) -> ClientPort {
    ClientPort {
        connections,
        tls,
        calls: Arc::new(Calls::new(node.inner.tracer().clone())),
        commit: crate::COMMIT,
    }
}

/// Returns the settings for the connections of clients.
pub(super) fn settings(message_bytes_max: usize, tls: Option<Arc<Acceptor>>) -> quorate_transport::Settings {
    quorate_transport::Settings {
        calls_max: CALLS_PER_CONNECTION_MAX,
        message_bytes_max,
        ping_interval: PING_INTERVAL,
        ping_timeout: PING_TIMEOUT,
        http1: true,
        tls,
    }
}

/// Serves client connections from `incoming` until `shutdown` resolves.
///
/// Returns at most `shutdown_timeout` after `shutdown` resolves; the node keeps running. Dropping
/// the future closes all connections.
pub(super) async fn serve_port<IO>(
    node: Node,
    port: ClientPort,
    incoming: impl Stream<Item = io::Result<IO>> + Send,
    shutdown: impl Future<Output = ()>,
) where
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let (config, connections) = (node.config(), port.connections.clone());
    let settings = settings(quorate_api::message_bytes_max(&config.limits), port.tls.clone());
    let (services, health) = quorate_api::services(&node.inner, port).await;
    let follow = health.clone().follow(node.readiness(), node.inner.sickness_changes());
    let stop = CancellationToken::new();
    let mut serving =
        pin!(quorate_transport::serve(connections.clone(), settings, services, incoming, stop.clone()));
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
