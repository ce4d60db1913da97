//! Routes each call to its gRPC service.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use futures::future::Either;
use http::{Request, Response};
use quorate_client::pb::v1::kv_server::KvServer;
use tonic::{body::Body, service::Routes};
use tower::Service;

use super::{Handlers, etcd};

/// All services of a member.
///
/// Most calls go to `Kv` or its etcd counterpart, so those two bypass tonic's router, whose boxed
/// futures and bodies would make a call about 5 % more expensive.
#[derive(Clone)]
pub struct Services {
    pub(super) kv: KvServer<Handlers>,
    pub(super) etcd: etcd::Etcd,
    pub(super) etcd_kv: etcd::KvService,
    pub(super) others: Routes,
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<
        <KvServer<Handlers> as Service<Request<Body>>>::Future,
        Either<
            <etcd::KvService as Service<Request<Body>>>::Future,
            Either<<Routes as Service<Request<Body>>>::Future, Ready<Result<Response<Body>, Infallible>>>,
        >,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.others, cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if is_for_kv(path) {
            Either::Left(self.kv.call(request))
        } else if etcd::serves(path)
            && let Err(refusal) = self.etcd.admit(request.headers())
        {
            Either::Right(Either::Right(Either::Right(ready(Ok(refusal.into_http())))))
        } else if path.starts_with(etcd::KV_PATH) {
            Either::Right(Either::Left(self.etcd_kv.call(request)))
        } else {
            Either::Right(Either::Right(Either::Left(self.others.call(request))))
        }
    }
}

/// Returns whether a path has the form `/quorate.v1.Kv/<method>`.
fn is_for_kv(path: &str) -> bool {
    path.starts_with("/quorate.v1.Kv/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_full_service_name_routes_to_kv() {
        assert!(is_for_kv("/quorate.v1.Kv/Range") && is_for_kv("/quorate.v1.Kv/NoSuchMethod"));
        for other in
            ["/quorate.v1.Lease/Grant", "/quorate.v1.KvX/Range", "/quorate.v1.Kv", "quorate.v1.Kv/Range", "/"]
        {
            assert!(!is_for_kv(other), "{other}");
        }
    }
}
