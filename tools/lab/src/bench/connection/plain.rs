//! Plain gRPC calls to Quorate, without the routing, retries, sessions and request ids of the Rust
//! client.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::pb::v1;
use quorate_common::pb::convert::{self, RequestKind};
use quorate_types::{Consistency, KeyRange, Range, Secret, Txn};
use tonic::Status;

use super::{
    ErrorKind,
    pipeline::PipelineConnector,
    unary::{Method, UnaryClient},
};
use crate::bench::BenchError;

/// A client for the `Kv` service on one connection.
#[derive(Clone)]
pub(in crate::bench) struct PlainClient {
    client: UnaryClient,
    put: Method,
    range: Method,
    txn: Method,
    consistency: v1::Consistency,
}

impl PlainClient {
    /// # Errors
    /// `Invalid` if the address is malformed.
    pub fn new(
        address: &str,
        token: Option<&Secret>,
        consistency: Consistency,
    ) -> Result<PlainClient, BenchError> {
        let client = UnaryClient::new(address)?.with_token(token)?;
        Ok(PlainClient {
            put: client.method("/quorate.v1.Kv/Put")?,
            range: client.method("/quorate.v1.Kv/Range")?,
            txn: client.method("/quorate.v1.Kv/Txn")?,
            consistency: consistency.into(),
            client,
        })
    }

    /// Returns a connector that opens pipelines to the same member. `limit` is the timeout for each
    /// operation.
    pub fn pipeline_connector(&self, limit: Duration) -> PipelineConnector {
        PipelineConnector::new(self.client.address(), self.client.token().cloned(), self.consistency, limit)
    }

    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ErrorKind> {
        let request = v1::PutRequest { key, value, ..v1::PutRequest::default() };
        let answer = self.client.call::<v1::PutResponse>(&self.put, &request).await;
        answer.map(drop).map_err(|status| error_kind(&status, RequestKind::Write))
    }

    /// Reads a key. Returns whether it exists.
    pub async fn get(&mut self, key: Bytes) -> Result<bool, ErrorKind> {
        let query = Some(Range::new(KeyRange::key(key)).into());
        let request = v1::RangeRequest { query, consistency: Some(self.consistency) };
        let answer = self.client.call::<v1::RangeResponse>(&self.range, &request).await;
        let answer = answer.map_err(|status| error_kind(&status, RequestKind::Read))?;
        Ok(!answer.kvs.is_empty())
    }

    /// Runs a transaction. Returns whether its conditions held.
    pub async fn txn(&mut self, txn: Txn) -> Result<bool, ErrorKind> {
        let request = v1::TxnRequest { txn: Some(txn.into()), write_options: None };
        let answer = self.client.call::<v1::TxnResponse>(&self.txn, &request).await;
        let answer = answer.map_err(|status| error_kind(&status, RequestKind::Write))?;
        Ok(answer.result.is_some_and(|result| result.succeeded))
    }
}

/// Converts a gRPC status to the kind of error that the Rust client would report.
pub(super) fn error_kind(status: &Status, kind: RequestKind) -> ErrorKind {
    convert::from_status(status, "", kind).into()
}
