//! The subset of etcd's v3 API needed for comparative benchmarks. The messages of the most frequent calls are
//! hand-written with etcd's public field numbers, so that only what is needed gets decoded.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_client::Credentials;
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, AuthenticateRequest, AuthenticateResponse},
    v3lockpb,
};
use quorate_types::{Error, KeyRange, Refusal, Secret};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    ErrorKind,
    unary::{Method, UnaryClient},
};
use crate::bench::BenchError;

/// A client for etcd's API on one connection.
#[derive(Clone)]
pub(in crate::bench) struct EtcdClient {
    client: UnaryClient,
    put: Method,
    range: Method,
    txn: Method,
    delete: Method,
    grant: Method,
    lock: Method,
    status: Method,
    is_serializable: bool,
}

/// The ids of an etcd member and of its leader.
pub(in crate::bench) struct EtcdStatus {
    pub member_id: u64,
    pub leader_id: u64,
}

impl EtcdClient {
    /// Creates a client. Reads are linearizable unless `is_serializable` is set, which corresponds
    /// to Quorate's `eventual`.
    ///
    /// # Errors
    /// `Invalid` if the address is malformed.
    pub fn new(
        address: &str,
        token: Option<&Secret>,
        is_serializable: bool,
    ) -> Result<EtcdClient, BenchError> {
        let client = UnaryClient::new(address)?.with_token(token)?;
        Ok(EtcdClient {
            put: client.method("/etcdserverpb.KV/Put")?,
            range: client.method("/etcdserverpb.KV/Range")?,
            txn: client.method("/etcdserverpb.KV/Txn")?,
            delete: client.method("/etcdserverpb.KV/DeleteRange")?,
            grant: client.method("/etcdserverpb.Lease/LeaseGrant")?,
            lock: client.method("/v3lockpb.Lock/Lock")?,
            status: client.method("/etcdserverpb.Maintenance/Status")?,
            is_serializable,
            client,
        })
    }

    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ErrorKind> {
        let request = PutRequest { key, value };
        let answer = self.client.call::<PutResponse>(&self.put, &request).await;
        answer.map(drop).map_err(|status| error_kind(&status))
    }

    /// Reads a key. Returns whether it exists.
    pub async fn get(&mut self, key: Bytes) -> Result<bool, ErrorKind> {
        let request = RangeRequest { key, serializable: self.is_serializable };
        let answer = self.client.call::<RangeResponse>(&self.range, &request).await;
        answer.map(|answer| !answer.kvs.is_empty()).map_err(|status| error_kind(&status))
    }

    /// Puts all pairs in one transaction. If `must_exist` is set, the puts are applied only if the first key
    /// exists. Returns whether they were applied.
    pub async fn put_all(&mut self, pairs: Vec<(Bytes, Bytes)>, must_exist: bool) -> Result<bool, ErrorKind> {
        let first = pairs.first().filter(|_| must_exist).map(|(key, _)| key.clone());
        let exists = |key| Compare { result: GREATER, target: VERSION, key, version: Some(0) };
        let put = |(key, value)| RequestOp { put: Some(PutRequest { key, value }) };
        let request = TxnRequest {
            compare: first.map(exists).into_iter().collect(),
            success: pairs.into_iter().map(put).collect(),
        };
        let answer = self.client.call::<TxnResponse>(&self.txn, &request).await;
        answer.map(|answer| answer.succeeded).map_err(|status| error_kind(&status))
    }

    pub async fn delete(&mut self, key: Bytes) -> Result<(), ErrorKind> {
        let request = pb::DeleteRangeRequest { key, ..Default::default() };
        let answer = self.client.call::<pb::DeleteRangeResponse>(&self.delete, &request).await;
        answer.map(drop).map_err(|status| error_kind(&status))
    }

    pub async fn grant(&mut self, ttl: Duration) -> Result<i64, ErrorKind> {
        let request = pb::LeaseGrantRequest { ttl: ttl.as_secs().cast_signed(), id: 0 };
        let answer = self.client.call::<pb::LeaseGrantResponse>(&self.grant, &request).await;
        answer.map(|answer| answer.id).map_err(|status| error_kind(&status))
    }

    /// Takes a lock, and returns the key whose deletion releases it. The first call is the transaction of the mutex
    /// in etcd's Go client. If the lock is busy, the `Lock` service waits for it.
    pub async fn lock(&mut self, name: &str, lease: i64) -> Result<Bytes, ErrorKind> {
        let key = Bytes::from(format!("{name}/{lease:x}"));
        let request = join_queue(name, &key, lease);
        let answer = self.client.call::<pb::TxnResponse>(&self.txn, &request).await;
        let is_first =
            match answer.map_err(|status| error_kind(&status))?.responses.pop().and_then(|op| op.response) {
                Some(pb::response_op::Response::ResponseRange(oldest)) => {
                    oldest.kvs.iter().all(|kv| kv.key == key)
                }
                _ => return Err(ErrorKind::new("protocol")),
            };
        if !is_first {
            let request = v3lockpb::LockRequest { name: name.to_owned().into(), lease };
            let answer = self.client.call::<v3lockpb::LockResponse>(&self.lock, &request).await;
            answer.map_err(|status| error_kind(&status))?;
        }
        Ok(key)
    }

    pub async fn status(&mut self) -> Result<EtcdStatus, ErrorKind> {
        let answer = self.client.call::<StatusResponse>(&self.status, &StatusRequest {}).await;
        let answer = answer.map_err(|status| error_kind(&status))?;
        let member_id = answer.header.unwrap_or_default().member_id;
        Ok(EtcdStatus { member_id, leader_id: answer.leader })
    }
}

/// Builds a transaction that creates `key` unless it exists, and reads the oldest key of the lock's queue.
fn join_queue(name: &str, key: &Bytes, lease: i64) -> pb::TxnRequest {
    use pb::request_op::Request::{RequestPut, RequestRange};
    let (op, queue) =
        (|request| pb::RequestOp { request: Some(request) }, KeyRange::prefix(format!("{name}/")));
    let oldest = op(RequestRange(pb::RangeRequest {
        key: queue.start,
        range_end: queue.end.unwrap_or_default(),
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend.into(),
        sort_target: pb::range_request::SortTarget::Create.into(),
        ..Default::default()
    }));
    let is_missing = pb::Compare {
        key: key.clone(),
        target: pb::compare::CompareTarget::Create.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let put = op(RequestPut(pb::PutRequest { key: key.clone(), lease, ..Default::default() }));
    let get = op(RequestRange(pb::RangeRequest { key: key.clone(), ..Default::default() }));
    pb::TxnRequest {
        compare: vec![is_missing],
        success: vec![put, oldest.clone()],
        failure: vec![get, oldest],
    }
}

/// Logs in at the first endpoint that answers. Returns `None` without credentials, or if authentication is off.
pub(super) async fn token(
    endpoints: &[String],
    credentials: Option<&Credentials>,
    limit: Duration,
) -> Result<Option<Secret>, BenchError> {
    let Some(credentials) = credentials else { return Ok(None) };
    let no_password = || BenchError::Invalid("--etcd needs --user and a password, not a token".into());
    let (user, password) = credentials.as_password().ok_or_else(no_password)?;
    let request = AuthenticateRequest { name: user.into(), password: password.expose().into() };
    let mut failure = BenchError::Etcd("deadline");
    for address in endpoints {
        let mut client = UnaryClient::new(address)?;
        let method = client.method("/etcdserverpb.Auth/Authenticate")?;
        match timeout(limit, client.call::<AuthenticateResponse>(&method, &request)).await {
            Ok(Ok(answer)) => return Ok(Some(answer.token.into())),
            Ok(Err(status)) => match status.code() {
                Code::FailedPrecondition => return Ok(None),
                Code::InvalidArgument => return Err(Error::from(Refusal::LoginFailed).into()),
                _ => failure = BenchError::Etcd(error_kind(&status).name),
            },
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Returns the kind of an error. Uses Quorate's names for errors that both systems have.
fn error_kind(status: &Status) -> ErrorKind {
    ErrorKind::new(match status.code() {
        Code::Unavailable => "connection",
        Code::DeadlineExceeded => "deadline",
        Code::ResourceExhausted => "overloaded",
        Code::InvalidArgument => "invalid",
        Code::Unauthenticated => "invalid_token",
        Code::PermissionDenied => "permission_denied",
        Code::OutOfRange => "out_of_range",
        Code::FailedPrecondition => "failed_precondition",
        Code::Unknown => "unknown_outcome",
        Code::Unimplemented => "protocol",
        _ => "other",
    })
}

/// `Compare.CompareResult.GREATER`.
const GREATER: i32 = 1;
/// `Compare.CompareTarget.VERSION`.
const VERSION: i32 = 0;

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    result: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    /// In etcd this field is part of a oneof, so it must be encoded even when it is 0.
    #[prost(int64, optional, tag = "4")]
    version: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_encoding_that_etcd_expects() {
        let request = RangeRequest { key: "k".into(), serializable: true };
        assert_eq!(request.encode_to_vec(), [0x0a, 1, b'k', 0x38, 1]);
        let compare = Compare { result: GREATER, target: VERSION, key: "k".into(), version: Some(0) };
        assert_eq!(compare.encode_to_vec(), [0x08, 1, 0x1a, 1, b'k', 0x20, 0]);
        let put = RequestOp { put: Some(PutRequest { key: "k".into(), value: "v".into() }) };
        assert_eq!(put.encode_to_vec(), [0x12, 6, 0x0a, 1, b'k', 0x12, 1, b'v']);
    }
}
