//! Limits the memory used by non-members: callers that do not send this cluster's id.
//!
//! tonic reads a unary request before its handler can refuse the caller. Non-members cannot all be refused
//! earlier, because a member that founds or joins a cluster does not know the id yet. With these limits,
//! non-members hold less than a quarter of the peer port's memory even if they occupy every connection.

use std::{
    future::{Ready, ready},
    mem,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt, future::Either};
use http::{Request, Response};
use http_body_util::{BodyStream, StreamBody};
use quorate_transport::CallMemory;
use quorate_types::ClusterId;
use tokio::time::sleep;
use tonic::{body::Body, metadata::MetadataMap};
use tower::Service;

use super::refuse;
use crate::envelope::Envelope;

/// The maximum size of a non-member's message. The largest legitimate one lists the founding members.
pub const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// A non-member's call is refused if its connection holds more memory than this.
const CONNECTION_BYTES_MAX: usize = 128 << 10;

/// A non-member's request is cut off after this long.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// Routes each call by its metadata, before its request is read.
#[derive(Clone)]
pub struct Router<M, S> {
    pub cluster_id: Arc<OnceLock<ClusterId>>,
    pub members: M,
    /// The peer service for callers that are not members, limited to messages of [`MESSAGE_BYTES_MAX`].
    pub non_members: S,
}

impl<M, S> Router<M, S> {
    fn is_from_cluster(&self, request: &mut Request<Body>) -> bool {
        let metadata = MetadataMap::from_headers(mem::take(request.headers_mut()));
        let envelope = Envelope::open(&metadata);
        *request.headers_mut() = metadata.into_headers();
        envelope.is_ok_and(|envelope| self.cluster_id.get() == Some(&envelope.cluster_id))
    }
}

impl<M, S> Service<Request<Body>> for Router<M, S>
where
    M: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<M::Future, Either<S::Future, Ready<Result<Response<Body>, !>>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.members.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.is_from_cluster(&mut request) {
            return Either::Left(self.members.call(request));
        }
        if let Some(memory) = request.extensions().get::<Arc<CallMemory>>()
            && memory.connection().share.held() > CONNECTION_BYTES_MAX
        {
            return Either::Right(Either::Right(ready(Ok(refuse(memory.exhausted()).into_http()))));
        }
        Either::Right(Either::Left(self.non_members.call(request.map(with_deadline))))
    }
}

fn with_deadline(body: Body) -> Body {
    Body::new(StreamBody::new(BodyStream::new(body).take_until(sleep(REQUEST_TIME_MAX))))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream;
    use http_body::Frame;
    use tokio::time::{Instant, timeout};
    use tonic::Status;

    use super::*;

    const CLUSTER: ClusterId = 7;

    async fn read(request: Request<Body>) -> Result<Response<Body>, !> {
        BodyStream::new(request.into_body()).count().await;
        Ok(Response::new(Body::empty()))
    }

    /// Sends only the headers of a call, on a connection that holds `held` bytes. Returns how long the
    /// call stays open, or `None` if it does not end.
    async fn silent_call(cluster_id: ClusterId, held: usize) -> Option<Duration> {
        let silence = stream::pending::<Result<Frame<Bytes>, Status>>();
        let mut request = Request::new(Body::new(StreamBody::new(silence)));
        let envelope = Envelope { cluster_id, from: 2, to: 1 };
        *request.headers_mut() = envelope.wrap(()).metadata().clone().into_headers();
        let memory = CallMemory::unlimited();
        memory.hold(held);
        request.extensions_mut().insert(memory);
        let service = tower::service_fn(read);
        let mut router =
            Router { cluster_id: Arc::new(OnceLock::from(CLUSTER)), members: service, non_members: service };
        let began = Instant::now();
        timeout(10 * REQUEST_TIME_MAX, router.call(request)).await.ok().map(|_| began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_calls_are_limited_for_non_members_but_not_for_members() {
        assert_eq!(silent_call(0, 0).await, Some(REQUEST_TIME_MAX));
        assert_eq!(silent_call(0, CONNECTION_BYTES_MAX).await, Some(Duration::ZERO));
        assert_eq!(silent_call(CLUSTER, CONNECTION_BYTES_MAX).await, None);
    }
}
