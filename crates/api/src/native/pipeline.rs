//! `quorate.v1.Kv.Pipeline`: many calls on one stream, answered in batches and in any order.
//!
//! [`Handlers`] executes each call exactly like a unary one. A single task serves the stream: it
//! reads messages, runs their calls concurrently, and collects the answers. A commit that completes
//! a hundred calls therefore wakes one task, which sends one message. No answer waits for a batch
//! to fill: a batch holds what was completed while the transport was busy with the previous one.
//!
//! Calls are not ordered, and cannot be cancelled individually.

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
    vec,
};

use futures::{Stream, StreamExt, stream::FuturesUnordered};
use prost::Message;
use quorate_common::pb::{
    convert,
    large::AnswerSize,
    v1::{self, pipeline_answer::Answer, pipeline_call::Request},
};
use quorate_telemetry::trace;
use quorate_types::{Error, Limit};
use tokio::{
    sync::mpsc::{self, error::SendError},
    task::{unconstrained, yield_now},
    time::{Instant, sleep},
};
use tonic::{Code, Status};

use crate::{
    Handlers, Messages, access,
    context::{RpcContext, stream_from_task},
    refusal,
};

/// The maximum number of calls per stream that are in flight or have unsent answers. At this limit
/// the member stops reading the stream, so HTTP/2 flow control applies backpressure. Unary calls
/// have the same limit per connection.
const CALLS_MAX: usize = 1024;

/// The approximate limit on unsent answers, in bytes. At this limit no new call starts. Calls in
/// flight still complete, and their answers are queued.
const READY_BYTES_MAX: usize = 4 << 20;

/// The approximate maximum size of a response message. A single answer can exceed it.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The maximum number of answers per message.
const MESSAGE_ANSWERS_MAX: usize = 256;

/// The size of a message that the member accepts even if `limits.request_bytes_max` is smaller.
pub(crate) const REQUEST_BYTES_MIN: usize = 64 << 10;

/// The maximum number of calls per message. An empty call takes two bytes on the wire but far more
/// in memory, so the size of the message is not a sufficient bound.
const MESSAGE_CALLS_MAX: usize = 16 << 10;

/// The maximum number of large calls in flight per stream: those whose answers can be megabytes in size, such
/// as range reads and transactions. At this limit the next such call waits, as do all calls after it.
const LARGE_CALLS_MAX: usize = 16;

/// The approximate memory overhead of a call in flight, excluding its request.
const CALL_BYTES: usize = 2 << 10;

/// The smallest change in a stream's memory use that is reported to the member's budget. Reporting every call
/// would add noticeable overhead.
const REPORTED_BYTES_MIN: usize = 32 << 10;

/// How much memory a connection may hold when the budget is exhausted. An incoming batch of calls is still
/// accepted if the batch and the connection's other streams together stay within this limit. Refusing a batch
/// ends the stream, which leaves the client unsure of the outcome of every unanswered call.
const EXHAUSTED_BYTES_MAX: usize = 512 << 10;

/// How long a stream can be idle during shutdown before it is closed. Calls that arrive before
/// then are refused with `ShuttingDown`.
const IDLE_MAX: Duration = Duration::from_millis(100);

type Response = Result<v1::PipelineResponse, Status>;

/// Answers the calls on a stream until the client closes it, or until it goes idle during shutdown.
pub(crate) fn responses(
    handlers: Handlers,
    stream: RpcContext,
    token: Option<Vec<u8>>,
    requests: tonic::Streaming<v1::PipelineRequest>,
) -> Messages<v1::PipelineResponse> {
    let stopping = handlers.node.watches_closed();
    let calls = Calls::new(requests.boxed(), stream.clone());
    let handlers = Arc::new(handlers);
    let start = move |call, arrived| answer(&handlers, &stream, token.as_deref(), call, arrived);
    // Opt out of tokio's cooperative scheduling, which would cut batches short. This is safe because the task
    // yields on its own after each message's worth of work.
    stream_from_task(|sender| unconstrained(serve(calls, start, sender, stopping)))
}

/// Executes a call, as long as the stream's `token` is valid. Its timeout is measured from `arrived`.
fn answer(
    handlers: &Arc<Handlers>,
    stream: &RpcContext,
    token: Option<&[u8]>,
    call: v1::PipelineCall,
    arrived: Instant,
) -> impl Future<Output = v1::PipelineAnswer> + Send + use<> {
    let path = call.request.as_ref().map(path);
    let mut counted = path.and_then(|path| handlers.calls.begin_pipelined(path, arrived));

    let context = stream.pipelined(&call, arrived).map_err(|error| stream.failure(&error));
    let context = context.and_then(|mut context| {
        if let Some((audited, path)) = stream.audited().zip(path) {
            context.set_audited(audited.part(path));
        }
        let checked = token.map_or(Ok(()), |token| access::check_unexpired(&handlers.node, token));
        checked.map_err(|error| context.failure(&error))?;
        Ok(context)
    });

    let v1::PipelineCall { id, request, .. } = call;
    let handlers = handlers.clone();
    async move {
        let answer = match context {
            Ok(call) => {
                let span = counted.as_mut().and_then(|counted| counted.trace(call.id()));
                let answer = trace::within(span, execute(&handlers, request, &call)).await;
                answer.unwrap_or_else(|error| Answer::Failure(call.failure(&error)))
            }
            Err(failure) => Answer::Failure(failure),
        };
        if let Some(counted) = counted {
            counted.end(if let Answer::Failure(failure) = &answer { failure.code.into() } else { Code::Ok });
        }
        v1::PipelineAnswer { id, answer: Some(answer) }
    }
}

/// Returns the path of the unary call that does the same as `request`.
fn path(request: &Request) -> &'static str {
    match request {
        Request::Range(_) => "/quorate.v1.Kv/Range",
        Request::Put(_) => "/quorate.v1.Kv/Put",
        Request::Delete(_) => "/quorate.v1.Kv/Delete",
        Request::Txn(_) => "/quorate.v1.Kv/Txn",
    }
}

/// Dispatches a call. The rarer kinds are boxed, so that they do not inflate the future of every get and put.
async fn execute(handlers: &Handlers, request: Option<Request>, call: &RpcContext) -> Result<Answer, Error> {
    quorate_telemetry::debug!(request_id = call.id(), "received through a pipeline");
    Ok(match convert::required("request", request)? {
        Request::Range(request) => Answer::Range(handlers.range(request, call).await?),
        Request::Put(request) => Answer::Put(handlers.put(request, call).await?),
        Request::Delete(request) => Answer::Delete(Box::pin(handlers.delete(request, call)).await?),
        Request::Txn(request) => Answer::Txn(Box::pin(handlers.txn(request, call)).await?),
    })
}

enum Event<'a> {
    Message(Option<Result<v1::PipelineRequest, Status>>),
    Answered(Vec<v1::PipelineAnswer>),
    /// The transport can take a message, or the client has disconnected.
    CanSend(Result<mpsc::Permit<'a, Response>, SendError<()>>),
    Stopping,
    /// The member is stopping, and the stream has been idle for [`IDLE_MAX`].
    Idle,
}

/// Serves a stream until it ends. `start` returns the future that executes a call.
async fn serve<M, F>(
    mut calls: Calls<M>,
    start: impl Fn(v1::PipelineCall, Instant) -> F,
    sender: mpsc::Sender<Response>,
    stopping: impl Future<Output = ()>,
) where
    M: Stream<Item = Result<v1::PipelineRequest, Status>> + Unpin,
    F: Future<Output = v1::PipelineAnswer>,
{
    let mut stopping = pin!(stopping);
    let mut running = FuturesUnordered::new();
    while !calls.is_finished() {
        calls.is_memory_low = calls.stream.memory().check(0).is_err();
        while let Some(call) = calls.next_call() {
            running.push(start(call, calls.arrived));
        }
        calls.report_memory();
        let event = tokio::select! {
            biased;
            permit = sender.reserve(), if calls.has_full_batch() => Event::CanSend(permit),
            answers = answered(&mut running), if !running.is_empty() => Event::Answered(answers),
            message = calls.messages.next(), if calls.can_read() => Event::Message(message),
            permit = sender.reserve(), if !calls.ready.is_empty() => Event::CanSend(permit),
            () = &mut stopping, if !calls.stopping => Event::Stopping,
            () = async { sleep(IDLE_MAX).await }, if calls.stopping && calls.is_idle() => Event::Idle,
        };
        let more_may_follow = matches!(event, Event::Answered(_) | Event::Message(_));
        calls.handle(event);
        if more_may_follow {
            // Yield so that the task that completed these calls can complete more for the same batch.
            // Yielding also keeps a steady flow of messages from starving other tasks.
            yield_now().await;
        }
    }
    if let Some(status) = calls.error {
        // This fails only if the client has disconnected.
        let _ = sender.send(Err(status)).await;
    }
}

/// Waits for a call to complete. Returns all answers that are available by then, up to one
/// message's worth.
async fn answered<F>(running: &mut FuturesUnordered<F>) -> Vec<v1::PipelineAnswer>
where
    F: Future<Output = v1::PipelineAnswer>,
{
    poll_fn(|cx| {
        let (mut answers, mut bytes) = (Vec::new(), 0);
        while answers.len() < MESSAGE_ANSWERS_MAX
            && bytes < MESSAGE_BYTES_MAX
            && let Poll::Ready(Some(answer)) = Pin::new(&mut *running).poll_next(cx)
        {
            bytes += answer.encoded_len();
            answers.push(answer);
        }
        if answers.is_empty() { Poll::Pending } else { Poll::Ready(answers) }
    })
    .await
}

/// Returns whether the answer to a call may hold more than one pair.
fn is_large(call: &v1::PipelineCall) -> bool {
    match &call.request {
        Some(Request::Range(range)) => range.is_large(),
        Some(Request::Put(put)) => put.is_large(),
        Some(Request::Delete(delete)) => delete.is_large(),
        Some(Request::Txn(txn)) => txn.is_large(),
        None => false,
    }
}

/// Returns the size of the request data (a put or a transaction) that stays in memory during the call.
fn request_bytes(call: &v1::PipelineCall) -> usize {
    match &call.request {
        Some(Request::Put(put)) => put.key.len() + put.value.len(),
        Some(Request::Txn(txn)) => txn.encoded_len(),
        Some(Request::Range(_) | Request::Delete(_)) | None => 0,
    }
}

/// Returns the memory used by a call's operations, compares and guards. They can be far larger in memory than
/// on the wire, where each may take as little as two bytes.
fn parts_bytes(call: &v1::PipelineCall) -> usize {
    match &call.request {
        Some(Request::Put(put)) => guards_bytes(put.write_options.as_ref()),
        Some(Request::Delete(delete)) => guards_bytes(delete.write_options.as_ref()),
        Some(Request::Txn(txn)) => {
            guards_bytes(txn.write_options.as_ref()) + txn.txn.as_ref().map_or(0, txn_bytes)
        }
        Some(Request::Range(_)) | None => 0,
    }
}

fn txn_bytes(txn: &v1::Txn) -> usize {
    use v1::op::Op;
    let nested = txn.then_ops.iter().chain(&txn.else_ops).map(|op| match &op.op {
        Some(Op::Put(put)) => guards_bytes(put.write_options.as_ref()),
        Some(Op::Delete(delete)) => guards_bytes(delete.write_options.as_ref()),
        Some(Op::Txn(txn)) => txn_bytes(txn),
        Some(Op::Range(_)) | None => 0,
    });
    let ops = allocated_bytes(&txn.then_ops) + allocated_bytes(&txn.else_ops);
    allocated_bytes(&txn.compares) + ops + nested.sum::<usize>()
}

fn guards_bytes(options: Option<&v1::WriteOptions>) -> usize {
    options.map_or(0, |options| allocated_bytes(&options.guards))
}

fn allocated_bytes<T>(items: &Vec<T>) -> usize {
    items.capacity() * size_of::<T>()
}

/// The calls of one stream and their answers.
struct Calls<M> {
    messages: M,
    stream: RpcContext,
    /// Whether reading has stopped because the client half-closed the stream or sent an invalid message.
    messages_ended: bool,
    /// Calls from the last message that have not started yet.
    waiting: vec::IntoIter<v1::PipelineCall>,
    /// The decoded size of the last message, excluding keys and values.
    waiting_bytes: usize,
    /// When the last message arrived.
    arrived: Instant,
    /// The memory used by each call in flight, by call id.
    in_flight: HashMap<u64, usize>,
    in_flight_bytes: usize,
    /// The ids of in-flight calls whose answers may be large.
    large: HashSet<u64>,
    /// Answers that the transport has not taken, with their sizes.
    ready: VecDeque<(v1::PipelineAnswer, usize)>,
    ready_bytes: usize,
    /// The bytes that are currently reported to the member's memory budget.
    reported_bytes: usize,
    /// Whether the memory budget is exhausted. The stream then runs one call at a time.
    is_memory_low: bool,
    stopping: bool,
    finished: bool,
    /// The error that terminates the stream after the last answer.
    error: Option<Status>,
}

impl<M> Calls<M> {
    fn new(messages: M, stream: RpcContext) -> Calls<M> {
        Calls {
            messages,
            stream,
            messages_ended: false,
            waiting: Vec::new().into_iter(),
            waiting_bytes: 0,
            arrived: Instant::now(),
            in_flight: HashMap::new(),
            in_flight_bytes: 0,
            large: HashSet::new(),
            ready: VecDeque::new(),
            ready_bytes: 0,
            reported_bytes: 0,
            is_memory_low: false,
            stopping: false,
            finished: false,
            error: None,
        }
    }

    fn handle(&mut self, event: Event<'_>) {
        match event {
            Event::Message(Some(Ok(message))) => self.accept(message),
            Event::Message(Some(Err(status))) => {
                let translated = refusal::translate(&status).map(|error| self.stream.status(&error));
                self.end_with(translated.unwrap_or(status));
            }
            Event::Message(None) => self.messages_ended = true,
            Event::Answered(answers) => answers.into_iter().for_each(|answer| self.complete(answer)),
            Event::CanSend(Ok(permit)) => permit.send(Ok(self.next_response())),
            Event::Stopping => self.stopping = true,
            Event::CanSend(Err(_)) | Event::Idle => self.finished = true,
        }
    }

    fn accept(&mut self, message: v1::PipelineRequest) {
        self.arrived = Instant::now();
        if message.calls.len() > MESSAGE_CALLS_MAX {
            let error = Error::too_large(Limit::PipelineCalls, MESSAGE_CALLS_MAX, message.calls.len());
            return self.end_with(self.stream.status(&error));
        }
        let bytes = allocated_bytes(&message.calls) + message.calls.iter().map(parts_bytes).sum::<usize>();
        let others = self.stream.memory().connection().share.held().saturating_sub(self.reported_bytes);
        if bytes >= REPORTED_BYTES_MIN
            && bytes + others > EXHAUSTED_BYTES_MAX
            && let Err(error) = self.stream.memory().check(bytes)
        {
            return self.end_with(self.stream.status(&error));
        }
        (self.waiting, self.waiting_bytes) = (message.calls.into_iter(), bytes);
    }

    /// Returns the next call if it may start now.
    fn next_call(&mut self) -> Option<v1::PipelineCall> {
        let is_large = is_large(self.waiting.as_slice().first()?);
        if !self.has_capacity() || is_large && self.large.len() >= LARGE_CALLS_MAX {
            return None;
        }
        let call = self.waiting.next()?;
        if let Entry::Vacant(free) = self.in_flight.entry(call.id) {
            let bytes = CALL_BYTES + request_bytes(&call);
            self.in_flight_bytes += *free.insert(bytes);
            self.large.extend(is_large.then_some(call.id));
            return Some(call);
        }
        // Reject the duplicate id, because the client would be unable to tell the two answers apart.
        let why = format!("id {} is in use by a call in flight: choose another", call.id);
        let status = self.stream.status(&Error::Invalid(why));
        self.end_with(status);
        None
    }

    /// Starts no more calls. Those in flight are answered before the stream ends with `status`.
    fn end_with(&mut self, status: Status) {
        self.messages_ended = true;
        self.waiting = Vec::new().into_iter();
        self.error = Some(status);
    }

    fn complete(&mut self, answer: v1::PipelineAnswer) {
        self.in_flight_bytes -= self.in_flight.remove(&answer.id).unwrap_or(0);
        self.large.remove(&answer.id);
        let bytes = answer.encoded_len();
        self.ready_bytes += bytes;
        self.ready.push_back((answer, bytes));
    }

    /// Takes as many answers as fit into one message, and always at least one.
    fn next_response(&mut self) -> v1::PipelineResponse {
        let (mut answers, mut filled) = (Vec::with_capacity(self.ready.len().min(MESSAGE_ANSWERS_MAX)), 0);
        let fits =
            |filled: usize, (_, bytes): &(_, usize)| filled == 0 || filled + bytes <= MESSAGE_BYTES_MAX;
        while answers.len() < MESSAGE_ANSWERS_MAX
            && let Some((answer, bytes)) = self.ready.pop_front_if(|next| fits(filled, next))
        {
            filled += bytes;
            answers.push(answer);
        }
        self.ready_bytes -= filled;
        v1::PipelineResponse { answers }
    }

    /// Charges the memory used by calls and answers to the member's budget. The whole charge is released when
    /// the stream ends.
    fn report_memory(&mut self) {
        if self.waiting.as_slice().is_empty() {
            // Replace the exhausted iterator, which would otherwise keep its allocation.
            (self.waiting, self.waiting_bytes) = (Vec::new().into_iter(), 0);
        }
        let ready_bytes = self.ready_bytes + self.ready.len() * size_of::<v1::PipelineAnswer>();
        let (bytes, memory) = (self.waiting_bytes + self.in_flight_bytes + ready_bytes, self.stream.memory());
        if bytes.abs_diff(self.reported_bytes) < REPORTED_BYTES_MIN {
            return;
        }
        match bytes.checked_sub(self.reported_bytes) {
            Some(more) => memory.hold(more),
            None => memory.release(self.reported_bytes - bytes),
        }
        self.reported_bytes = bytes;
    }

    fn has_capacity(&self) -> bool {
        let calls_max = if self.is_memory_low { 1 } else { CALLS_MAX };
        self.in_flight.len() + self.ready.len() < calls_max && self.ready_bytes < READY_BYTES_MAX
    }

    fn can_read(&self) -> bool {
        !self.messages_ended && self.waiting.len() == 0 && self.has_capacity()
    }

    fn has_full_batch(&self) -> bool {
        self.ready.len() >= MESSAGE_ANSWERS_MAX || self.ready_bytes >= MESSAGE_BYTES_MAX
    }

    fn is_idle(&self) -> bool {
        self.waiting.len() == 0 && self.in_flight.is_empty() && self.ready.is_empty()
    }

    fn is_finished(&self) -> bool {
        self.finished || self.messages_ended && self.is_idle()
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::context::tests::{call, limited_call};

    type Responses = Messages<v1::PipelineResponse>;

    fn message(ids: impl IntoIterator<Item = u64>) -> Result<v1::PipelineRequest, Status> {
        let call = |id| v1::PipelineCall { id, ..v1::PipelineCall::default() };
        Ok(v1::PipelineRequest { calls: ids.into_iter().map(call).collect() })
    }

    /// Serves a stream of these messages. Each call acquires a permit, holds it for a millisecond,
    /// and is answered with `value`.
    fn responses_to(
        messages: Vec<Result<v1::PipelineRequest, Status>>,
        permits: &Arc<Semaphore>,
        value: &'static [u8],
    ) -> Responses {
        let permits = permits.clone();
        let start = move |call: v1::PipelineCall, _| {
            let permits = permits.clone();
            async move {
                let _permit = permits.acquire().await;
                sleep(Duration::from_millis(1)).await;
                let failure = v1::Failure { details: value.into(), ..v1::Failure::default() };
                v1::PipelineAnswer { id: call.id, answer: Some(Answer::Failure(failure)) }
            }
        };
        let calls = Calls::new(stream::iter(messages), call());
        stream_from_task(|sender| serve(calls, start, sender, std::future::pending()))
    }

    async fn collect(responses: Responses) -> Vec<Response> {
        responses.collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn unread_answers_hold_no_permits_and_delay_further_calls() {
        let permits = Arc::new(Semaphore::new(CALLS_MAX * 4));
        let responses = responses_to(vec![message(0..5000), message(5000..6000)], &permits, b"");
        // The paused clock advances only when all tasks are idle.
        sleep(Duration::from_secs(1)).await;
        assert_eq!(permits.available_permits(), CALLS_MAX * 4, "completed calls have released their permits");
        permits.close();
        let responses = collect(responses).await;
        let sizes: Vec<_> = responses.iter().flatten().map(|response| response.answers.len()).collect();
        assert!(sizes.iter().all(|size| (1..=MESSAGE_ANSWERS_MAX).contains(size)), "{sizes:?}");
        assert_eq!(sizes.iter().sum::<usize>(), 6000);
        assert!(sizes.len() < 100, "answers are batched: {sizes:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_with_several_answers_respects_the_size_limit() {
        static LARGE: [u8; 100 << 10] = [0; 100 << 10];
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        let sizes = |responses: Vec<Response>| -> Vec<_> {
            responses.into_iter().flatten().map(|response| response.answers.len()).collect()
        };
        let responses = collect(responses_to(vec![message(0..20)], &permits, &LARGE)).await;
        let sizes = sizes(responses);
        assert!(sizes.iter().all(|size| *size <= 2), "{sizes:?}");
        assert_eq!(sizes.iter().sum::<usize>(), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_ends_the_stream_after_the_answers() {
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        let broken = Err(Status::internal("bad varint"));
        let responses =
            collect(responses_to(vec![message([1, 2]), broken, message([3])], &permits, b"")).await;
        let [Ok(answers), Err(status)] = &responses[..] else { panic!("{responses:?}") };
        assert_eq!(answers.answers.len(), 2);
        assert_eq!(status.code(), tonic::Code::InvalidArgument, "{status:?}");
        let twice = collect(responses_to(vec![message([1, 2, 1, 3])], &permits, b"")).await;
        let [Ok(answers), Err(status)] = &twice[..] else { panic!("{twice:?}") };
        assert_eq!(answers.answers.len(), 2, "the call with the duplicate id is not started");
        assert!(status.message().contains("id 1 is in use"), "{status:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_with_too_many_calls_is_refused_entirely() {
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        let most = MESSAGE_CALLS_MAX as u64;
        let answers = |responses: Vec<Response>| -> usize {
            responses.iter().flatten().map(|response| response.answers.len()).sum()
        };
        let responses = collect(responses_to(vec![message(0..most)], &permits, b"")).await;
        assert_eq!(answers(responses), MESSAGE_CALLS_MAX);
        let responses = collect(responses_to(vec![message(0..=most)], &permits, b"")).await;
        let [Err(status)] = &responses[..] else { panic!("{} responses", responses.len()) };
        let error = convert::from_status(status, "member", convert::RequestKind::Write);
        assert!(matches!(error, Error::TooLarge { limit: 16384, actual: 16385, .. }), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn calls_with_large_answers_have_a_lower_concurrency_limit() {
        let prefix = v1::Keys { of: Some(v1::keys::Of::Prefix("k".into())) };
        let query = Some(v1::RangeQuery { keys: Some(prefix), ..Default::default() });
        let range = Request::Range(v1::RangeRequest { query, consistency: None });
        let large = |id| v1::PipelineCall { id, request: Some(range.clone()), ..Default::default() };
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        let message = Ok(v1::PipelineRequest { calls: (0..100).map(large).collect() });
        let mut responses = responses_to(vec![message], &permits, b"");
        let (mut answers, mut most) = (0, 0);
        while let Some(response) = responses.next().await {
            answers += response.expect("answers").answers.len();
            tokio::task::yield_now().await;
            most = most.max(CALLS_MAX - permits.available_permits());
        }
        assert_eq!((answers, most), (100, LARGE_CALLS_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_stream_ends_when_the_member_stops() {
        let start = |_, _| std::future::pending::<v1::PipelineAnswer>();
        let calls = Calls::new(stream::pending(), call());
        let responses = stream_from_task(|sender| serve(calls, start, sender, std::future::ready(())));
        assert!(collect(responses).await.is_empty());
    }

    #[test]
    fn waiting_calls_are_charged_to_the_budget() {
        let mut calls = Calls::new((), call());
        calls.accept(message(0..10_000).expect("a message"));
        calls.report_memory();
        assert!(calls.reported_bytes >= 10_000 * size_of::<v1::PipelineCall>());
    }

    #[tokio::test(start_paused = true)]
    async fn under_memory_pressure_calls_run_serially_and_large_batches_are_refused() {
        let start =
            |call: v1::PipelineCall, _| std::future::ready(v1::PipelineAnswer { id: call.id, answer: None });
        let calls = Calls::new(stream::iter([message(0..2), message(2..10_000)]), limited_call(0));
        let responses =
            collect(stream_from_task(|sender| serve(calls, start, sender, std::future::pending()))).await;
        let [Ok(first), Ok(second), Err(status)] = &responses[..] else { panic!("{responses:?}") };
        assert_eq!((first.answers.len(), second.answers.len()), (1, 1));
        assert!(status.message().contains("overloaded"), "{status:?}");
    }

    #[tokio::test]
    async fn calls_do_not_pin_the_buffer_of_a_large_pipeline_message() {
        let mut frames: Vec<u8> = Vec::new();
        for bytes in [1, 1 << 20, 1] {
            let put = v1::PutRequest { value: vec![0_u8; bytes].into(), ..v1::PutRequest::default() };
            let request = Some(Request::Put(put));
            let calls = vec![v1::PipelineCall { request, ..v1::PipelineCall::default() }];
            let message = v1::PipelineRequest { calls }.encode_to_vec();
            frames.push(0);
            frames.extend((message.len() as u32).to_be_bytes());
            frames.extend(message);
        }
        let mut codec = quorate_common::pb::codec::Codec::<(), v1::PipelineRequest>::default();
        let decoder = tonic::codec::Codec::decoder(&mut codec);
        let body = http_body_util::Full::new(bytes::Bytes::from(frames));
        let mut messages = tonic::Streaming::new_request(decoder, body, None, None);
        for is_copied in [false, true, true] {
            let message = messages.message().await.unwrap().unwrap();
            let Some(Request::Put(put)) = &message.calls[0].request else { panic!("not a put") };
            assert_eq!(put.value.is_unique(), is_copied);
        }
    }

    #[test]
    fn the_operations_of_a_waiting_transaction_are_charged_to_the_budget() {
        let txn = |then_ops| v1::Txn { then_ops, ..v1::Txn::default() };
        let nested = v1::Op { op: Some(v1::op::Op::Txn(txn(vec![v1::Op::default(); 10_000]))) };
        let request =
            Some(Request::Txn(v1::TxnRequest { txn: Some(txn(vec![nested])), write_options: None }));
        let mut calls = Calls::new((), call());
        calls.accept(v1::PipelineRequest { calls: vec![v1::PipelineCall { request, ..Default::default() }] });
        calls.report_memory();
        assert!(calls.reported_bytes >= 10_000 * size_of::<v1::Op>());
    }

    #[test]
    fn under_memory_pressure_an_ordinary_batch_is_refused_only_on_a_greedy_connection() {
        for (others, is_refused) in [(0, false), (EXHAUSTED_BYTES_MAX, true)] {
            let mut calls = Calls::new((), limited_call(0));
            calls.stream.memory().hold(others);
            calls.accept(message(0..256).expect("a message"));
            assert_eq!(calls.error.is_some(), is_refused);
        }
    }
}
