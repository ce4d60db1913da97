//! A raw `Kv.Pipeline` stream, without the routing, retries and queue of the Rust client.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, header::AUTHORIZATION};
use prost::Message;
use quorate_client::pb::v1::{self, kv_client::KvClient, pipeline_answer::Answer, pipeline_call::Request};
use quorate_common::{
    env::{Net, Tcp},
    pb::convert::{self, RequestKind},
};
use quorate_types::{KeyRange, Range};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, metadata::MetadataMap};

use super::{DEADLINE, ErrorKind, NOT_FOUND, plain::error_kind, put_txn};

/// The maximum number of queued messages. If the queue is full, the sender waits.
const MESSAGES_MAX: usize = 4;
/// The maximum size of one message. Every member accepts messages of this size.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// Opens streams to one member, and creates requests for them.
#[derive(Clone)]
pub(in crate::bench) struct PipelineConnector {
    address: String,
    token: Option<HeaderValue>,
    consistency: v1::Consistency,
    /// The timeout for each operation.
    limit: Duration,
}

/// An open stream.
pub(in crate::bench) struct PipelineStream {
    messages: mpsc::Sender<v1::PipelineRequest>,
    answers: Streaming<v1::PipelineResponse>,
    limit: Duration,
}

impl PipelineConnector {
    pub fn new(
        address: &str,
        token: Option<HeaderValue>,
        consistency: v1::Consistency,
        limit: Duration,
    ) -> PipelineConnector {
        PipelineConnector { address: address.to_owned(), token, consistency, limit }
    }

    /// Opens a stream on a new connection.
    pub async fn open(&self) -> Result<PipelineStream, ErrorKind> {
        let (messages, queue) = mpsc::channel(MESSAGES_MAX);
        let net: Arc<dyn Net> = Arc::new(Tcp);
        let mut service = KvClient::new(net.channel(&self.address).map_err(|_| ErrorKind::new("invalid"))?);
        let mut request = tonic::Request::new(ReceiverStream::new(queue));
        *request.metadata_mut() = MetadataMap::from_headers(
            self.token.iter().map(|token| (AUTHORIZATION, token.clone())).collect(),
        );
        let opened = timeout(self.limit, service.pipeline(request)).await;
        let opened = opened.map_err(|_| DEADLINE)?;
        let answers = opened.map_err(|status| error_kind(&status, RequestKind::Read))?.into_inner();
        Ok(PipelineStream { messages, answers, limit: self.limit })
    }

    pub fn get(&self, key: Bytes) -> Request {
        let query = Some(Range::new(KeyRange::key(key)).into());
        Request::Range(v1::RangeRequest { query, consistency: Some(self.consistency) })
    }

    pub fn put(&self, key: Bytes, value: Bytes) -> Request {
        Request::Put(v1::PutRequest { key, value, ..v1::PutRequest::default() })
    }

    /// Returns a transaction that puts a key if it exists.
    pub fn put_existing(&self, key: Bytes, value: Bytes) -> Request {
        let txn = put_txn(vec![(key, value)], true);
        Request::Txn(v1::TxnRequest { txn: Some(txn.into()), write_options: None })
    }
}

impl PipelineStream {
    /// Sends requests with their ids, in as few messages as possible.
    pub async fn send(&self, requests: Vec<(u64, Request)>) -> Result<(), ErrorKind> {
        let timeout_ms = self.limit.as_millis() as u64;
        let (mut calls, mut message_bytes) = (Vec::new(), 0);
        for (id, request) in requests {
            let call = v1::PipelineCall { id, timeout_ms, request: Some(request), ..Default::default() };
            let call_bytes = call.encoded_len();
            if message_bytes + call_bytes > MESSAGE_BYTES_MAX && !calls.is_empty() {
                self.send_message(std::mem::take(&mut calls)).await?;
                message_bytes = 0;
            }
            message_bytes += call_bytes;
            calls.push(call);
        }
        self.send_message(calls).await
    }

    async fn send_message(&self, calls: Vec<v1::PipelineCall>) -> Result<(), ErrorKind> {
        let sent = self.messages.send(v1::PipelineRequest { calls }).await;
        sent.map_err(|_| ErrorKind::new("connection"))
    }

    /// Waits for the next answers. Members answer each call within its timeout, so a stream that
    /// stays silent for twice as long has failed.
    pub async fn next(&mut self) -> Result<Vec<v1::PipelineAnswer>, ErrorKind> {
        match timeout(self.limit * 2, self.answers.message()).await {
            Ok(Ok(Some(response))) => Ok(response.answers),
            Ok(Ok(None)) => Err(ErrorKind::new("connection")),
            Ok(Err(status)) => Err(error_kind(&status, RequestKind::Write)),
            Err(_) => Err(DEADLINE),
        }
    }
}

/// Converts an answer to the outcome of its operation.
pub(in crate::bench) fn outcome(answer: Option<Answer>) -> Result<(), ErrorKind> {
    match answer {
        Some(Answer::Failure(failure)) => {
            Err(error_kind(&convert::error::status_of_failure(failure), RequestKind::Write))
        }
        Some(Answer::Range(answer)) if answer.kvs.is_empty() => Err(NOT_FOUND),
        Some(Answer::Txn(answer)) if !answer.result.as_ref().is_some_and(|result| result.succeeded) => {
            Err(NOT_FOUND)
        }
        Some(_) => Ok(()),
        None => Err(ErrorKind::new("protocol")),
    }
}
