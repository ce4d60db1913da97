//! Clients of this member's own gRPC services, which act for the sender of an HTTP request.

use std::{sync::Arc, time::Duration};

use futures::stream;
use http::{HeaderMap, Request, Response};
use quorate_common::pb::{
    convert,
    metadata::REQUEST_ID,
    v1::{
        self, auth_client::AuthClient, election_client::ElectionClient, kv_client::KvClient,
        lease_client::LeaseClient, lock_client::LockClient, watch_client::WatchClient,
    },
};
use quorate_node::Renewal;
use quorate_transport::CallMemory;
use quorate_types::{
    CallOptions, Consistency, Error, Guard, Header, KeptAlive, LeaseId, Level, Range, RangeAnswer, Txn,
    TxnResult, WriteAnswer,
};
use tonic::body::Body;
use tower::{ServiceExt, util::BoxCloneSyncService};

use super::reply::{HttpError, error_of};

/// The gRPC services of a member.
pub type Grpc = BoxCloneSyncService<Request<Body>, Response<Body>, !>;

/// The headers that become metadata.
const FORWARDED: [&str; 3] = [REQUEST_ID, "traceparent", "authorization"];

/// The limit on the size of an answer. There is none, because the services limit their own answers.
const ANY_SIZE: usize = usize::MAX;

pub struct Rpc {
    grpc: Grpc,
    /// The time that the services allow for one call.
    pub timeout: Duration,
}

impl Rpc {
    pub fn new(grpc: Grpc, headers: &HeaderMap, memory: Arc<CallMemory>, timeout: Duration) -> Rpc {
        let forwarded = headers.iter().filter(|(name, _)| FORWARDED.contains(&name.as_str()));
        let metadata: HeaderMap = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
        let grpc = grpc.map_request(move |mut request: Request<Body>| {
            request.headers_mut().extend(metadata.clone());
            request.extensions_mut().insert(memory.clone());
            request
        });
        Rpc { grpc: Grpc::new(grpc), timeout }
    }

    pub fn kv(&self) -> KvClient<Grpc> {
        KvClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn lock(&self) -> LockClient<Grpc> {
        LockClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn election(&self) -> ElectionClient<Grpc> {
        ElectionClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn watch(&self) -> WatchClient<Grpc> {
        WatchClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn lease(&self) -> LeaseClient<Grpc> {
        LeaseClient::new(self.grpc.clone())
    }

    pub fn auth(&self) -> AuthClient<Grpc> {
        AuthClient::new(self.grpc.clone())
    }

    pub async fn range(&self, range: Range, level: Level) -> Result<RangeAnswer, HttpError> {
        let consistency = Some(Consistency::from(level).into());
        let answer = self.kv().range(v1::RangeRequest { query: Some(range.into()), consistency }).await?;
        Ok(convert::answer::range(answer.into_inner(), level)?)
    }

    pub async fn txn(&self, txn: Txn, guard: Option<Guard>) -> Result<WriteAnswer<TxnResult>, Error> {
        let request = v1::TxnRequest { txn: Some(txn.into()), write_options: guarded(guard) };
        convert::answer::txn(self.kv().txn(request).await.map_err(error_of)?.into_inner())
    }

    pub async fn keep_alive(&self, id: LeaseId, renewal: Renewal) -> Result<KeptAlive, HttpError> {
        let mut requests = tonic::Request::new(stream::iter([v1::LeaseKeepAliveRequest { id }]));
        requests.extensions_mut().insert(renewal);
        let mut answers = self.lease().keep_alive(requests).await?.into_inner();
        let answer = convert::required("the renewal", answers.message().await?)?;
        // The metrics count a stream as cancelled unless it is read to its end.
        answers.trailers().await?;
        Ok(convert::lease::kept_alive(answer)?)
    }

    pub async fn revoke(&self, id: LeaseId, guard: Option<Guard>) -> Result<Header, HttpError> {
        let answer =
            self.lease().revoke(v1::LeaseRevokeRequest { id, write_options: guarded(guard) }).await?;
        Ok(convert::answer::header(answer.into_inner().header)?)
    }
}

fn guarded(guard: Option<Guard>) -> Option<v1::WriteOptions> {
    convert::write_options(&CallOptions { guards: Vec::from_iter(guard), ..CallOptions::default() })
}
