//! Sends many requests to a peer within one call.
//!
//! A separate call per request would add headers and double the number of messages and wake-ups on both
//! sides. That overhead would dominate the cost of a heartbeat.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

/// How many requests of one stream may await their answers.
pub const IN_FLIGHT_MAX: usize = 64;

/// A stream that opens with the first request, and reopens after a failure.
pub struct RequestStream<Q, A> {
    /// Set only while no answer is outstanding.
    pub(crate) open: Option<Open<Q, A>>,
}

/// A call that is in progress. Its answers arrive in the order of the requests.
pub(crate) struct Open<Q, A> {
    requests: mpsc::Sender<Q>,
    answers: Streaming<A>,
}

impl<Q, A> Open<Q, A> {
    pub(crate) fn push(&self, request: Q) -> Result<(), Status> {
        self.requests.try_send(request).map_err(|_| broken())
    }

    /// Waits for the next answer. Nothing is lost if the wait is cancelled.
    pub(crate) async fn answer(&mut self) -> Result<A, Status> {
        self.answers.message().await?.ok_or_else(broken)
    }
}

impl<Q, A> Default for RequestStream<Q, A> {
    fn default() -> Self {
        RequestStream { open: None }
    }
}

impl<Q: Clone, A> RequestStream<Q, A> {
    /// Sends a request and waits for its answer. `open` opens the stream if there is none. Dropping
    /// this future drops the stream, so no later request can receive the answer.
    ///
    /// An idle stream can break unnoticed, for example when the peer restarts. A request that fails on an
    /// existing stream is therefore retried once on a new one, and must be idempotent. `InvalidArgument` and
    /// errors with details come from the peer itself and are not retried.
    ///
    /// # Errors
    /// Fails if the member cannot be reached, or refuses the request. Either failure closes the stream.
    pub async fn send(
        &mut self,
        request: Q,
        open: impl AsyncFnOnce(ReceiverStream<Q>) -> Result<Response<Streaming<A>>, Status>,
    ) -> Result<A, Status> {
        if let Some(open) = self.open.take() {
            match self.send_through(open, request.clone()).await {
                Err(status) if status.code() != Code::InvalidArgument && status.details().is_empty() => {}
                answered => return answered,
            }
        }
        let (requests, stream) = mpsc::channel(IN_FLIGHT_MAX);
        // The server does not respond to a new stream until it receives the first request.
        requests.try_send(request).map_err(|_| broken())?;
        let opened = open(ReceiverStream::new(stream)).await?;
        self.receive(Open { requests, answers: opened.into_inner() }).await
    }

    async fn send_through(&mut self, open: Open<Q, A>, request: Q) -> Result<A, Status> {
        open.push(request)?;
        self.receive(open).await
    }

    /// Waits for the answer. The stream is kept for reuse only on success.
    async fn receive(&mut self, mut open: Open<Q, A>) -> Result<A, Status> {
        let answer = open.answer().await?;
        self.open = Some(open);
        Ok(answer)
    }
}

fn broken() -> Status {
    Status::unavailable("the stream has ended")
}
