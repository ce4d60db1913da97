//! Serves gRPC over HTTP/2, to clients and to peers. The limits apply to all connections on a port
//! together, so no client can exhaust the member's memory or file descriptors.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! [`serve`] accepts *connections*, and runs each in a task. A connection carries many *calls* at once. Each call
//! passes its request to a `tower` service, and sends the answer as fast as the client reads it. This crate does not
//! know what the messages mean.
//!
//! ```text
//!   accept ─▶ connections ─▶ tls ─▶ connection or http1 ─▶ request ─▶ service ─▶ answer
//!                                                             └─── charge memory ───┘
//! ```
//!
//! - *Connections.* At the connection limit, idle connections are evicted (`connections`). A new
//!   connection must complete its handshake within seconds. One that misses a ping is closed when others need its resources (`silence`).
//! - *Long-lived calls*, such as watches, leave room for short ones (`long_lived`).
//! - *Room.* Connections and long-lived calls take memory even while they transfer nothing. Where that is scarce, the port
//!   accepts fewer of both (`room`).
//! - *Memory.* Requests are charged from their first byte until their call ends, and answers until they are
//!   sent (`memory`). Beyond the limit, new calls are refused, and stalled calls are aborted on the
//!   connections that hold the most memory. Idle calls with large buffers are aborted too (`buffers`).
//! - *Bursts.* Answers wait for memory, and so do requests over HTTP/1.1 (`waiting`). A request over HTTP/2 is refused
//!   instead, because its unread bytes would block the other calls of its connection.
//! - *TLS.* The handshake runs in the connection's own task (`tls`).
//! - *Cancelled calls and small messages* never close a connection.
//! - *What gRPC clients send.* A request may have any `:authority` (`authority`), and compressed messages (`gzip`).
//!
//! This crate uses the `h2` library directly, because hyper and tonic's server support only some
//! of this (docs/adr/0015-http2.md).
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod answer;
mod authority;
mod buffers;
mod connection;
mod connections;
mod gzip;
mod http1;
mod inbox;
mod long_lived;
mod memory;
mod request;
mod room;
mod silence;
mod stall;
#[cfg(test)]
mod tests;
mod tls;
mod waiting;

use std::{any::Any, io, net::IpAddr, pin::pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt};
use http::{Request, Response};
use quorate_common::{
    env::{BoxIo, pausable},
    log_limit::LogLimit,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    transport::server::{Connected, TcpConnectInfo},
};
use tower::Service;

pub use self::{
    connections::{Connections, Limits},
    gzip::decompress,
    long_lived::{BURST_CALLS_MAX, CallLimits, LongLived},
    memory::{CALL_BYTES, CallMemory, Memory},
    request::HEADER_BYTES,
    room::{Room, connection_bytes},
    silence::Pauses,
    tls::Acceptor,
};

/// Pause after a failed accept. The usual cause, a lack of file descriptors, persists, and retrying
/// immediately would keep a core busy.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Settings for serving connections on a port.
#[derive(Clone)]
pub struct Settings {
    /// The maximum number of concurrent calls per connection. Further calls queue in the client.
    pub calls_max: u32,
    /// The largest message that the services accept, in bytes. Every service must refuse larger ones,
    /// because they are not charged to the memory budget.
    pub message_bytes_max: usize,
    /// How long a client can be silent before it is pinged.
    pub ping_interval: Duration,
    /// How long to wait for a ping response before the client counts as silent.
    pub ping_timeout: Duration,
    /// Lets a silent client keep its connection. With `None`, that connection is closed at once.
    pub pauses: Option<Pauses>,
    /// Whether HTTP/1.1 is accepted in addition to HTTP/2.
    pub http1: bool,
    /// Encrypts the connections. Without it, clients speak plain HTTP.
    pub tls: Option<Arc<Acceptor>>,
}

/// Serves connections from `incoming` until `stop`, then drains the calls in flight. The requests
/// carry their [`CallMemory`] as an extension. Dropping the future closes all connections.
pub async fn serve<IO, S>(
    connections: Arc<Connections>,
    settings: Settings,
    service: S,
    incoming: impl Stream<Item = io::Result<IO>>,
    stop: CancellationToken,
) where
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let mut serving = JoinSet::new();
    let accepting = accept(incoming, &stop, &mut serving, |io: IO| {
        let admitted = connections.admit(address(&io))?;
        // With one stream type, both ports share one copy of the HTTP/2 and TLS code.
        let io = BoxIo::new(io);
        // Each connection gets its own cancellation token, to avoid lock contention on a shared one.
        Some(connection::serve(io, service.clone(), admitted, settings.clone(), stop.child_token()))
    });

    match &settings.tls {
        Some(tls) => tokio::select! {
            () = accepting => {}
            never = tls.watch_certificate() => match never {},
        },
        None => accepting.await,
    }

    // No connection is accepted any more. The open ones finish their calls.
    while serving.join_next().await.is_some() {}
}

/// Accepts connections until `stop`, and spawns the future that `serve` returns for each. `serve`
/// returns `None` to reject and close a connection.
async fn accept<IO, F>(
    incoming: impl Stream<Item = io::Result<IO>>,
    stop: &CancellationToken,
    serving: &mut JoinSet<()>,
    serve: impl Fn(IO) -> Option<F>,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut incoming = pin!(incoming);
    let log: LogLimit = LogLimit::default();
    loop {
        let accepted = tokio::select! {
            accepted = incoming.next() => accepted,
            Some(_) = serving.join_next() => continue,
            () = stop.cancelled() => return,
        };

        let failure = match accepted {
            Some(Ok(io)) => match serve(io) {
                Some(connection) => {
                    serving.spawn(pausable(connection));
                    continue;
                }
                None => "limits.connections_max is reached, and too many more are connecting".to_owned(),
            },
            Some(Err(error)) => {
                sleep(ACCEPT_PAUSE).await;
                error.to_string()
            }
            None => return,
        };

        if log.allows() {
            quorate_telemetry::warn!(
                failure,
                "cannot accept a connection; similar failures are temporarily suppressed"
            );
        }
    }
}

/// Returns the address of the client, if the transport knows it.
fn address<IO: Connected>(io: &IO) -> Option<IpAddr> {
    let info = io.connect_info();
    let tcp = (&info as &dyn Any).downcast_ref::<TcpConnectInfo>()?;
    Some(tcp.remote_addr()?.ip().to_canonical())
}
