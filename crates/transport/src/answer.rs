//! Sends the answer to one call. The answer counts against the memory budget until it is sent.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use h2::{Reason, SendStream, server::SendResponse};
use http::{HeaderMap, Response, StatusCode, header::CONTENT_TYPE};
use http_body::{Body as _, Frame};
use quorate_common::self_wakes::absorb_self_wakes;
use tonic::{Code, Status, body::Body};

use super::{
    buffers::{Awaited, IdleTimer, SendBuffer},
    memory::{CallMemory, Charge},
    stall::StallTimer,
};

/// The maximum size of the data that is passed to HTTP/2 at a time. The rest of an answer waits
/// here, so that a stalled client can be detected.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// A part of an answer. HTTP/2 drops it once it is written.
pub struct Piece {
    bytes: Bytes,
    _charge: Option<Arc<Charge>>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

/// Wraps `bytes` so that `charge` is released only when they are dropped.
pub fn counted(bytes: Bytes, charge: Arc<Charge>) -> Bytes {
    Bytes::from_owner(Piece { bytes, _charge: Some(charge) })
}

/// The call ended early because the client cancelled it, disconnected, or was too slow.
struct Ended;

/// Waits for a service's answer and sends it. If the client cancels the call, the service's work is
/// dropped or never started.
pub async fn answer(
    answering: impl Future<Output = Result<Response<Body>, !>>,
    reply: SendResponse<Piece>,
    memory: Arc<CallMemory>,
) {
    let mut call = OpenCall { reply, has_ended: false };
    let mut idle = IdleTimer::default();

    // Look for a reset first, so that the work of a cancelled call does not start.
    let mut answering = pin!(answering);
    let answered = poll_fn(|cx| {
        if call.reply.poll_reset(cx).is_ready() {
            return Poll::Ready(None);
        }
        match answering.as_mut().poll(cx) {
            Poll::Ready(Ok(response)) => Poll::Ready(Some(response)),
            Poll::Pending => idle.poll_abort(&memory, Awaited::Response, cx).map(|()| Some(aborted(&memory))),
        }
    });
    let Some(response) = answered.await else { return };

    let (head, body) = response.into_parts();
    let is_complete = body.is_end_stream();
    let is_grpc = is_grpc(&head.headers);
    let Ok(stream) = call.reply.send_response(Response::from_parts(head, ()), is_complete) else { return };

    if !is_complete {
        let mut sender = BodySender { stream, memory, is_grpc, idle, stall: StallTimer::default() };
        // An error means that the client is no longer waiting for the answer.
        let _ = absorb_self_wakes(pin!(sender.send(body))).await;
    }
    call.has_ended = true;
}

/// Resets a call that is dropped before its end, as after a panic. The HTTP/2 library would give the reason `CANCEL`,
/// after which etcd's client repeats a write.
struct OpenCall {
    reply: SendResponse<Piece>,
    has_ended: bool,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if !self.has_ended {
            self.reply.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}

/// Returns the response for an aborted call. Its HTTP status means the same as its gRPC code, because some clients
/// read only one of them.
fn aborted(memory: &CallMemory) -> Response<Body> {
    let status = memory.aborted();
    let http_status = match status.code() {
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = status.into_http();
    *response.status_mut() = http_status;
    response
}

fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

struct BodySender {
    stream: SendStream<Piece>,
    memory: Arc<CallMemory>,
    is_grpc: bool,
    idle: IdleTimer,
    stall: StallTimer,
}

impl BodySender {
    async fn send(&mut self, mut body: Body) -> Result<(), Ended> {
        let mut buffer = SendBuffer::default();
        while let Some(frame) = poll_fn(|cx| self.poll_frame(&mut body, cx)).await? {
            match frame.into_data() {
                Ok(data) => {
                    let charge =
                        buffer.charge(data.len(), &self.memory).map_err(|status| self.abort(&status))?;
                    self.send_data(data, charge).await?;
                }
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    return self.stream.send_trailers(trailers).map_err(|_| Ended);
                }
            }
        }

        // A body without trailers ends with an empty frame.
        self.stream.send_data(Piece { bytes: Bytes::new(), _charge: None }, true).map_err(|_| Ended)
    }

    fn poll_frame(
        &mut self,
        body: &mut Body,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame<Bytes>>, Ended>> {
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            return Poll::Ready(frame.transpose().map_err(|_| self.reset()));
        }
        if self.stream.poll_reset(cx).is_ready() {
            return Poll::Ready(Err(Ended));
        }

        // The member is reading the next page, so the pause is not the client's.
        if self.memory.is_paged() {
            return Poll::Pending;
        }
        ready!(self.idle.poll_abort(&self.memory, Awaited::Message, cx));
        Poll::Ready(Err(self.abort(&self.memory.aborted())))
    }

    async fn send_data(&mut self, mut data: Bytes, charge: Arc<Charge>) -> Result<(), Ended> {
        let mut charge = Some(charge);
        while !data.is_empty() {
            self.stream.reserve_capacity(data.len().min(PIECE_BYTES_MAX));
            let capacity = poll_fn(|cx| self.poll_capacity(cx)).await?;

            let bytes = data.split_to(capacity.min(data.len()));
            self.stall.record(bytes.len());
            self.memory.buffers.record_transfer(bytes.len());

            // All pieces share one buffer, so the last piece carries the charge for all of them.
            let piece = Piece { bytes, _charge: charge.take_if(|_| data.is_empty()) };
            self.stream.send_data(piece, false).map_err(|_| Ended)?;
        }

        self.stall.reset();
        Ok(())
    }

    /// Waits for send capacity. Resets the stream if the client is too slow and other calls need the memory.
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, Ended>> {
        while self.stream.capacity() == 0 {
            match self.stream.poll_capacity(cx) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(_) => return Poll::Ready(Err(Ended)),
                Poll::Pending => {
                    ready!(self.poll_too_slow(cx));
                    return Poll::Ready(Err(self.reset()));
                }
            }
        }
        Poll::Ready(Ok(self.stream.capacity()))
    }

    /// Resolves when the client does not read this answer, and other calls need its memory.
    fn poll_too_slow(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.idle.poll_abort(&self.memory, Awaited::Window, cx).is_ready() {
            return Poll::Ready(());
        }

        loop {
            let check = ready!(self.stall.poll_check(self.memory.connection(), cx));
            if check.is_stalled && self.memory.must_yield() {
                return Poll::Ready(());
            }
        }
    }

    /// Ends the call between two messages. Plain HTTP clients ignore trailers, so their stream is reset.
    fn abort(&mut self, status: &Status) -> Ended {
        let mut trailers = HeaderMap::new();
        if self.is_grpc
            && status.add_header(&mut trailers).is_ok()
            && self.stream.send_trailers(trailers).is_ok()
        {
            return Ended;
        }
        self.reset()
    }

    /// Ends the call at any point. gRPC clients report this reason as `INTERNAL`, after which etcd's client resumes
    /// its watches. It gives them up after `ENHANCE_YOUR_CALM`, and `REFUSED_STREAM` would deny that a write was
    /// applied.
    fn reset(&mut self) -> Ended {
        self.stream.send_reset(Reason::INTERNAL_ERROR);
        Ended
    }
}
