//! `Kv.Pipeline`: many calls share one stream per connection, which saves most of the cost of a gRPC call. Errors,
//! retries and round trips are the same as for separate calls.
//!
//! The responses of a stream arrive in order, and nothing in a get says how large its value is. So calls that return a value
//! have a stream of their own, and are sent separately while the connection receives large responses.

mod stream;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use quorate_common::pb::{convert::to_status, large::AnswerSize, metadata::REQUEST_ID};
use quorate_types::{ClusterId, Error};
use tokio::{runtime::Handle, time::Instant};
use tonic::{Request, Response, Status, transport::Channel};

use self::stream::{PendingCall, Stream};
use super::{
    services,
    token::{Token, request_with},
};
use crate::pb::v1::{self, kv_client::KvClient, pipeline_answer::Answer, pipeline_call};

/// Requests larger than this are sent as separate calls: they would delay the others and save
/// little.
const CALL_BYTES_MAX: usize = 16 << 10;

/// A response of this size delays those behind it noticeably on a slow link.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

/// How long gets are sent separately after a large response.
const SEPARATE_TIME: Duration = Duration::from_secs(10);

/// A request that can be sent through a pipeline or as a separate gRPC call.
pub(crate) trait Pipelined: Message + AnswerSize + Sized {
    type Answer: Message + Send + 'static;

    /// Whether the response can have a stored value.
    fn returns_value(&self) -> bool;

    fn wrap(self) -> pipeline_call::Request;

    /// Extracts the response. `None` if it belongs to another kind of request.
    fn unwrap(answer: Answer) -> Option<Self::Answer>;

    /// Sends the request as a separate call.
    fn send_unary(
        service: KvClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
}

macro_rules! pipelined {
    ($request:ty, $answer:ty, $kind:ident, $method:ident, $returns_value:expr) => {
        impl Pipelined for $request {
            type Answer = $answer;

            fn returns_value(&self) -> bool {
                $returns_value(self)
            }

            fn wrap(self) -> pipeline_call::Request {
                pipeline_call::Request::$kind(self)
            }

            fn unwrap(answer: Answer) -> Option<$answer> {
                if let Answer::$kind(answer) = answer { Some(answer) } else { None }
            }

            async fn send_unary(
                mut service: KvClient<Channel>,
                request: Request<Self>,
            ) -> Result<Response<$answer>, Status> {
                service.$method(request).await
            }
        }
    };
}

pipelined!(v1::RangeRequest, v1::RangeResponse, Range, range, |_| true);
pipelined!(v1::PutRequest, v1::PutResponse, Put, put, |put: &v1::PutRequest| put.prev_kv);
pipelined!(v1::DeleteRequest, v1::DeleteResponse, Delete, delete, AnswerSize::is_large);
pipelined!(v1::TxnRequest, v1::TxnResponse, Txn, txn, AnswerSize::is_large);

/// The connection, deadline and token of one attempt.
pub(crate) struct Transport {
    pub channel: Channel,
    pub pipeline: Arc<Pipeline>,
    pub deadline: Instant,
    pub token: Option<Token>,
    pub cluster: Option<ClusterId>,
    /// Whether the call makes this attempt because another one is late.
    pub is_hedge: bool,
}

impl Transport {
    /// Sends a request through the pipeline if `pipelined` is set, and the request and its response are small.
    /// Otherwise sends a separate call.
    pub async fn send<R: Pipelined>(
        self,
        request: Request<R>,
        pipelined: bool,
    ) -> Result<Response<R::Answer>, Status> {
        let returns_value = request.get_ref().returns_value();
        let is_small = || request.get_ref().encoded_len() <= CALL_BYTES_MAX && !request.get_ref().is_large();
        let has_one_pair = returns_value && !request.get_ref().is_large();

        let response = if pipelined && is_small() && !(returns_value && self.pipeline.receives_large_values())
        {
            let lane = if returns_value { &self.pipeline.reads } else { &self.pipeline.writes };
            let mut call = self.join_stream(lane, request.map(R::wrap));
            let answer = call.outcome().await.ok_or_else(|| self.pipeline.not_sent())??;
            let answer = R::unwrap(answer).map(Response::new);
            answer.ok_or_else(|| Status::data_loss("the answer does not match the request type"))?
        } else {
            // Boxed so that it does not inflate the future of every pipelined call.
            Box::pin(R::send_unary(services::kv(self.channel), request)).await?
        };

        if has_one_pair {
            self.pipeline.note_value(response.get_ref().encoded_len());
        }
        Ok(response)
    }

    /// Sends a call on the lane's stream, or on a new one if that cannot take it.
    fn join_stream(&self, lane: &Lane, request: Request<pipeline_call::Request>) -> PendingCall {
        let (metadata, _, request) = request.into_parts();
        let request_id = metadata.get(REQUEST_ID);
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let mut call = v1::PipelineCall {
            id: 0,
            request_id: request_id.and_then(|id| id.to_str().ok()).unwrap_or_default().to_owned(),
            timeout_ms: (remaining.as_millis() as u64).max(1),
            request: Some(request),
        };

        let generation = self.token.as_ref().map(|token| token.generation);
        let mut current = lane.lock();
        let usable = current.as_ref().filter(|it| it.generation >= generation && it.cluster == self.cluster);
        if let Some(pending) = usable.and_then(|current| current.stream.try_send(&mut call)) {
            return pending;
        }

        // If the member rejects the stream, its log names the call that has opened it.
        let mut envelope = request_with(self.token.as_ref(), self.cluster, ());
        if let Some(id) = request_id {
            envelope.metadata_mut().insert(REQUEST_ID, id.clone());
        }

        let (stream, pending) = Stream::open(&self.pipeline.runtime, self.channel.clone(), envelope, call);
        *current = Some(CurrentStream { stream, generation, cluster: self.cluster });
        pending
    }
}

/// The pipeline of one connection. Each lane opens a stream when one is needed.
pub(crate) struct Pipeline {
    address: String,
    /// The runtime that drives the connection. That of a caller may end or block while others need the stream.
    runtime: Handle,
    reads: Lane,
    writes: Lane,
    /// The bytes that the connection has received.
    received: Arc<AtomicU64>,
    /// That count when a read last ended, or when none was waiting.
    received_at_progress: AtomicU64,
    large_value_at: Mutex<Option<Instant>>,
}

type Lane = Mutex<Option<CurrentStream>>;

/// The newest stream, with the metadata that it keeps for all its calls.
struct CurrentStream {
    stream: Stream,
    /// The generation of its token.
    generation: Option<u64>,
    cluster: Option<ClusterId>,
}

impl Pipeline {
    pub fn new(address: String, received: Arc<AtomicU64>) -> Pipeline {
        Pipeline {
            address,
            runtime: Handle::current(),
            reads: Lane::default(),
            writes: Lane::default(),
            received,
            received_at_progress: AtomicU64::new(0),
            large_value_at: Mutex::default(),
        }
    }

    /// Records the size of a response to a read of one key.
    fn note_value(&self, bytes: usize) {
        self.received_at_progress.store(self.received.load(Relaxed), Relaxed);
        if bytes >= LARGE_RESPONSE_BYTES {
            *self.large_value_at.lock() = Some(Instant::now());
        }
    }

    /// Whether a large value has arrived recently, or seems to be arriving on the stream of reads.
    fn receives_large_values(&self) -> bool {
        if self.large_value_at.lock().is_some_and(|at| at.elapsed() < SEPARATE_TIME) {
            return true;
        }

        let received = self.received.load(Relaxed);
        if self.reads.lock().as_ref().is_none_or(|current| current.stream.is_idle()) {
            self.received_at_progress.store(received, Relaxed);
        }
        received.saturating_sub(self.received_at_progress.load(Relaxed)) >= LARGE_RESPONSE_BYTES as u64
    }

    /// Builds the status for a call that was never sent and can be retried.
    fn not_sent(&self) -> Status {
        let (endpoint, why) = (self.address.clone(), "the stream has ended".to_owned());
        to_status(&Error::Connection { endpoint, why, maybe_committed: false }, "")
    }
}
