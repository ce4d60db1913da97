//! Serves small unary calls without tonic's server.
//!
//! tonic gives each call two buffers of 8 KiB and three boxed futures. With a thousand calls in flight these no longer
//! fit the processor's cache, and waiting for memory takes a fifth of a get. A small, plain and valid message needs
//! none of them. Every other request goes to tonic as it arrived, so only tonic refuses requests.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::Message;
use quorate_common::pb::codec::CHECKED_BYTES_MIN;
use quorate_transport::HEADER_BYTES;
use tonic::{Status, body::Body, metadata::GRPC_CONTENT_TYPE};
use tower::Service;

use crate::{Reply, large::encode::append};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

pub type Answering = BoxFuture<'static, Result<Response<Body>, !>>;

/// A generated server, with a shortcut to its handlers.
#[derive(Clone)]
pub struct FastPath<S, H> {
    pub server: S,
    handlers: H,
    /// Messages must be smaller than this: small enough for the limit of the server, and to skip the codec's checks.
    bytes_below: usize,
}

impl<S, H> FastPath<S, H>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !, Future = Answering>,
    S: Clone + Send + 'static,
    H: Clone + Send + Sync + 'static,
{
    pub fn new(server: S, handlers: H, bytes_max: usize) -> Self {
        FastPath { server, handlers, bytes_below: bytes_max.min(CHECKED_BYTES_MIN) }
    }

    /// Answers a request for the method that `handle` implements.
    pub fn call<M: Message + Default + 'static, R: Message + 'static>(
        &self,
        request: Request<Body>,
        handle: for<'a> fn(&'a H, tonic::Request<M>) -> BoxFuture<'a, Reply<R>>,
    ) -> Answering {
        let (mut this, (head, mut body)) = (self.clone(), request.into_parts());
        Box::pin(async move {
            let mut frames = Vec::new();
            let message = match head.headers.contains_key(ENCODING) {
                true => None,
                false => only_message(&mut body, this.bytes_below, &mut frames).await,
            };
            let Some(message) = message else {
                let body = StreamBody::new(stream::iter(frames).chain(BodyStream::new(body)));
                return this.server.call(Request::from_parts(head, Body::new(body))).await;
            };
            drop((frames, body));
            let request = tonic::Request::from_http(Request::from_parts(head, message));
            Ok(handle(&this.handlers, request).await.map_or_else(Status::into_http, encode))
        })
    }
}

/// Returns the message if it fills the first frame and nothing follows. Adds what it has read to `frames`.
async fn only_message<M: Message + Default>(
    body: &mut Body,
    bytes_below: usize,
    frames: &mut Vec<Result<Frame<Bytes>, Status>>,
) -> Option<M> {
    frames.push(body.frame().await?);
    let data = frames[0].as_ref().ok()?.data_ref()?;
    let ([0, length @ ..], message) = data.split_first_chunk::<HEADER_BYTES>()? else { return None };
    if u32::from_be_bytes(*length) as usize != message.len() || message.len() >= bytes_below {
        return None;
    }
    // Decoding a slice copies keys and values, so that they do not keep the connection's buffer alive.
    let message = M::decode(message).ok()?;
    // Some clients end a request with an empty frame.
    while let Some(frame) = body.frame().await {
        if !frame.as_ref().is_ok_and(|frame| frame.data_ref().is_some_and(Bytes::is_empty)) {
            frames.push(frame);
            return None;
        }
    }
    Some(message)
}

fn encode<R: Message>(response: tonic::Response<R>) -> Response<Body> {
    let (metadata, message, extensions) = response.into_parts();
    let mut data = Vec::new();
    append(&message, message.encoded_len(), &mut data);

    let mut response = Response::new(Body::new(OneMessage { data: Some(data.into()), has_ended: false }));
    (*response.headers_mut(), *response.extensions_mut()) = (metadata.into_headers(), extensions);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The body of a successful answer: the message, and then the status.
struct OneMessage {
    data: Option<Bytes>,
    has_ended: bool,
}

impl http_body::Body for OneMessage {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match self.data.take() {
            Some(data) => Frame::data(data),
            None if self.has_ended => return Poll::Ready(None),
            None => {
                self.has_ended = true;
                Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]))
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tower::service_fn;

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    /// Sends frames to a shortcut whose handler repeats a text twice, and whose server echoes the body without a status.
    async fn call(frames: &[&[u8]], encoding: Option<&str>) -> (Bytes, Option<HeaderMap>) {
        let echo =
            service_fn(|request: Request<Body>| async { Ok(Response::new(request.into_body())) }.boxed());
        let frames: Vec<_> =
            frames.iter().map(|data| Ok::<_, Status>(Frame::data(Bytes::from(data.to_vec())))).collect();
        let mut request = Request::new(Body::new(StreamBody::new(stream::iter(frames))));
        request.headers_mut().extend(encoding.map(|name| (ENCODING, name.parse().expect("ASCII"))));
        let Ok(response) = FastPath::new(echo, (), 16)
            .call(request, |(), text: tonic::Request<String>| {
                async move { Ok(text.get_ref().repeat(2).into()) }.boxed()
            })
            .await;
        let body = response.into_body().collect().await.expect("a body");
        let trailers = body.trailers().cloned();
        (body.to_bytes(), trailers)
    }

    #[tokio::test]
    async fn a_small_message_goes_straight_to_its_handler() {
        let message = framed(0, &"ab".to_owned().encode_to_vec());
        for frames in [&[&message[..]][..], &[&message, b""]] {
            let (body, trailers) = call(frames, None).await;
            assert_eq!(body, framed(0, &"abab".to_owned().encode_to_vec()));
            assert_eq!(trailers.expect("a status")[Status::GRPC_STATUS], "0");
        }
    }

    #[tokio::test]
    async fn every_other_request_reaches_the_server_unchanged() {
        let text = "ab".to_owned().encode_to_vec();
        let (plain, compressed, garbled) = (framed(0, &text), framed(1, &text), framed(0, b"\xff"));
        let (large, twice) = (framed(0, &"x".repeat(14).encode_to_vec()), plain.repeat(2));
        let (start, end) = plain.split_at(6);
        let odd: [&[&[u8]]; 8] = [
            &[],
            &[b"\0"],
            &[&compressed],
            &[&garbled],
            &[&large],
            &[start, end],
            &[&twice],
            &[&plain, &plain],
        ];
        for frames in odd {
            assert_eq!(call(frames, None).await, (frames.concat().into(), None), "{frames:?}");
        }
        assert_eq!(call(&[&plain], Some("zstd")).await, (plain.into(), None));
    }
}
