//! One `Kv.Pipeline` stream, and the calls that share it.
//!
//! Calls are queued. Whenever the transport is ready, all queued calls are sent as one message, so batching adds no
//! delay. The first message directly follows the stream's headers, so opening a stream costs no round trip either.
//!
//! A stream takes new calls until it is *retired*, and ends after its last response. A member cannot cancel a single call.
//! So a call that is dropped retires its stream, and the whole stream is cancelled once nobody waits for it.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use quorate_common::pb::convert::error::status_of_failure;
use tokio::{runtime::Handle, sync::oneshot, task::AbortHandle, time::sleep};
use tonic::{Code, Request, Status, transport::Channel};

use crate::{
    connection::services,
    pb::v1::{self, pipeline_answer::Answer},
};

/// The maximum size of the calls in one message. Every member accepts this size, even with the
/// smallest request limit.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// An upper bound on the tag and length of a call in a message.
const CALL_BYTES_EXTRA: usize = 8;

/// How long a stream takes new calls. A stream that stayed open would keep the member from closing an idle connection.
const LIFETIME: Duration = Duration::from_secs(10);

/// How many bytes of requests a stream takes. nginx applies its limit for one request, by default 1 MiB, to a whole stream.
const STREAM_BYTES_MAX: usize = 512 << 10;

/// A stream with this many calls in flight takes further ones, whatever their size. Its flow control is what keeps a
/// burst from filling the connection, and each new stream would get a window of its own.
const BURST_CALLS_MIN: usize = 64;

type Outcome = Result<Answer, Status>;

/// The handle with which calls join a stream. Dropping it retires the stream.
pub(super) struct Stream(Arc<Mutex<Calls>>);

impl Stream {
    /// Opens a stream with the metadata of `envelope`, and sends its first call.
    pub fn open(
        runtime: &Handle,
        channel: Channel,
        envelope: Request<()>,
        first: v1::PipelineCall,
    ) -> (Stream, PendingCall) {
        let stream = Stream(Arc::default());
        let pending = stream.enqueue(&mut stream.0.lock(), first);

        let request = envelope.map(|()| Requests(stream.0.clone()));
        let task = runtime.spawn(Responses(stream.0.clone()).run(channel, request));
        stream.0.lock().task = Some(task.abort_handle());
        (stream, pending)
    }

    /// Sends a call and takes it out of `call`, unless the stream is retired.
    pub fn try_send(&self, call: &mut v1::PipelineCall) -> Option<PendingCall> {
        let mut calls = self.0.lock();
        let is_full = calls.request_bytes >= STREAM_BYTES_MAX && calls.waiting.len() < BURST_CALLS_MIN;
        if calls.is_retired || is_full {
            return None;
        }

        Some(self.enqueue(&mut calls, std::mem::take(call)))
    }

    /// Whether no call waits for a response.
    pub fn is_idle(&self) -> bool {
        self.0.lock().waiting.is_empty()
    }

    fn enqueue(&self, calls: &mut Calls, mut call: v1::PipelineCall) -> PendingCall {
        let (sender, outcome) = oneshot::channel();
        calls.last_id += 1;
        call.id = calls.last_id;
        calls.waiting.insert(call.id, sender);

        let bytes = call.encoded_len() + CALL_BYTES_EXTRA;
        calls.request_bytes += bytes;
        calls.unsent.push_back((call, bytes));
        calls.wake_transport();
        PendingCall { id: calls.last_id, outcome, calls: self.0.clone(), has_ended: false }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.lock().retire();
    }
}

/// A call that has joined a stream. Dropping it cancels the call.
pub(super) struct PendingCall {
    id: u64,
    outcome: oneshot::Receiver<Outcome>,
    calls: Arc<Mutex<Calls>>,
    has_ended: bool,
}

impl PendingCall {
    /// Waits for the response. Returns `None` if the stream has ended before the call was sent.
    pub async fn outcome(&mut self) -> Option<Outcome> {
        let outcome = (&mut self.outcome).await.ok();
        self.has_ended = true;
        outcome
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.has_ended {
            self.calls.lock().abandon(self.id);
        }
    }
}

/// What the callers and both directions of a stream share.
#[derive(Default)]
struct Calls {
    /// The calls that the transport has not taken yet, with their sizes. Callers are the only bound: the queue stops growing
    /// as soon as one of them gives up.
    unsent: VecDeque<(v1::PipelineCall, usize)>,
    /// The callers that wait for a response, by the id of their call.
    waiting: BTreeMap<u64, oneshot::Sender<Outcome>>,
    last_id: u64,
    last_sent_id: u64,
    request_bytes: usize,
    is_retired: bool,
    has_abandoned_calls: bool,
    transport: Option<Waker>,
    /// The task that reads the responses. Aborting it cancels the stream.
    task: Option<AbortHandle>,
}

impl Calls {
    fn retire(&mut self) {
        self.is_retired = true;
        self.wake_transport();
    }

    fn wake_transport(&mut self) {
        if let Some(transport) = self.transport.take() {
            transport.wake();
        }
    }

    fn abandon(&mut self, id: u64) {
        if self.waiting.remove(&id).is_some() {
            self.has_abandoned_calls = true;
            self.retire();
            self.cancel_if_unwanted();
        }
    }

    fn cancel_if_unwanted(&self) {
        if self.has_abandoned_calls
            && self.waiting.is_empty()
            && let Some(task) = &self.task
        {
            task.abort();
        }
    }

    /// Takes as many queued calls as fit into one message, and skips those that were dropped.
    fn next_batch(&mut self) -> Vec<v1::PipelineCall> {
        let (mut batch, mut filled) = (Vec::new(), 0);
        while let Some((call, bytes)) =
            self.unsent.pop_front_if(|(_, bytes)| filled + *bytes <= MESSAGE_BYTES_MAX)
        {
            if self.waiting.contains_key(&call.id) {
                self.last_sent_id = call.id;
                filled += bytes;
                batch.push(call);
            }
        }
        batch
    }

    fn deliver(&mut self, response: v1::PipelineResponse) {
        for v1::PipelineAnswer { id, answer } in response.answers {
            let outcome = match answer {
                Some(Answer::Failure(failure)) => Err(status_of_failure(failure)),
                Some(answer) => Ok(answer),
                None => Err(Status::data_loss("the answer is empty")),
            };

            // A balancer may give the retry a better member, but only on a new stream. Under overload, a new stream would
            // only escape the flow control of this one.
            if outcome.as_ref().is_err_and(|status| status.code() != Code::ResourceExhausted) {
                self.retire();
            }
            if let Some(caller) = self.waiting.remove(&id) {
                let _ = caller.send(outcome);
            }
        }
        self.cancel_if_unwanted();
    }

    /// Ends the stream. Calls up to `last_id` fail with `status`, and the others learn that they were not sent.
    fn end(&mut self, last_id: u64, status: &Status) {
        self.retire();
        self.unsent = VecDeque::new();
        self.task = None;

        for (id, caller) in std::mem::take(&mut self.waiting) {
            if id <= last_id {
                let _ = caller.send(Err(status.clone()));
            }
        }
    }

    /// Ends a stream that has broken. Whatever the cause, it says nothing about the calls that were sent.
    fn break_off(&mut self, why: &str) {
        self.end(self.last_sent_id, &Status::unavailable(format!("the stream has ended: {why}")));
    }
}

/// The request side of a stream. The transport polls it when it is ready to send.
struct Requests(Arc<Mutex<Calls>>);

impl futures::Stream for Requests {
    type Item = v1::PipelineRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::PipelineRequest>> {
        let mut calls = self.0.lock();
        let batch = calls.next_batch();

        if !batch.is_empty() {
            return Poll::Ready(Some(v1::PipelineRequest { calls: batch }));
        }
        if calls.is_retired {
            return Poll::Ready(None);
        }
        calls.transport = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// The response side of a stream. Dropping it ends the remaining calls, also if its runtime shuts down.
struct Responses(Arc<Mutex<Calls>>);

impl Responses {
    async fn run(self, channel: Channel, request: Request<Requests>) {
        let mut receiving = pin!(self.receive(channel, request));
        tokio::select! {
            biased;
            () = &mut receiving => return,
            () = sleep(LIFETIME) => self.0.lock().retire(),
        }
        receiving.await;
    }

    async fn receive(&self, channel: Channel, request: Request<Requests>) {
        let mut responses = match services::kv(channel).pipeline(request).await {
            Ok(responses) => responses.into_inner(),
            // Each call would have got this status by itself.
            Err(status) => return self.0.lock().end(u64::MAX, &status),
        };

        let mut is_served = false;
        loop {
            match responses.message().await {
                Ok(Some(response)) => self.0.lock().deliver(response),
                Ok(None) => return self.0.lock().break_off("the member has closed it"),
                // tonic reports HTTP's 404 in place of the first message. No call has reached a member then.
                Err(status) if !is_served && status.code() == Code::Unimplemented => {
                    return self.0.lock().end(u64::MAX, &status);
                }
                Err(status) => return self.0.lock().break_off(status.message()),
            }
            is_served = true;
        }
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.0.lock().break_off("its runtime has shut down");
    }
}
