//! Serves a connection whose client speaks HTTP/1.1: a probe, Prometheus, or a client of a JSON API.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{StreamExt, stream};
use http::{Request, Response, header::CONTENT_LENGTH};
use http_body::Body as _;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep},
};
use tokio_util::{io::InspectReader, sync::CancellationToken};
use tonic::{Status, body::Body};
use tower::Service;

use super::{
    answer::counted,
    buffers::SendBuffer,
    connections::{Admitted, Connection},
    memory::CallMemory,
    stall,
};

/// The time between the first and the last byte of a request's headers. The time between two requests has no limit, because
/// a client that polls at that period would lose requests. A full port closes idle connections.
const HEADER_TIME_MAX: Duration = Duration::from_secs(60);

/// The maximum size of a request's headers.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// Serves a connection's requests sequentially. After `stop`, finishes the request in flight and returns.
pub async fn serve<IO, S>(io: IO, service: S, admitted: &Admitted, stop: CancellationToken)
where
    IO: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
{
    let connection = &admitted.connection;
    connection.note_http1();
    let service = Mutex::new(service);

    // True from the end of the request until its answer is ready. During that time a silent client is waiting
    // for the member, and does not count as stalled.
    let is_working = &Arc::new(AtomicBool::new(false));

    // When the headers that are now arriving began. hyper's own timer would include the idle time before them.
    let headers_began = Mutex::new(Some(Instant::now()));
    let io = InspectReader::new(io, |bytes: &[u8]| {
        if !bytes.trim_ascii().is_empty() && !connection.is_busy() {
            headers_began.lock().get_or_insert_with(Instant::now);
        }
    });

    let answer = service_fn(|request: Request<Incoming>| {
        let is_head = request.method() == http::Method::HEAD;
        *headers_began.lock() = None;
        admitted.record_use();
        let memory = CallMemory::new(connection.clone());

        // The future for the trailers runs when the service has read the whole request.
        let working = is_working.clone();
        let at_end = async move {
            working.store(true, Relaxed);
            None
        };
        let mut request = request.map(|body| Body::new(body.with_trailers(at_end)));
        request.extensions_mut().insert(memory.clone());

        let answer = service.lock().call(request);
        async move {
            let (mut head, body) = answer.await?.into_parts();
            is_working.store(false, Relaxed);

            // Set the length explicitly, because `charged` hides it from hyper. For HEAD, it would have to be that of a GET.
            if let Some(length) = body.size_hint().exact().filter(|_| !is_head) {
                head.headers.insert(CONTENT_LENGTH, length.into());
            }
            Ok::<_, !>(Response::from_parts(head, charged(body, memory, is_working.clone())))
        }
    });

    let mut http = http1::Builder::new();
    http.header_read_timeout(None).max_buf_size(HEADER_BYTES_MAX);
    // Without vectored writes, hyper copies each answer into a buffer outside the memory budget.
    http.writev(true);

    let mut serving = pin!(http.serve_connection(TokioIo::new(io), answer));
    tokio::select! {
        _ = &mut serving => return,
        () = connection.evicted() => return,
        () = hoards_memory(connection, is_working) => return,
        () = withholds_headers(&headers_began) => return,
        () = stop.cancelled() => serving.as_mut().graceful_shutdown(),
    }

    // Fails if the client closes the connection first.
    let _ = serving.await;
}

/// Charges each frame of a response to the memory budget. A frame that does not fit closes the connection.
/// Sets `is_working` while the member reads the next page of a large answer.
fn charged(body: Body, memory: Arc<CallMemory>, is_working: Arc<AtomicBool>) -> Body {
    let is_paged = memory.is_paged();
    let mut frames = BodyStream::new(body);
    let frames = stream::poll_fn(move |cx| {
        let frame = frames.poll_next_unpin(cx);
        is_working.store(is_paged && frame.is_pending(), Relaxed);
        frame
    });

    let mut buffer = SendBuffer::default();
    Body::new(StreamBody::new(frames.map(move |frame| {
        let frame = frame?;
        let charge = buffer.charge(frame.data_ref().map_or(0, |data| data.len()), &memory)?;
        Ok::<_, Status>(frame.map_data(|data| counted(data, charge)))
    })))
}

/// Resolves when the headers that `began` to arrive have taken too long.
async fn withholds_headers(began: &Mutex<Option<Instant>>) {
    loop {
        let waited = began.lock().map_or(Duration::ZERO, |began| began.elapsed());
        if waited >= HEADER_TIME_MAX {
            return;
        }
        sleep(HEADER_TIME_MAX - waited).await;
    }
}

/// Resolves when the client has stalled while other connections need the memory that it holds.
async fn hoards_memory(connection: &Connection, is_working: &AtomicBool) {
    loop {
        let moved = connection.moved();
        let held = connection.share.held();
        sleep(stall::INTERVAL).await;

        // A request that has only just got its memory has had no time to arrive.
        let is_new = connection.share.held() > held;
        let waits_for_member = is_working.load(Relaxed) || connection.queue.waiting() > 0;
        let is_stalled = connection.moved() - moved < stall::BYTES_MIN as u64;
        if is_stalled && !is_new && !waits_for_member && connection.share.is_greedy() {
            return;
        }
    }
}
