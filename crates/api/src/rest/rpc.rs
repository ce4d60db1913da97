//! Clients of this member's own gRPC services, which act for the sender of an HTTP request.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::{HeaderMap, Request, Response, uri::PathAndQuery};
use prost::{DecodeError, Message};
use quorate_common::pb::{
    convert,
    metadata::REQUEST_ID,
    v1::{
        self, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
        lock_client::LockClient,
    },
};
use quorate_node::{Node, Renewal};
use quorate_transport::CallMemory;
use quorate_types::{
    CallOptions, Consistency, Error, Guard, Header, KeptAlive, LeaseId, Level, Range, RangeAnswer, Txn,
    TxnResult, WriteAnswer,
};
use tonic::{Code, Status, Streaming, body::Body};
use tower::{ServiceExt, util::BoxCloneSyncService};

use super::reply::{HttpError, Reply, error_of};
use crate::{large::Builder, raw_codec::Codec};

/// The gRPC services of a member.
pub type Grpc = BoxCloneSyncService<Request<Body>, Response<Body>, !>;

/// The headers that become metadata.
const FORWARDED: [&str; 3] = [REQUEST_ID, "traceparent", "authorization"];

/// The limit on the size of an answer. There is none, because the services limit their own answers.
const ANY_SIZE: usize = usize::MAX;

pub struct Rpc {
    grpc: Grpc,
    builder: Builder,
    /// The time that the services allow for one call.
    pub timeout: Duration,
}

impl Rpc {
    pub fn new(grpc: Grpc, node: &Node, headers: &HeaderMap, memory: Arc<CallMemory>) -> Rpc {
        let builder = Builder::new(node, &memory);

        let forwarded = headers.iter().filter(|(name, _)| FORWARDED.contains(&name.as_str()));
        let metadata: HeaderMap = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
        let grpc = grpc.map_request(move |mut request: Request<Body>| {
            request.headers_mut().extend(metadata.clone());
            request.extensions_mut().insert(memory.clone());
            request
        });
        Rpc { grpc: Grpc::new(grpc), builder, timeout: node.config().default_timeout }
    }

    pub fn kv(&self) -> KvClient<Grpc> {
        KvClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn lock(&self) -> LockClient<Grpc> {
        LockClient::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    pub fn lease(&self) -> LeaseClient<Grpc> {
        LeaseClient::new(self.grpc.clone())
    }

    pub fn auth(&self) -> AuthClient<Grpc> {
        AuthClient::new(self.grpc.clone())
    }

    /// Returns a client that leaves its responses encoded.
    fn raw(&self) -> tonic::client::Grpc<Grpc> {
        tonic::client::Grpc::new(self.grpc.clone()).max_decoding_message_size(ANY_SIZE)
    }

    /// Runs `reply`, which formats `bytes` of protobuf as JSON. A large reply is built off the runtime's thread.
    pub async fn build(&self, bytes: usize, reply: impl FnOnce() -> Reply + Send + 'static) -> Reply {
        match self.builder.json(bytes, reply).await {
            Ok(reply) => reply,
            Err(status) => Err(self.read_failed(status)),
        }
    }

    /// Converts the failure of a read. If the member has aborted it for lack of memory, it certainly had no effect.
    pub fn read_failed(&self, status: Status) -> HttpError {
        let is_aborted = status.code() == Code::Unavailable && status.details().is_empty();
        if is_aborted { self.builder.memory().exhausted().into() } else { status.into() }
    }

    /// Calls a method whose response may be large, and [builds](Rpc::build) the reply from it.
    pub async fn reply_from<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message,
        reply: impl FnOnce(R) -> Reply + Send + 'static,
    ) -> Reply {
        let request = tonic::Request::new(Bytes::from(request.encode_to_vec()));
        let called = self.raw().unary(request, PathAndQuery::from_static(path), Codec).await;
        let response = called.map_err(|status| self.read_failed(status))?.into_inner();

        self.build(response.len(), move || reply(R::decode(response).map_err(undecodable)?)).await
    }

    /// Opens a watch stream. Its responses are encoded.
    pub async fn watch(
        &self,
        requests: impl Stream<Item = v1::WatchRequest> + Send + 'static,
    ) -> Result<Streaming<Bytes>, HttpError> {
        let requests = tonic::Request::new(requests.map(|request| Bytes::from(request.encode_to_vec())));
        let path = PathAndQuery::from_static("/quorate.v1.Watch/Watch");
        Ok(self.raw().streaming(requests, path, Codec).await?.into_inner())
    }

    /// Reads a range that is not formatted as JSON.
    pub async fn range(&self, range: Range, level: Level) -> Result<RangeAnswer, HttpError> {
        let answer =
            self.kv().range(range_request(range, level)).await.map_err(|status| self.read_failed(status))?;
        Ok(convert::answer::range(answer.into_inner(), level)?)
    }

    /// Reads a range, and [builds](Rpc::build) the reply from it.
    pub async fn reply_from_range(
        &self,
        range: Range,
        level: Level,
        reply: impl FnOnce(RangeAnswer) -> Reply + Send + 'static,
    ) -> Reply {
        let reply = move |response: v1::RangeResponse| reply(convert::answer::range(response, level)?);
        self.reply_from("/quorate.v1.Kv/Range", range_request(range, level), reply).await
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

/// Converts the failure to decode a response of this member's own services.
pub fn undecodable(error: DecodeError) -> Error {
    Error::Protocol(error.to_string())
}

fn range_request(range: Range, level: Level) -> v1::RangeRequest {
    v1::RangeRequest { query: Some(range.into()), consistency: Some(Consistency::from(level).into()) }
}

fn guarded(guard: Option<Guard>) -> Option<v1::WriteOptions> {
    convert::write_options(&CallOptions { guards: Vec::from_iter(guard), ..CallOptions::default() })
}
