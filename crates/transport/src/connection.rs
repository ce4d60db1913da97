//! Serves one connection.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use h2::{RecvStream, server::SendResponse};
use http::{Request, Response};
use quorate_common::env::{BoxIo, pausable};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::{either::Either, sync::CancellationToken};
use tonic::body::Body;
use tower::Service;

use super::{
    Settings,
    answer::{Piece, answer},
    authority::WithoutAuthority,
    connections::{Admitted, Connection},
    http1,
    memory::CallMemory,
    request::RequestBody,
    silence::silence,
};

/// The start of the HTTP/2 connection preface. No HTTP/1.1 request starts with these bytes.
pub const HTTP2_PREFIX: &[u8] = b"PRI ";

/// The timeout for each of the TLS and HTTP/2 handshakes. After those, pings detect dead clients.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// The grace period before an evicted connection is closed.
const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// The flow-control windows of a stream and of the whole connection. A single stream cannot exhaust the connection's.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;

/// The limit on the overhead of small unread frames in the HTTP/2 library, which counts up to 256 bytes per
/// frame. It is high enough for a client to fill its window with two-byte messages. The overhead is
/// short-lived, because [`super::inbox`] coalesces such frames.
const SMALL_FRAMES_BYTES_MAX: usize = 40 << 20;

/// The number of calls that a client can cancel before the member accepts them. The library reads up to 1 MiB
/// of frames at once, and a well-behaved client may have cancelled every call in that batch.
const CANCELLED_CALLS_MAX: usize = 16 << 10;

/// How many locally reset streams to remember, and for how long. Data that the client still sends on these
/// streams is ignored.
const REFUSED_CALLS_MAX: usize = 1 << 10;
const REFUSED_CALLS_TIME: Duration = Duration::from_secs(30);

/// The number of calls that a connection starts before yielding. Otherwise thousands of calls would
/// be queued ahead of the next heartbeat, and a burst would cause an election.
const CALLS_PER_YIELD: usize = 16;

/// The maximum size of a request's headers.
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// Unread request frames are coalesced each time this many bytes have arrived.
const JOIN_INTERVAL_BYTES: u64 = 256 << 10;

fn http2(settings: &Settings) -> h2::server::Builder {
    let mut http2 = h2::server::Builder::new();
    http2
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(settings.calls_max)
        .max_header_list_size(HEADER_BYTES_MAX)
        .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX.max(settings.calls_max as usize))
        .max_concurrent_reset_streams(REFUSED_CALLS_MAX)
        .reset_stream_duration(REFUSED_CALLS_TIME)
        // This limit counts resets over the connection's whole lifetime, so it could eventually close a
        // healthy connection.
        .max_local_error_reset_streams(None);
    http2
}

/// Serves a connection until the client closes it or is silent for too long. After `stop` it drains
/// the calls in flight. Dropping the future closes the connection at once.
pub async fn serve<S>(io: BoxIo, service: S, admitted: Admitted, settings: Settings, stop: CancellationToken)
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    let connection = &admitted.connection;

    // Count the bytes below TLS, so that a part of a record is a sign of life too.
    let io = Counted::new(io, connection.clone());
    let opened = tokio::select! {
        opened = timeout(HANDSHAKE_TIME_MAX, open(io, &settings)) => opened,
        () = connection.evicted() => return,
    };
    let Ok(Ok((io, is_http2))) = opened else {
        return quorate_telemetry::debug!("closed a connection that sent no request");
    };
    if !is_http2 {
        return http1::serve(io, service, &admitted, stop).await;
    }

    let handshake = timeout(HANDSHAKE_TIME_MAX, http2(&settings).handshake(WithoutAuthority::new(io)));
    let opened = tokio::select! {
        opened = handshake => opened,
        () = connection.evicted() => return,
    };
    let Ok(Ok(mut http)) = opened else {
        return quorate_telemetry::debug!("closed a connection that did not speak HTTP/2");
    };

    serve_calls(&mut http, service, &admitted, &settings, &stop).await;
}

/// Starts the calls of an HTTP/2 connection until the connection must be closed.
async fn serve_calls<IO, S>(
    http: &mut h2::server::Connection<IO, Piece>,
    mut service: S,
    admitted: &Admitted,
    settings: &Settings,
    stop: &CancellationToken,
) where
    IO: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    let connection = &admitted.connection;
    let mut silent = pin!(silence(http.ping_pong(), connection, settings));

    // A shutdown and an eviction both let the open calls finish. Only an eviction limits their time here.
    let mut must_drain = pin!(async {
        tokio::select! { () = stop.cancelled() => {}, () = connection.evicted() => {} }
    });
    let mut grace_ended = pin!(async {
        connection.evicted().await;
        sleep(EVICTION_GRACE).await;
    });

    let mut intake = Intake { calls_in_a_row: 0, received_at_join: 0 };
    let mut is_draining = false;
    loop {
        if intake.calls_in_a_row > CALLS_PER_YIELD {
            intake.calls_in_a_row = 0;
            yield_now().await;
        }

        // Read first, so that an answer to a ping that has arrived counts before its timeout does.
        let accepted = tokio::select! {
            biased;
            accepted = poll_fn(|cx| intake.poll_call(http, connection, cx)) => accepted,
            () = &mut must_drain, if !is_draining => {
                is_draining = true;
                http.graceful_shutdown();
                continue;
            }
            () = &mut silent => return,
            () = &mut grace_ended => return,
        };

        match accepted {
            Some(Ok((request, reply))) => begin(&mut service, request, reply, admitted, settings),
            Some(Err(error)) => return quorate_telemetry::debug!(%error, "connection failed"),
            None => return,
        }
    }
}

/// A call whose headers have arrived.
type NewCall = (Request<RecvStream>, SendResponse<Piece>);

/// The state that a connection keeps while it receives calls.
struct Intake {
    /// The calls that have started since the task last paused.
    calls_in_a_row: usize,
    /// The bytes that the connection had received when its unread frames were last coalesced.
    received_at_join: u64,
}

impl Intake {
    /// Reads and writes the connection until a call arrives. Returns `None` once the connection is closed.
    fn poll_call<IO: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        http: &mut h2::server::Connection<IO, Piece>,
        connection: &Connection,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<NewCall, h2::Error>>> {
        if let Poll::Ready(accepted) = http.poll_accept(cx) {
            self.calls_in_a_row += 1;
            return Poll::Ready(accepted);
        }
        self.calls_in_a_row = 0;

        if connection.received() - self.received_at_join >= JOIN_INTERVAL_BYTES {
            self.received_at_join = connection.received();
            connection.inboxes.join(cx);
        }
        Poll::Pending
    }
}

/// Performs the TLS handshake, if enabled. Returns the stream and whether the client speaks HTTP/2.
async fn open(
    mut io: Counted<BoxIo>,
    settings: &Settings,
) -> io::Result<(Either<Counted<BoxIo>, BoxIo>, bool)> {
    let (io, is_http2) = match &settings.tls {
        Some(tls) => {
            let (io, is_http2) = tls.accept(io).await?;
            (Either::Right(io), is_http2)
        }
        None => {
            let is_http2 = !settings.http1 || io.begins_with(HTTP2_PREFIX).await?;
            (Either::Left(io), is_http2)
        }
    };
    Ok((io, is_http2 || !settings.http1))
}

/// Starts a call in its own task.
fn begin<S>(
    service: &mut S,
    request: Request<RecvStream>,
    reply: SendResponse<Piece>,
    admitted: &Admitted,
    settings: &Settings,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    admitted.record_use();
    let memory = CallMemory::new(admitted.connection.clone());

    let bytes_max = settings.message_bytes_max;
    let mut request = request.map(|stream| Body::new(RequestBody::new(stream, memory.clone(), bytes_max)));
    request.extensions_mut().insert(memory.clone());

    tokio::spawn(pausable(answer(service.call(request), reply, memory)));
}

/// A stream that counts the bytes that it receives and sends.
///
/// Like [`quorate_common::env::BoxIo`], it does not advertise support for vectored writes.
pub struct Counted<IO> {
    io: IO,
    pub connection: Arc<Connection>,
    /// Bytes peeked from the start of the connection, to be replayed to the reader.
    peeked: Vec<u8>,
}

impl<IO> Counted<IO> {
    pub fn new(io: IO, connection: Arc<Connection>) -> Counted<IO> {
        Counted { io, connection, peeked: Vec::new() }
    }
}

impl<IO: AsyncRead + Unpin> Counted<IO> {
    /// Peeks at the first bytes of the connection and returns whether they match `expected`.
    pub async fn begins_with(&mut self, expected: &[u8]) -> io::Result<bool> {
        while self.peeked.len() < expected.len() && expected.starts_with(&self.peeked) {
            let mut byte = [0];
            self.io.read_exact(&mut byte).await?;
            self.peeked.extend(byte);
        }
        Ok(self.peeked == expected)
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Counted<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.peeked.is_empty() {
            let read = self.peeked.len().min(buf.remaining());
            buf.put_slice(&self.peeked[..read]);
            self.peeked.drain(..read);
            return Poll::Ready(Ok(()));
        }

        let before = buf.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        self.connection.record_received(buf.filled().len() - before);
        read
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Counted<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, buf));
        Poll::Ready(written.inspect(|bytes| self.connection.record_sent(*bytes)))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, bufs));
        Poll::Ready(written.inspect(|bytes| self.connection.record_sent(*bytes)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
