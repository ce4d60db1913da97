//! Passes the bodies of requests and responses through the flow control of a [`Link`].

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame};
use tonic::{Status, body::Body};
use tower::Service;

use super::Link;
use crate::traffic::PeerChannel;

/// Messages up to this size, such as heartbeats, are neither delayed nor counted.
const UNPACED_BYTES_MAX: usize = 256;

/// A channel whose requests are paced.
#[derive(Clone)]
pub struct PacedChannel {
    channel: PeerChannel,
    link: Arc<Link>,
}

impl PacedChannel {
    pub fn new(link: Arc<Link>) -> PacedChannel {
        PacedChannel { channel: link.channel.clone(), link }
    }
}

impl Service<Request<Body>> for PacedChannel {
    type Response = <PeerChannel as Service<Request<Body>>>::Response;
    type Error = <PeerChannel as Service<Request<Body>>>::Error;
    type Future = <PeerChannel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.channel.call(request.map(|body| paced(body, self.link.clone())))
    }
}

/// Paces a response if its handler has attached the caller's [`Link`] as an extension.
pub fn pace_response(mut response: Response<Body>) -> Response<Body> {
    match response.extensions_mut().remove::<Arc<Link>>() {
        Some(link) => response.map(|body| paced(body, link)),
        None => response,
    }
}

fn paced(body: Body, link: Arc<Link>) -> Body {
    Body::new(PacedBody { body, link, unsent: Bytes::new(), waiting: None })
}

struct PacedBody {
    body: Body,
    link: Arc<Link>,
    /// The rest of the last frame of `body`.
    unsent: Bytes,
    waiting: Option<BoxFuture<'static, usize>>,
}

impl PacedBody {
    /// Waits for room in the window, and returns the next piece of `unsent`.
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        let wanted = self.unsent.len();
        if self.waiting.is_none()
            && let Some(taken) = self.link.try_take(wanted)
        {
            return Poll::Ready(self.unsent.split_to(taken));
        }
        let waiting = self.waiting.get_or_insert_with(|| self.link.clone().take(wanted).boxed());
        let taken = ready!(waiting.poll_unpin(cx));
        self.waiting = None;
        Poll::Ready(self.unsent.split_to(taken))
    }
}

impl HttpBody for PacedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.unsent.is_empty() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            match data.filter(|data| data.len() > UNPACED_BYTES_MAX) {
                Some(data) => self.unsent = data.clone(),
                None => return Poll::Ready(frame),
            }
        }
        self.poll_piece(cx).map(|piece| Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }
}
