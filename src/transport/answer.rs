//! Sends the answer to one call. The answer counts against the memory budget until it is sent.

use std::{
    convert::Infallible,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use h2::{Reason, SendStream, server::SendResponse};
use http::Response;
use http_body::{Body as _, Frame};
use tonic::{Status, body::Body};

use super::{
    memory::{CALL_BYTES, CallMemory},
    patience::StallTimer,
};

/// The maximum size of the data that is passed to HTTP/2 at a time. The rest of an answer waits
/// here, so that a stalled client can be detected.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// A part of an answer. HTTP/2 drops it once it is written.
pub struct Piece {
    bytes: Bytes,
    _held: Option<Held>,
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

/// Keeps an answer's data and its call charged to the memory budget until the data is sent.
struct Held {
    memory: Arc<CallMemory>,
    bytes: usize,
}

impl Held {
    fn new(memory: &Arc<CallMemory>, data: &Bytes) -> Held {
        let bytes = if data.len() > CALL_BYTES { data.len() } else { 0 };
        if bytes > 0 {
            memory.hold(bytes);
        }
        Held { memory: memory.clone(), bytes }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.memory.release(self.bytes);
        }
    }
}

/// Wraps `bytes` so that they are charged to the call until they are dropped.
pub fn counted(bytes: Bytes, memory: &Arc<CallMemory>) -> Bytes {
    Bytes::from_owner(Piece { _held: Some(Held::new(memory, &bytes)), bytes })
}

/// The call ended early because the client cancelled it, disconnected, or was too slow.
struct Ended;

/// Waits for a service's answer and sends it. If the client cancels the call, the service's work is
/// dropped or never started.
pub async fn answer(
    answering: impl Future<Output = Result<Response<Body>, Infallible>>,
    mut reply: SendResponse<Piece>,
    memory: Arc<CallMemory>,
) {
    let mut answering = pin!(answering);
    let answered = poll_fn(|cx| match reply.poll_reset(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => answering.as_mut().poll(cx).map(Some),
    });
    let Some(Ok(response)) = answered.await else { return };
    let (head, body) = response.into_parts();
    let is_complete = body.is_end_stream();
    let Ok(stream) = reply.send_response(Response::from_parts(head, ()), is_complete) else { return };
    if !is_complete {
        // An error means that the client is no longer waiting for the answer.
        let _ = send_body(body, stream, &memory).await;
    }
}

async fn send_body(
    mut body: Body,
    mut stream: SendStream<Piece>,
    memory: &Arc<CallMemory>,
) -> Result<(), Ended> {
    let mut patience = StallTimer::default();
    while let Some(frame) = next_frame(&mut body, &mut stream).await? {
        let frame = frame.map_err(|_| {
            stream.send_reset(Reason::INTERNAL_ERROR);
            Ended
        })?;
        match frame.into_data() {
            Ok(data) => send_data(&mut stream, data, memory, &mut patience).await?,
            Err(frame) => {
                let trailers = frame.into_trailers().unwrap_or_default();
                return stream.send_trailers(trailers).map_err(|_| Ended);
            }
        }
    }
    stream.send_data(Piece { bytes: Bytes::new(), _held: None }, true).map_err(|_| Ended)
}

async fn next_frame(
    body: &mut Body,
    stream: &mut SendStream<Piece>,
) -> Result<Option<Result<Frame<Bytes>, Status>>, Ended> {
    poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
        Poll::Ready(frame) => Poll::Ready(Ok(frame)),
        Poll::Pending => stream.poll_reset(cx).map(|_| Err(Ended)),
    })
    .await
}

async fn send_data(
    stream: &mut SendStream<Piece>,
    mut data: Bytes,
    memory: &Arc<CallMemory>,
    patience: &mut StallTimer,
) -> Result<(), Ended> {
    let mut held = Some(Held::new(memory, &data));
    while !data.is_empty() {
        stream.reserve_capacity(data.len().min(PIECE_BYTES_MAX));
        let capacity = poll_fn(|cx| poll_capacity(stream, memory, patience, cx)).await?;
        let bytes = data.split_to(capacity.min(data.len()));
        patience.record(bytes.len());
        // All pieces share one buffer, so the last piece carries the charge for all of them.
        let held = if data.is_empty() { held.take() } else { None };
        stream.send_data(Piece { bytes, _held: held }, false).map_err(|_| Ended)?;
    }
    patience.reset();
    Ok(())
}

/// Waits for send capacity. Resets the stream if the client has stalled and other calls need the memory.
fn poll_capacity(
    stream: &mut SendStream<Piece>,
    memory: &CallMemory,
    patience: &mut StallTimer,
    cx: &mut Context<'_>,
) -> Poll<Result<usize, Ended>> {
    loop {
        if stream.capacity() > 0 {
            return Poll::Ready(Ok(stream.capacity()));
        }
        match stream.poll_capacity(cx) {
            Poll::Ready(Some(Ok(_))) => {}
            Poll::Ready(_) => return Poll::Ready(Err(Ended)),
            Poll::Pending => {
                let check = ready!(patience.poll_check(cx));
                if check.is_stalled && memory.must_yield() {
                    stream.send_reset(Reason::ENHANCE_YOUR_CALM);
                    return Poll::Ready(Err(Ended));
                }
            }
        }
    }
}
