//! Serves the connections of clients, and drains them at the end.

use std::{future::Future, io, pin::pin, sync::Arc, time::Duration};

use futures::Stream;
use quorate_api::{Calls, ClientPort};
use quorate_config::machine;
use quorate_transport::{Acceptor, CallLimits, Connections, Pauses, Settings};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::{resources, room};
use crate::node::Node;

/// How long a client can be silent before it is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Time to wait for the response to a ping before the connection may be closed to make room for other clients.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a silent client can keep its connection. etcd sends its first ping after this time.
const PAUSE_MAX: Duration = Duration::from_secs(2 * 3600);

/// Once the member has stopped, its connections are closed if this many checks in a row see no data move.
const QUIET_CHECKS: u32 = 10;
const QUIET_CHECK_INTERVAL: Duration = Duration::from_millis(50);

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

/// Returns the settings for a port that takes no gRPC messages.
pub(super) fn plain_settings(calls_max: u32) -> Settings {
    Settings {
        calls_max,
        message_bytes_max: 0,
        ping_interval: PING_INTERVAL,
        ping_timeout: PING_TIMEOUT,
        pauses: None,
        http1: true,
        tls: None,
    }
}

/// Returns the settings for the connections of clients.
fn settings(node: &Node, port: &ClientPort) -> Settings {
    // A refused watch is final for etcd's clients, so silent clients must make room well before the limit.
    let member = node.inner.clone();
    let needs_watches = Arc::new(move || member.watch_count() > member.limits().watches_max / 2);

    let calls_max = CallLimits::within(port.connections.memory().bytes_max()).calls;
    Settings {
        message_bytes_max: quorate_api::message_bytes_max(node.limits()),
        pauses: Some(Pauses { time_max: PAUSE_MAX, needs_watches }),
        tls: port.tls.clone(),
        // A connection has no more stream ids than this.
        ..plain_settings(calls_max.min(i32::MAX as usize) as u32)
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
    let settings = settings(&node, &port);
    let resize = room::follow_data(&node, &connections, port.tls.is_some());
    let (services, health) = quorate_api::services(&node.inner, port).await;
    let follow = health.follow(node.readiness(), node.inner.sickness_changes());
    let stop = CancellationToken::new();
    let mut serving =
        pin!(quorate_transport::serve(connections.clone(), settings, services, incoming, stop.clone()));
    tokio::select! {
        () = &mut serving => return,
        () = follow => {} // The node has stopped.
        () = shutdown => {}
        never = resize => match never {},
    }
    health.stop_serving().await;
    stop.cancel();
    let drained = async {
        tokio::select! {
            () = serving => {}
            () = last_answers_sent(&node, &connections) => {}
        }
    };
    let (served, ()) = tokio::join!(timeout(config.shutdown_timeout, drained), health.close());
    if served.is_err() {
        tracing::warn!(open = connections.count(), "shutdown timed out; closing the remaining connections");
    }
}

/// Resolves when the member has stopped, and no client is still receiving. A paused client never closes its
/// connection, and waiting for it would keep the data directory from the next process.
async fn last_answers_sent(node: &Node, connections: &Connections) {
    node.inner.stopping().cancelled().await;

    let mut quiet_checks = 0;
    while quiet_checks < QUIET_CHECKS {
        let moved = connections.moved();
        sleep(QUIET_CHECK_INTERVAL).await;
        quiet_checks = if connections.moved() == moved { quiet_checks + 1 } else { 0 };
    }
}
