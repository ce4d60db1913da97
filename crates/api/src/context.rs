//! The context of a call: its request id, its deadline and its memory. Handlers use it to call the node, and to
//! turn the result into a response.

use std::{future::Future, ops::Range, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderName};
use quorate_audit::AuditedCall;
use quorate_common::{
    env::{pausable, random},
    pb::{
        convert,
        metadata::{REQUEST_ID, REQUEST_ID_BYTES_MAX, is_printable_id},
        v1,
    },
    self_wakes::absorb_self_wakes,
};
use quorate_config::Config;
use quorate_node::{Origin, TokenInUse, login::LoginOrigin};
use quorate_store::state::Caller;
use quorate_telemetry::trace;
use quorate_transport::CallMemory;
use quorate_types::{CallOptions, Error, ErrorClass, Limit, phrases};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::{Messages, Reply, deadline};

/// [`REQUEST_ID`] as a header name, so that it is not parsed again for every call.
pub(super) const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static(REQUEST_ID);

/// How many bytes of the stream's request id go into the generated id of a pipelined call. This leaves room
/// for a `/` and a call number of up to 20 digits.
const STREAM_ID_BYTES_MAX: usize = REQUEST_ID_BYTES_MAX - "/".len() - u64::MAX.ilog10() as usize - 1;

/// The context of one call: its request id, deadlines and memory.
#[derive(Clone, Debug)]
pub struct RpcContext {
    request_id: String,
    deadline: Instant,
    /// The deadline that the client set, not capped at the configured maximum.
    own_deadline: Option<Instant>,
    /// How long the client still waits after `own_deadline`.
    margin: Duration,
    timeouts: Timeouts,
    memory: Arc<CallMemory>,
    caller: Caller,
    token: Option<Arc<TokenInUse>>,
    /// The call's record for the audit log, or `None` if the member has no such log.
    audited: Option<Arc<AuditedCall>>,
}

/// The configured timeouts. The default does not exceed the maximum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    default: Duration,
    max: Duration,
}

impl Timeouts {
    pub(super) fn new(config: &Config) -> Timeouts {
        Timeouts { default: config.default_timeout.min(config.timeout_max), max: config.timeout_max }
    }
}

impl RpcContext {
    /// Creates a context from the metadata. Fails if the metadata is invalid or the memory budget
    /// is exhausted. The error is paired with the request id to put in the status.
    pub(super) fn new(
        metadata: &HeaderMap,
        timeouts: Timeouts,
        memory: Arc<CallMemory>,
    ) -> Result<RpcContext, (Error, String)> {
        let request_id = request_id(metadata).map_err(|error| (error, random_id()))?;
        let requested = match memory.check_new_call().and_then(|()| requested_timeout(metadata)) {
            Ok(requested) => requested,
            Err(error) => return Err((error, request_id)),
        };
        let timeout = requested.map_or(timeouts.default, |asked| deadline::budget(asked, timeouts.max));
        let now = Instant::now();
        let own_deadline = requested.map(|asked| now + deadline::budget(asked, Duration::MAX));
        Ok(RpcContext {
            request_id,
            deadline: now + timeout,
            own_deadline,
            margin: requested.map_or(Duration::ZERO, deadline::margin),
            timeouts,
            memory,
            caller: Caller::Nobody,
            token: None,
            audited: None,
        })
    }

    /// Separates a request into the context that [`RequestService`](super::RequestService) has attached, and the message.
    pub(super) fn split<T>(mut request: tonic::Request<T>) -> Result<(RpcContext, T), Status> {
        let call = request.extensions_mut().remove::<RpcContext>().ok_or_else(|| {
            convert::to_status(&Error::Protocol("the request bypassed RequestService".into()), "")
        })?;
        Ok((call, request.into_inner()))
    }

    pub(super) fn id(&self) -> &str {
        &self.request_id
    }

    /// Returns the client that sent the call. Each connection counts as one client.
    pub(super) fn origin(&self) -> Origin {
        Origin::Client(self.memory.connection().id)
    }

    /// Returns who has sent the call. A stream keeps its caller when the token expires, but a pipeline then rejects its calls.
    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn set_caller(&mut self, caller: Caller, token: Option<TokenInUse>) {
        (self.caller, self.token) = (caller, token.map(Arc::new));
    }

    /// Returns where the call comes from, for the limits on logins.
    pub(super) fn source(&self) -> LoginOrigin {
        let connection = self.memory.connection();
        LoginOrigin { address: connection.address, connection: connection.id }
    }

    pub(super) fn audited(&self) -> Option<&Arc<AuditedCall>> {
        self.audited.as_ref()
    }

    pub(super) fn set_audited(&mut self, audited: Arc<AuditedCall>) {
        self.audited = Some(audited);
    }

    pub(super) fn memory(&self) -> &Arc<CallMemory> {
        &self.memory
    }

    /// Returns the options for the node: the remaining time and the request id.
    ///
    /// # Errors
    /// `Deadline` if no time is left.
    pub(super) fn options(&self) -> Result<CallOptions, Error> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(phrases::late_arrival());
        }
        Ok(self.options_for(left))
    }

    /// Returns the options for one of several messages on a stream.
    pub(super) fn part_options(&self) -> CallOptions {
        self.options_for(self.part_timeout())
    }

    fn options_for(&self, timeout: Duration) -> CallOptions {
        let request_id = Some(self.request_id.clone());
        CallOptions { timeout: Some(timeout), request_id, ..CallOptions::default() }
    }

    /// Returns the timeout for one message on a stream: the time left until the client's deadline,
    /// or the default timeout if there is no deadline.
    fn part_timeout(&self) -> Duration {
        match self.own_deadline {
            Some(end) => end.saturating_duration_since(Instant::now()).min(self.timeouts.max),
            None => self.timeouts.default,
        }
    }

    /// Creates the context of a call that has arrived on this pipeline, with its own id and
    /// deadline.
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request id.
    pub(super) fn pipelined(&self, call: &v1::PipelineCall, arrived: Instant) -> Result<RpcContext, Error> {
        let request_id = match &*call.request_id {
            "" => {
                let stream = &self.request_id[..self.request_id.len().min(STREAM_ID_BYTES_MAX)];
                format!("{stream}/{}", call.id)
            }
            own => checked_id(Limit::RequestIdField, own.as_bytes())?,
        };
        let timeout = match call.timeout_ms {
            0 => self.timeouts.default,
            asked => deadline::budget(Duration::from_millis(asked), self.timeouts.max),
        };
        let end = arrived + timeout;
        let deadline = self.own_deadline.map_or(end, |own| own.min(end));
        let (memory, caller) = (self.memory.clone(), self.caller.clone());
        let (token, audited) = (self.token.clone(), self.audited.clone());
        Ok(RpcContext { request_id, deadline, memory, caller, token, audited, ..*self })
    }

    /// Returns the options for a write: [`RpcContext::options`] plus the session and guards from the message.
    pub(super) fn write_options(
        &self,
        write_options: Option<v1::WriteOptions>,
    ) -> Result<CallOptions, Error> {
        self.memory.note_write();
        Ok(convert::with_write_options(self.options()?, write_options))
    }

    /// Runs a read-only operation until the deadline. `what` names it in the error.
    pub(super) async fn within<T>(&self, what: &str, work: impl Future<Output = T>) -> Result<T, Error> {
        timeout_at(self.deadline, work).await.map_err(|_| Error::deadline(what))
    }

    /// Waits for the next chunk of a stream until the client's deadline. Without a deadline, each
    /// chunk gets the default timeout.
    pub(super) async fn next_chunk<T>(&self, chunk: impl Future<Output = T>) -> Result<T, Error> {
        timeout(self.part_timeout(), chunk).await.map_err(|_| Error::deadline("the next chunk"))
    }

    /// Streams items that may take arbitrarily long to arrive. Only the client's own deadline applies; `what`
    /// names the awaited item in the deadline error. The producer runs one item ahead of the client, and
    /// the queued items are charged to the memory budget.
    pub(super) fn items<T: prost::Message + 'static>(
        self,
        what: &'static str,
        items: impl Stream<Item = Result<T, Error>> + Send + 'static,
    ) -> Messages<T> {
        // The stream and its items are boxed, because the task would hold the stream twice, and a channel allocates room
        // for 32 items.
        let mut items = items.boxed();
        let charged = stream_from_task(|sender| async move {
            loop {
                let next = match self.own_deadline {
                    Some(end) => timeout_at(end, items.next())
                        .await
                        .unwrap_or_else(|_| Some(Err(Error::deadline(what)))),
                    None => items.next().await,
                };
                let Some(item) = next else { return };
                let item = item.map_err(|error| self.status(&error));
                let item =
                    item.and_then(|item| Ok(Box::new((self.memory.charge(item.encoded_len())?, item))));
                let failed = item.is_err();
                if sender.send(item).await.is_err() || failed {
                    return;
                }
            }
        });
        charged.map(|charged| charged.map(|boxed| boxed.1)).boxed()
    }

    /// Converts the result of a handler into a response or a status.
    pub(super) fn respond<T: Into<R>, R>(&self, result: Result<T, Error>) -> Reply<R> {
        result.map(|answer| tonic::Response::new(answer.into())).map_err(|error| self.status(&error))
    }

    /// Logs an error and converts it for the answer of a pipelined call.
    pub(super) fn failure(&self, error: &Error) -> v1::Failure {
        self.log(error);
        convert::error::to_failure(error, &self.request_id)
    }

    /// Logs an error that is converted elsewhere.
    pub(super) fn log(&self, error: &Error) {
        log_error(&self.request_id, error);
        if let Some(audited) = &self.audited {
            audited.failed(error, self.caller.name(), &self.request_id);
        }
    }

    /// Returns when the call must end.
    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the deadline for one message on a stream.
    pub(super) fn part_deadline(&self) -> Instant {
        Instant::now() + self.part_timeout()
    }

    /// Returns until when the call may wait in a queue if its API has no default timeout for that.
    pub(super) fn queueing_deadline(&self) -> Instant {
        self.own_deadline.unwrap_or_else(|| Instant::now() + self.timeouts.max)
    }

    /// Returns the options for a step of a call that may have waited in a queue. Unless the client has set a
    /// deadline, the default timeout starts again.
    pub(super) fn options_after_queueing(&self) -> Result<CallOptions, Error> {
        if self.own_deadline.is_some() { self.options() } else { Ok(self.part_options()) }
    }

    /// Returns the deadline that the client set, if any, not capped at the configured maximum.
    pub(super) fn own_deadline(&self) -> Option<Instant> {
        self.own_deadline
    }

    /// Returns the time between the member's last moment to answer and the client's real deadline, if it has one.
    pub(super) fn margin(&self) -> Option<Range<Instant>> {
        self.own_deadline.map(|end| end..end + self.margin)
    }

    /// Logs an error and converts it into a gRPC status.
    pub(super) fn status(&self, error: &Error) -> Status {
        self.log(error);
        convert::to_status(error, &self.request_id)
    }
}

/// Counts an error. Logs cluster failures at level `info`, and refusals that the caller can resolve
/// at `debug`.
pub(super) fn log_error(request_id: &str, error: &Error) {
    super::probes::metrics::count_error(error);
    let reason = error.reason();
    match is_refusal(error) {
        true => quorate_telemetry::debug!(request_id, reason, %error, "refused"),
        false => quorate_telemetry::info!(request_id, reason, %error, "failed"),
    }
}

/// Returns whether the request itself caused the error, or is likely to be sent again. Clients repeat their calls for as
/// long as an outage or an overload lasts, so a line for each would fill the disk.
fn is_refusal(error: &Error) -> bool {
    if error.is_retryable_with_failover() || error.is_invalid() {
        return true;
    }

    matches!(
        error,
        Error::TooLarge { .. }
            | Error::Compacted { .. }
            | Error::KeyNotFound(_)
            | Error::MemberNotFound(_)
            | Error::LeaseNotFound(_)
            | Error::LeaseExists(_)
            | Error::SessionExpired(_)
            | Error::SessionSeq { .. }
            | Error::LockLost { .. }
            | Error::WaitTimeout { .. }
            | Error::Deadline { maybe_committed: false, .. }
    )
}

/// Spawns `produce` and streams what it sends. If the task panics, the stream ends with an error.
///
/// The response stream is polled only while the client reads. Work driven by that stream could stall while
/// holding admission permits, so it runs in a separate task. Dropping the stream aborts the task.
pub(super) fn stream_from_task<T, F>(
    produce: impl FnOnce(mpsc::Sender<Result<T, Status>>) -> F,
) -> Messages<T>
where
    T: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let producer = trace::within(trace::current(), produce(sender));
    let task = AbortOnDropHandle::new(tokio::spawn(pausable(absorb_self_wakes(Box::pin(producer)))));
    stream::unfold(Some((receiver, task)), |state| async {
        let (mut receiver, task) = state?;
        if let Some(message) = receiver.recv().await {
            return Some((message, Some((receiver, task))));
        }
        let panic = task.await.err()?;
        Some((Err(convert::to_status(&Error::Stopped(panic.to_string()), "")), None))
    })
    .boxed()
}

fn requested_timeout(metadata: &HeaderMap) -> Result<Option<Duration>, Error> {
    let Some(value) = metadata.get(deadline::METADATA) else { return Ok(None) };
    deadline::parse(&String::from_utf8_lossy(value.as_bytes())).map(Some)
}

/// Returns the id that the client chose, or a random one.
fn request_id(metadata: &HeaderMap) -> Result<String, Error> {
    let Some(value) = metadata.get(REQUEST_ID_HEADER) else { return Ok(random_id()) };
    checked_id(Limit::RequestIdHeader, value.as_bytes())
}

/// Removes a request id for which the call would be refused. The call then gets a random one.
pub(super) fn discard_invalid_id(metadata: &mut HeaderMap) {
    if metadata.contains_key(REQUEST_ID_HEADER) && request_id(metadata).is_err() {
        metadata.remove(REQUEST_ID_HEADER);
    }
}

/// Validates a request id. The limit is named after the field or metadata key that holds the id.
fn checked_id(name: Limit, bytes: &[u8]) -> Result<String, Error> {
    if bytes.len() > REQUEST_ID_BYTES_MAX {
        return Err(Error::too_large(name, REQUEST_ID_BYTES_MAX, bytes.len()));
    }
    match str::from_utf8(bytes) {
        Ok(id) if is_printable_id(id) => Ok(id.to_owned()),
        _ => Err(Error::Invalid(format!(
            "{name} must be 1 to {REQUEST_ID_BYTES_MAX} printable ASCII characters without spaces"
        ))),
    }
}

pub(super) fn random_id() -> String {
    format!("{:016x}", random())
}

#[cfg(test)]
pub(super) mod tests {
    use std::{
        future,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use http::HeaderValue;
    use tokio::sync::Semaphore;

    use super::*;

    /// Returns a call on a port whose memory budget is `bytes_max`.
    pub fn limited_call(bytes_max: usize) -> RpcContext {
        RpcContext { memory: CallMemory::limited(bytes_max), ..call() }
    }

    /// Returns a call with no metadata and an expired deadline.
    pub fn call() -> RpcContext {
        let timeouts = Timeouts { default: Duration::from_secs(5), max: Duration::from_secs(60) };
        let memory = CallMemory::unlimited();
        RpcContext {
            request_id: "id".to_owned(),
            deadline: Instant::now(),
            own_deadline: None,
            margin: Duration::ZERO,
            timeouts,
            memory,
            caller: Caller::Nobody,
            token: None,
            audited: None,
        }
    }

    fn metadata(name: &'static str, value: &[u8]) -> HeaderMap {
        let value = HeaderValue::from_bytes(value).expect("a header value");
        HeaderMap::from_iter([(HeaderName::from_static(name), value)])
    }

    fn id_of(value: &[u8]) -> Result<String, Error> {
        request_id(&metadata("x-request-id", value))
    }

    #[test]
    fn a_valid_request_id_is_kept_and_a_missing_one_is_generated() {
        assert_eq!(id_of(b"order-17/a"), Ok("order-17/a".into()));
        assert_eq!(id_of(&[b'x'; REQUEST_ID_BYTES_MAX]), Ok("x".repeat(REQUEST_ID_BYTES_MAX)));
        let generated = request_id(&HeaderMap::new()).expect("an id");
        assert_eq!(generated.len(), 16);
        assert_ne!(Ok(generated), request_id(&HeaderMap::new()));
    }

    #[test]
    fn an_invalid_request_id_is_refused() {
        let what = "x-request-id".to_owned();
        assert_eq!(id_of(&[b'x'; 65]), Err(Error::TooLarge { what, limit: 64, actual: 65 }));
        for bad in [&b""[..], b"two words", b"tab\tbed", "é".as_bytes(), b"\xff"] {
            assert!(matches!(id_of(bad), Err(Error::Invalid(_))), "{bad:?}");
        }
    }

    #[test]
    fn the_clients_timeout_is_capped_and_a_missing_one_gets_the_default() {
        let timeouts = Timeouts::new(&Config::default());
        let left = |metadata: &HeaderMap| {
            let call = RpcContext::new(metadata, timeouts, CallMemory::unlimited()).expect("a call");
            call.options().map(|options| options.timeout.expect("a timeout").as_millis().div_ceil(100))
        };
        assert_eq!(left(&HeaderMap::new()), Ok(50));
        assert_eq!(left(&metadata("grpc-timeout", b"2S")), Ok(20));
        assert_eq!(left(&metadata("grpc-timeout", b"9H")), Ok(600));
        assert_eq!(left(&metadata("grpc-timeout", b"0m")), Err(Error::deadline("the request to arrive")));
        let invalid = metadata("grpc-timeout", b"soon");
        assert!(RpcContext::new(&invalid, timeouts, CallMemory::unlimited()).is_err());
    }

    #[tokio::test]
    async fn a_stream_without_a_deadline_has_a_per_chunk_timeout() {
        let timeouts = Timeouts { default: Duration::from_millis(20), ..call().timeouts };
        let call = RpcContext { timeouts, ..call() };
        assert_eq!(call.next_chunk(async { tokio::task::yield_now().await }).await, Ok(()));
        assert_eq!(call.next_chunk(future::pending::<()>()).await, Err(Error::deadline("the next chunk")));
        let call = RpcContext { own_deadline: Some(call.deadline), ..call };
        assert_eq!(call.next_chunk(future::pending::<()>()).await, Err(Error::deadline("the next chunk")));
        assert_eq!(call.within("it", future::pending::<()>()).await, Err(Error::deadline("it")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pipelined_call_has_its_own_id_and_deadline() {
        let stream = RpcContext { request_id: "s".repeat(REQUEST_ID_BYTES_MAX), ..call() };
        let pipelined = |stream: &RpcContext, request_id: &str, timeout_ms| {
            let request_id = request_id.to_owned();
            let call = v1::PipelineCall { id: u64::MAX, request_id, timeout_ms, request: None };
            stream.pipelined(&call, Instant::now())
        };
        let left = |stream: &RpcContext, timeout_ms| {
            let call = pipelined(stream, "", timeout_ms).expect("a call");
            (call.deadline - Instant::now()).as_millis()
        };
        let call = pipelined(&stream, "", 0).expect("a call");
        assert_eq!(call.id().len(), REQUEST_ID_BYTES_MAX);
        assert!(call.id().ends_with("s/18446744073709551615"), "{}", call.id());
        assert_eq!(pipelined(&stream, "own", 0).expect("a call").id(), "own");
        let refused = pipelined(&stream, "two words", 0);
        assert!(matches!(refused, Err(Error::Invalid(why)) if why.contains("_id")));
        let too_long = pipelined(&stream, &"x".repeat(65), 0);
        assert!(matches!(too_long, Err(Error::TooLarge { actual: 65, .. })));
        assert_eq!([0, 1000, u64::MAX].map(|asked| left(&stream, asked)), [5000, 950, 60_000]);
        let own_deadline = Some(Instant::now() + Duration::from_secs(1));
        let bounded = RpcContext { own_deadline, ..stream };
        assert_eq!([0, 100, 9000].map(|asked| left(&bounded, asked)), [1000, 90, 1000]);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_items_hold_no_permit_and_are_produced_one_ahead() {
        let (permits, produced) = (Arc::new(Semaphore::new(1)), Arc::new(AtomicUsize::new(0)));
        let (all, count) = (permits.clone(), produced.clone());
        let items = stream::iter(0..).then(move |item: u64| {
            let (permits, produced) = (all.clone(), count.clone());
            async move {
                let _permit = permits.acquire().await;
                tokio::time::sleep(Duration::from_millis(1)).await;
                produced.fetch_add(1, Ordering::Relaxed);
                Ok(item)
            }
        });
        let mut received = call().items("it", items);
        assert!(futures::poll!(received.next()).is_pending(), "the first item is not ready yet");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!((permits.available_permits(), produced.load(Ordering::Relaxed)), (1, 2));
        for item in 0..9 {
            assert_eq!(received.next().await.and_then(Result::ok), Some(item));
        }
        drop(received);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(
            produced.load(Ordering::Relaxed) <= 11 && permits.available_permits() == 1,
            "dropping the stream stops the producer"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_of_items_ends_at_the_first_error_or_the_clients_deadline() {
        let items = stream::iter([Ok(1), Err(Error::NoLeader), Ok(2)]);
        let received: Vec<_> = call().items("it", items).collect().await;
        assert!(matches!(&received[..], [Ok(1), Err(_)]));
        let own_deadline = Some(Instant::now() + Duration::from_secs(5));
        let call = RpcContext { own_deadline, ..call() };
        let received: Vec<_> = call.items("the lock", stream::pending::<Result<(), _>>()).collect().await;
        assert!(
            matches!(&received[..], [Err(status)] if status.message().contains("the lock")),
            "{received:?}"
        );
    }

    #[test]
    fn a_member_that_is_cut_off_logs_only_the_calls_that_may_have_had_an_effect() {
        let refusals =
            [Error::NoLeader, Error::NoQuorum, Error::NotReady("it is cut off".into()), Error::LeaseExpired];
        assert!(refusals.iter().all(is_refusal));
        assert!(!is_refusal(&Error::UnknownOutcome("the leader was lost".into())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_with_a_long_deadline_outlives_the_maximum_timeout() {
        let timeouts = Timeouts { default: Duration::from_secs(5), max: Duration::from_secs(60) };
        let mut metadata = HeaderMap::new();
        metadata.insert("grpc-timeout", "10M".parse().expect("ASCII"));
        let context = RpcContext::new(&metadata, timeouts, CallMemory::unlimited()).expect("valid");
        tokio::time::advance(2 * timeouts.max).await;
        assert_eq!(context.part_timeout(), timeouts.max);
    }
}
