//! Records the traffic of the calls that other members make.

use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::future::{BoxFuture, Either};
use http::{Request, Response};
use tonic::body::Body;
use tower::Service;

use super::PeerContext;
use crate::envelope;

/// Wraps the service for the members of this cluster.
pub struct Counted<S, L> {
    pub service: S,
    pub context: Arc<OnceLock<PeerContext<L>>>,
}

impl<S: Clone, L> Clone for Counted<S, L> {
    fn clone(&self) -> Self {
        Counted { service: self.service.clone(), context: self.context.clone() }
    }
}

impl<S, L> Service<Request<Body>> for Counted<S, L>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, !>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let caller = envelope::sender(request.headers()).zip(self.context.get());
        let traffic = caller.and_then(|(sender, context)| context.peer_clients.traffic_from(sender));
        let Some(traffic) = traffic else { return Either::Left(self.service.call(request)) };
        let response = self.service.call(request.map(|body| traffic.clone().receiving(body)));
        Either::Right(Box::pin(async move { Ok(response.await?.map(|body| traffic.sending(body))) }))
    }
}
