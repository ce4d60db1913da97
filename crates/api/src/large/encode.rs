//! Encodes large gRPC messages with a [`Builder`].
//!
//! tonic would encode them on the runtime's thread. So the handler gives tonic an empty response, and the real body
//! travels as its extension until [`attach`](super::attach) swaps it in.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{BufMut, Bytes};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::Message;
use quorate_node::Node;
use quorate_transport::HEADER_BYTES;
use tonic::{Response, Status, body::Body};

use super::{Builder, body::trailers};
use crate::{Messages, Reply, context::RpcContext};

/// The size of the largest message that is encoded on the runtime's thread. Large values are only copied, which is fast.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Encoding an event or a pair takes about as long as copying this many bytes, apart from its key and value.
const ITEM_BYTES: usize = 256;

/// The size at which a frame takes no further messages.
const FRAME_BYTES: usize = 32 << 10;

/// The body that replaces that of an empty response. An extension must be `Clone` and `Sync`, which a body is not.
#[derive(Clone)]
pub(super) struct Encoded(Arc<Mutex<Option<Body>>>);

impl Encoded {
    fn new(body: Body) -> Encoded {
        Encoded(Arc::new(Mutex::new(Some(body))))
    }

    pub fn take(self) -> Option<Body> {
        self.0.lock().take()
    }
}

/// Encodes the response to a unary call if it is large, and returns a small one unchanged.
pub async fn unary<M: Message + Default + 'static>(
    node: &Node,
    call: &RpcContext,
    response: Response<M>,
) -> Reply<M> {
    let bytes = response.get_ref().encoded_len();
    if bytes <= INLINE_BYTES_MAX {
        return Ok(response);
    }

    let (metadata, message, mut extensions) = response.into_parts();
    let data = encode_later(&Builder::new(node, call.memory()), message, bytes).await?;

    let frames = [Ok(Frame::data(data)), trailers(&Status::ok(""))];
    extensions.insert(Encoded::new(Body::new(StreamBody::new(stream::iter(frames)))));
    Ok(Response::from_parts(metadata, M::default(), extensions))
}

/// Creates the response for a stream whose messages may be large. `items` counts the events or pairs of a message.
pub fn streaming<M: Message + 'static>(
    builder: Builder,
    messages: Messages<M>,
    items: fn(&M) -> usize,
) -> Response<Messages<M>> {
    let body = Frames { builder, messages, items, encoding: None, status: None, has_ended: false };

    let mut response = Response::new(stream::empty().boxed());
    response.extensions_mut().insert(Encoded::new(Body::new(body)));
    response
}

/// Appends a message with its gRPC prefix, which says that it is not compressed, and how long it is.
pub fn append(message: &impl Message, length: usize, data: &mut Vec<u8>) {
    data.reserve(HEADER_BYTES + length);
    data.put_u8(0);
    data.put_u32(length as u32);
    message.encode_raw(data);
}

fn encode_later<M: Message + 'static>(
    builder: &Builder,
    message: M,
    bytes: usize,
) -> BoxFuture<'static, Result<Bytes, Status>> {
    builder.queue(bytes, move || {
        let mut data = Vec::new();
        append(&message, message.encoded_len(), &mut data);
        Bytes::from(data)
    })
}

/// The body of a stream. Small messages that are ready share a frame, and a large one gets its own.
struct Frames<M> {
    builder: Builder,
    messages: Messages<M>,
    items: fn(&M) -> usize,
    /// The large message that comes next.
    encoding: Option<BoxFuture<'static, Result<Bytes, Status>>>,
    /// The status that follows the last message.
    status: Option<Status>,
    has_ended: bool,
}

impl<M: Message + 'static> Frames<M> {
    /// Encodes the small messages that are ready. Stops at a large one, and at the end of the stream.
    fn small_messages(&mut self, cx: &mut Context<'_>) -> Vec<u8> {
        let mut data = Vec::new();
        while data.len() < FRAME_BYTES && self.encoding.is_none() && self.status.is_none() {
            match self.messages.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.status = Some(Status::ok("")),
                Poll::Ready(Some(Err(status))) => self.status = Some(status),
                Poll::Ready(Some(Ok(message))) => self.encode(message, &mut data),
            }
        }
        data
    }

    fn encode(&mut self, message: M, data: &mut Vec<u8>) {
        let length = message.encoded_len();
        let work = length + (self.items)(&message) * ITEM_BYTES;

        // Only the encoded size is charged, as for sending. A higher charge would abort calls that fit into the budget.
        if work <= INLINE_BYTES_MAX {
            append(&message, length, data);
        } else {
            self.encoding = Some(encode_later(&self.builder, message, length));
        }
    }
}

impl<M: Message + 'static> http_body::Body for Frames<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if this.has_ended {
            return Poll::Ready(None);
        }

        let data = this.small_messages(cx);
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }

        if let Some(encoding) = &mut this.encoding {
            let encoded = ready!(encoding.poll_unpin(cx));
            this.encoding = None;
            match encoded {
                Ok(data) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Err(status) => this.status = Some(status),
            }
        }

        let Some(status) = &this.status else { return Poll::Pending };
        this.has_ended = true;
        Poll::Ready(Some(trailers(status)))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use http_body_util::BodyExt;
    use quorate_common::work_queue::WorkQueue;

    use super::*;

    fn framed(messages: &[&String]) -> Bytes {
        let mut data = Vec::new();
        for message in messages {
            append(*message, message.encoded_len(), &mut data);
        }
        data.into()
    }

    #[tokio::test]
    async fn only_a_large_message_waits_for_the_queue_and_nothing_overtakes_it() {
        let queue = WorkQueue::new(1);
        let (release, released) = mpsc::sync_channel::<()>(0);
        let _occupied = queue.run(move || released.recv());

        let (small, large) = ("s".to_owned(), "l".repeat(INLINE_BYTES_MAX));
        let messages = [&small, &small, &large, &small].map(|message| Ok(message.clone()));
        let messages = stream::iter(messages).chain(stream::iter([Err(Status::aborted("the end"))]));
        let mut response = streaming(Builder::of_queue(&queue), messages.boxed(), |_| 0);
        let mut body = response.extensions_mut().remove::<Encoded>().and_then(Encoded::take).unwrap();

        let first = body.frame().now_or_never().flatten().unwrap().unwrap();
        assert_eq!(first.into_data().unwrap(), framed(&[&small, &small]));
        assert!(body.frame().now_or_never().is_none());

        drop(release);
        let rest = BodyExt::collect(body).await.unwrap();
        let status = Status::from_header_map(rest.trailers().unwrap()).unwrap();
        assert_eq!(status.message(), "the end");
        assert!(rest.to_bytes() == framed(&[&large, &small]));
    }
}
