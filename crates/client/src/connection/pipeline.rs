//! `Kv.Pipeline`: many calls share one stream per connection, which saves most of the cost of a
//! gRPC call.
//!
//! Calls are queued. Whenever the transport is ready, all queued calls are sent as one message, so batching
//! adds no delay. Responses are matched by id. If the stream breaks, calls that were still queued were not
//! sent, and all others have an unknown outcome. Errors and retries are therefore the same as for separate
//! calls.
//!
//! A call that was sent is not cancelled when its future is dropped. It runs until it completes or reaches
//! its deadline.

use std::{
    collections::HashMap,
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};

use futures::Stream;
use parking_lot::Mutex;
use prost::Message;
use quorate_types::{ClusterId, Error};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Response, Status, Streaming, transport::Channel};

use super::{
    services,
    token::{Token, request_with},
};
use crate::pb::{
    convert::{RequestKind, error::status_of_failure, from_status, to_status},
    large::AnswerSize,
    metadata::REQUEST_ID,
    v1::{self, kv_client::KvClient, pipeline_answer::Answer, pipeline_call},
};

/// The maximum number of calls queued for the transport. Further callers wait until there is capacity.
const QUEUED_MAX: usize = 1024;

/// Requests larger than this are sent as separate calls: they would delay the others and save
/// little.
const CALL_BYTES_MAX: usize = 16 << 10;

/// The maximum size of the calls in one message. Every member accepts this size, even with the
/// smallest request limit.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// An upper bound on the per-call overhead: id, request id, timeout, tags and lengths.
const CALL_BYTES_EXTRA: usize = 128;

/// How long a stream takes new calls. A stream that stayed open would keep an expired token working, and would
/// keep the member from closing an idle connection.
const STREAM_LIFETIME: Duration = Duration::from_secs(10);

/// A request that can be sent through a pipeline or as a separate gRPC call.
pub(crate) trait Pipelined: Message + AnswerSize + Sized {
    type Answer: Send + 'static;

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
    ($request:ty, $answer:ty, $kind:ident, $method:ident) => {
        impl Pipelined for $request {
            type Answer = $answer;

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

pipelined!(v1::RangeRequest, v1::RangeResponse, Range, range);
pipelined!(v1::PutRequest, v1::PutResponse, Put, put);
pipelined!(v1::DeleteRequest, v1::DeleteResponse, Delete, delete);
pipelined!(v1::TxnRequest, v1::TxnResponse, Txn, txn);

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
        let is_small = || request.get_ref().encoded_len() <= CALL_BYTES_MAX && !request.get_ref().is_large();
        if pipelined && is_small() {
            let queue = self.pipeline.queue(&self.channel, self.token.as_ref(), self.cluster).await?;
            return self.send_pipelined(queue, request).await;
        }
        R::send_unary(services::kv(self.channel), request).await
    }

    async fn send_pipelined<R: Pipelined>(
        self,
        queue: mpsc::Sender<QueuedCall>,
        request: Request<R>,
    ) -> Result<Response<R::Answer>, Status> {
        let request_id = request.metadata().get(REQUEST_ID).and_then(|id| id.to_str().ok());
        let request_id = request_id.unwrap_or_default().to_owned();
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let timeout_ms = (remaining.as_millis() as u64).max(1);
        let request = Some(request.into_inner().wrap());
        let (answer_sender, answer) = oneshot::channel();
        let call = v1::PipelineCall { id: 0, request_id, timeout_ms, request };
        let queued = queue.send(QueuedCall { call, answer_sender }).await;
        queued.map_err(|_| self.pipeline.not_sent("the stream has ended"))?;
        // Every call that was sent receives a response or an error, so a dropped sender means that the call
        // was never sent.
        let answer = answer.await.map_err(|_| self.pipeline.not_sent("the stream has ended"))?;
        match answer? {
            Answer::Failure(failure) => Err(status_of_failure(failure)),
            answer => R::unwrap(answer)
                .map(Response::new)
                .ok_or_else(|| Status::data_loss("the answer does not match the request type")),
        }
    }
}

/// The pipeline of one connection. It opens a stream when one is needed.
pub(crate) struct Pipeline {
    address: String,
    /// The open stream. Locked while a stream is being opened, so that concurrent calls open only one.
    #[expect(clippy::disallowed_types, reason = "each call runs in a task")]
    stream: tokio::sync::Mutex<Option<PipelineStream>>,
}

struct PipelineStream {
    /// The generation of the token that the stream was opened with.
    generation: Option<u64>,
    queue: mpsc::Sender<QueuedCall>,
    unanswered: Arc<Mutex<Unanswered>>,
    _retirement: AbortOnDropHandle<()>,
}

struct QueuedCall {
    call: v1::PipelineCall,
    answer_sender: AnswerSender,
}

type AnswerSender = oneshot::Sender<Result<Answer, Status>>;

impl Pipeline {
    pub fn new(address: String) -> Pipeline {
        Pipeline { address, stream: Default::default() }
    }

    /// Returns the queue of the open stream, opening a stream if necessary. Waits for the member to accept the
    /// stream, so that no call is queued for a member that cannot serve it.
    ///
    /// A stream keeps its token, so a newer token gets a new stream. The old one ends after its last response.
    async fn queue(
        self: &Arc<Self>,
        channel: &Channel,
        token: Option<&Token>,
        cluster: Option<ClusterId>,
    ) -> Result<mpsc::Sender<QueuedCall>, Status> {
        let mut stream = self.stream.lock().await;
        let generation = token.map(|token| token.generation);
        let is_usable =
            |open: &&PipelineStream| open.generation >= generation && !open.unanswered.lock().has_ended;
        if let Some(stream) = stream.as_ref().filter(is_usable) {
            return Ok(stream.queue.clone());
        }
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        let unanswered = Arc::new(Mutex::default());
        let messages = Messages { queued, next: None, unanswered: unanswered.clone() };
        match services::kv(channel.clone()).pipeline(request_with(token, cluster, messages)).await {
            Ok(answers) => {
                tokio::spawn(deliver_answers(answers.into_inner(), unanswered.clone()));
                let _retirement = AbortOnDropHandle::new(tokio::spawn(retire_stream(Arc::downgrade(self))));
                *stream = Some(PipelineStream { generation, queue: queue.clone(), unanswered, _retirement });
                Ok(queue)
            }
            // The caller turns this into a hint about a wrong port.
            Err(status) if status.code() == Code::Unimplemented => Err(status),
            Err(status) if from_status(&status, &self.address, RequestKind::Read).refusal().is_some() => {
                Err(status)
            }
            Err(status) => Err(self.not_sent(&format!("cannot open a stream: {}", status.message()))),
        }
    }

    /// Builds the status for a call that was never sent and can be retried.
    fn not_sent(&self, why: &str) -> Status {
        let (endpoint, why) = (self.address.clone(), why.to_owned());
        to_status(&Error::Connection { endpoint, why, maybe_committed: false }, "")
    }
}

/// Lets the stream end after its last response, once its lifetime is over. The next call opens another.
async fn retire_stream(pipeline: Weak<Pipeline>) {
    sleep(STREAM_LIFETIME).await;
    if let Some(pipeline) = pipeline.upgrade() {
        pipeline.stream.lock().await.take();
    }
}

/// The calls that were sent on a stream and are awaiting a response.
#[derive(Default)]
struct Unanswered {
    by_id: HashMap<u64, AnswerSender>,
    last_id: u64,
    /// The stream has ended: no more calls may be sent.
    has_ended: bool,
}

/// Delivers responses until the stream closes, then fails the remaining calls with an unknown outcome.
async fn deliver_answers(mut answers: Streaming<v1::PipelineResponse>, unanswered: Arc<Mutex<Unanswered>>) {
    let why = loop {
        match answers.message().await {
            Ok(Some(response)) => {
                let mut unanswered = unanswered.lock();
                for v1::PipelineAnswer { id, answer } in response.answers {
                    let answer = answer.ok_or_else(|| Status::data_loss("the answer is empty"));
                    if let Some(sender) = unanswered.by_id.remove(&id) {
                        // Fails if the caller has dropped its future.
                        let _ = sender.send(answer);
                    }
                }
            }
            Ok(None) => break "the stream has ended".to_owned(),
            Err(status) => break format!("the stream has ended: {}", status.message()),
        }
    };
    tracing::debug!(why, "the pipeline stream closed");
    let senders = {
        let mut unanswered = unanswered.lock();
        unanswered.has_ended = true;
        std::mem::take(&mut unanswered.by_id)
    };
    for sender in senders.into_values() {
        let _ = sender.send(Err(Status::unavailable(&why)));
    }
}

/// The request side of a stream. The transport polls it when it is ready to send.
struct Messages {
    queued: mpsc::Receiver<QueuedCall>,
    /// A call that did not fit into the last message.
    next: Option<QueuedCall>,
    unanswered: Arc<Mutex<Unanswered>>,
}

impl Stream for Messages {
    type Item = v1::PipelineRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::PipelineRequest>> {
        let this = &mut *self;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let is_closed = loop {
            let queued = match this.next.take() {
                Some(queued) => Poll::Ready(Some(queued)),
                None => this.queued.poll_recv(cx),
            };
            let Poll::Ready(Some(queued)) = queued else { break queued.is_ready() };
            // Skip calls that were cancelled before they could be sent.
            if queued.answer_sender.is_closed() {
                continue;
            }
            bytes += queued.call.encoded_len() + CALL_BYTES_EXTRA;
            if bytes > MESSAGE_BYTES_MAX && !batch.is_empty() {
                this.next = Some(queued);
                break false;
            }
            batch.push(queued);
        };
        match (batch.is_empty(), is_closed) {
            (true, true) => Poll::Ready(None),
            (true, false) => Poll::Pending,
            (false, _) => Poll::Ready(this.message(batch)),
        }
    }
}

impl Messages {
    /// Numbers the calls and registers them as unanswered. If the stream has ended, drops the calls without
    /// sending them and returns `None`.
    fn message(&mut self, batch: Vec<QueuedCall>) -> Option<v1::PipelineRequest> {
        let mut unanswered = self.unanswered.lock();
        if unanswered.has_ended {
            self.queued.close();
            while self.queued.try_recv().is_ok() {}
            return None;
        }
        let mut calls = Vec::with_capacity(batch.len());
        for QueuedCall { call, answer_sender } in batch {
            unanswered.last_id += 1;
            let id = unanswered.last_id;
            unanswered.by_id.insert(id, answer_sender);
            calls.push(v1::PipelineCall { id, ..call });
        }
        Some(v1::PipelineRequest { calls })
    }
}
