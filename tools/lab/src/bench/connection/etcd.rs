//! The subset of etcd's v3 API needed for comparative benchmarks.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate_client::Credentials;
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, AuthenticateRequest, AuthenticateResponse, watch_request::RequestUnion},
    v3lockpb,
};
use quorate_types::{Error, KeyRange, Refusal, Secret};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    ErrorKind, Values,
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
    renew: Method,
    lock: Method,
    watch: Method,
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
            renew: client.method("/etcdserverpb.Lease/LeaseKeepAlive")?,
            lock: client.method("/v3lockpb.Lock/Lock")?,
            watch: client.method("/etcdserverpb.Watch/Watch")?,
            status: client.method("/etcdserverpb.Maintenance/Status")?,
            is_serializable,
            client,
        })
    }

    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ErrorKind> {
        let request = pb::PutRequest { key, value, ..Default::default() };
        let answer = self.client.call::<pb::PutResponse>(&self.put, &request).await;
        answer.map(drop).map_err(|status| error_kind(&status))
    }

    /// Reads a key. Returns whether it exists.
    pub async fn get(&mut self, key: Bytes) -> Result<bool, ErrorKind> {
        let request = pb::RangeRequest { key, serializable: self.is_serializable, ..Default::default() };
        let answer = self.client.call::<pb::RangeResponse>(&self.range, &request).await;
        answer.map(|answer| !answer.kvs.is_empty()).map_err(|status| error_kind(&status))
    }

    /// Puts all pairs in one transaction. If `must_exist` is set, the puts are applied only if the first key
    /// exists. Returns whether they were applied.
    pub async fn put_all(&mut self, pairs: Vec<(Bytes, Bytes)>, must_exist: bool) -> Result<bool, ErrorKind> {
        let first = pairs.first().filter(|_| must_exist).map(|(key, _)| key.clone());
        let exists = |key| pb::Compare {
            key,
            result: pb::compare::CompareResult::Greater.into(),
            target: pb::compare::CompareTarget::Version.into(),
            target_union: Some(pb::compare::TargetUnion::Version(0)),
            ..Default::default()
        };
        let put = |(key, value)| {
            let put = pb::PutRequest { key, value, ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let request = pb::TxnRequest {
            compare: first.map(exists).into_iter().collect(),
            success: pairs.into_iter().map(put).collect(),
            failure: Vec::new(),
        };
        let answer = self.client.call::<pb::TxnResponse>(&self.txn, &request).await;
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

    /// Renews a lease, on a stream that ends with this one request. Returns whether the lease exists.
    pub async fn renew(&mut self, id: i64) -> Result<bool, ErrorKind> {
        let request = pb::LeaseKeepAliveRequest { id };
        let answer = self.client.call::<pb::LeaseKeepAliveResponse>(&self.renew, &request).await;
        answer.map(|answer| answer.ttl > 0).map_err(|status| error_kind(&status))
    }

    /// Watches a key, and waits until the watch is created.
    pub async fn watch(&mut self, key: Bytes) -> Result<Values, ErrorKind> {
        let create = pb::WatchCreateRequest { key, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let opened = self.client.subscribe::<pb::WatchResponse>(&self.watch, &request).await;
        let mut responses = opened.map_err(|status| error_kind(&status))?;

        let first = responses.next().await;
        if !first.is_some_and(|first| first.created && !first.canceled) {
            return Err(ErrorKind::new("protocol"));
        }

        let events = responses.flat_map(|response| stream::iter(response.events));
        Ok(events.map(|event| event.kv.unwrap_or_default().value).boxed())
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
        let answer = self.client.call::<pb::StatusResponse>(&self.status, &pb::StatusRequest {}).await;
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
