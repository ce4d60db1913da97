//! Routes each call to its gRPC service.

use std::{
    future::ready,
    task::{Context, Poll},
};

use futures::future::Either;
use http::{Request, Response};
use quorate_common::pb::v1::kv_server::{Kv, KvServer};
use quorate_etcd_proto::etcdserverpb::kv_server::Kv as EtcdKv;
use tonic::{body::Body, service::Routes};
use tower::Service;

use crate::{
    Handlers, etcd,
    fast_path::{Answering, FastPath},
};

/// The path prefix of the native service for keys.
const KV_PATH: &str = "/quorate.v1.Kv/";

/// All services of a member.
///
/// Most calls go to `Kv` or its etcd counterpart, so those two bypass tonic's router, whose boxed
/// futures and bodies would make a call about 5 % more expensive.
#[derive(Clone)]
pub struct Services {
    pub(super) kv: FastPath<KvServer<Handlers>, Handlers>,
    pub(super) etcd: etcd::Etcd,
    pub(super) etcd_kv: FastPath<etcd::KvService, etcd::Etcd>,
    pub(super) others: Routes,
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<Answering, <Routes as Service<Request<Body>>>::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        Service::<Request<Body>>::poll_ready(&mut self.others, cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if etcd::serves(path)
            && let Err(refusal) = self.etcd.admit(request.headers())
        {
            return Either::Left(Box::pin(ready(Ok(refusal.into_http()))));
        }
        Either::Left(match (path.strip_prefix(KV_PATH), path.strip_prefix(etcd::KV_PATH)) {
            (Some("Range"), _) => self.kv.call(request, |kv, request| Kv::range(kv, request)),
            (Some("Put"), _) => self.kv.call(request, |kv, request| Kv::put(kv, request)),
            (Some("Txn"), _) => self.kv.call(request, |kv, request| Kv::txn(kv, request)),
            (Some(_), _) => self.kv.server.call(request),
            (_, Some("Range")) => self.etcd_kv.call(request, |kv, request| EtcdKv::range(kv, request)),
            (_, Some("Put")) => self.etcd_kv.call(request, |kv, request| EtcdKv::put(kv, request)),
            (_, Some("Txn")) => self.etcd_kv.call(request, |kv, request| EtcdKv::txn(kv, request)),
            (_, Some("DeleteRange")) => {
                self.etcd_kv.call(request, |kv, request| EtcdKv::delete_range(kv, request))
            }
            (_, Some(_)) => self.etcd_kv.server.call(request),
            (None, None) => return Either::Right(self.others.call(request)),
        })
    }
}
