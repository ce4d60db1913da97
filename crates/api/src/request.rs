//! Assigns every call an id, a deadline and a caller, and logs, counts and traces it.
//!
//! [`RequestService`] reads the metadata when the headers arrive, and attaches an [`RpcContext`]
//! for the handler. Every response carries the id in its metadata.

use std::{
    future,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use quorate_audit::{AuditedCall, Event, Line};
use quorate_common::pb::convert;
use quorate_config::Config;
use quorate_node::Node;
use quorate_telemetry::trace::{self, Tracer};
use quorate_transport::CallMemory;
use quorate_types::Error;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Status, body::Body};
use tower::Service;

use crate::{
    access,
    context::{REQUEST_ID_HEADER, RpcContext, Timeouts, discard_invalid_id, log_error, random_id},
    etcd::{self, EtcdError},
    large, metadata,
    probes::calls::{Calls, RunningCall},
    refusal, slots,
};

/// The grace period after the deadline before a call is aborted. The node never waits past the
/// deadline, so this only guards against slowly arriving requests and bugs.
const BACKSTOP: Duration = Duration::from_secs(1);

/// The timeout for a call that waits for other clients, if the caller set no deadline.
const WAITING_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

type Answering = BoxFuture<'static, Result<Response<Body>, !>>;

/// Wraps the services of a member. It attaches an [`RpcContext`] to each request.
#[derive(Clone)]
pub struct RequestService<S> {
    inner: S,
    timeouts: Timeouts,
    calls: Arc<Calls>,
    message_bytes_max: usize,
    /// Identifies the callers. Without it, every call comes from nobody.
    guard: Option<Node>,
}

impl<S> RequestService<S> {
    pub fn new(config: &Config, inner: S) -> RequestService<S> {
        RequestService {
            inner,
            timeouts: Timeouts::new(config),
            calls: Arc::new(Calls::new(Tracer::default())),
            message_bytes_max: super::message_bytes_max(&config.limits),
            guard: None,
        }
    }

    /// Makes the service count its calls in `calls`.
    pub fn counting(self, calls: Arc<Calls>) -> RequestService<S> {
        RequestService { calls, ..self }
    }

    /// Makes the service identify its callers, and refuse those whom `node` does not allow the method.
    pub fn guarded_by(self, node: &Node) -> RequestService<S> {
        RequestService { guard: Some(node.clone()), ..self }
    }

    fn begin(&self, request: &mut Request<Body>) -> Result<RpcContext, (Error, String)> {
        let memory = request
            .extensions_mut()
            .remove::<Arc<CallMemory>>()
            .ok_or_else(|| (Error::Protocol("the request has no memory budget".into()), random_id()))?;
        quorate_transport::decompress(request, &memory, self.message_bytes_max);
        if etcd::serves(request.uri().path()) {
            // The client is unaware of request ids, so a proxy's id that does not suit us must not fail its call.
            discard_invalid_id(request.headers_mut());
        }
        let mut call = RpcContext::new(request.headers(), self.timeouts, memory)?;
        metadata::check_names(request.uri().path(), request.headers())
            .and(
                self.guard
                    .iter()
                    .try_for_each(|node| metadata::check_cluster(node.cluster_id(), request.headers())),
            )
            .map_err(|error| (error, call.id().to_owned()))?;
        if let Some(log) = self.guard.as_ref().and_then(Node::audit_log) {
            call.set_audited(AuditedCall::new(log, request.uri().path(), call.source().address));
        }
        Ok(call)
    }
}

impl<S> Service<Request<Body>> for RequestService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Answering;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let counted = self.calls.begin(request.uri().path(), request.headers());
        if let Some(counted) = &counted {
            request = request.map(|body| counted.receiving(body));
        }
        let mut call = match self.begin(&mut request) {
            Ok(call) => call,
            Err((error, id)) => {
                log_error(&id, &error);
                let refusal = refusal_for(request.uri().path(), error, &id).into_http();
                return Box::pin(future::ready(Ok(finish(refusal, &id, counted))));
            }
        };
        if let Some(node) = &self.guard
            && let Err(refusal) = access::admit(node, request.uri().path(), request.headers(), &mut call)
        {
            return self.reconsider(node.clone(), refusal, request, call, counted);
        }
        self.handle(request, call, counted)
    }
}

impl<S> RequestService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    /// Refuses a call, unless the refusal was only due to this member being behind.
    fn reconsider(
        &self,
        node: Node,
        refusal: Error,
        request: Request<Body>,
        mut call: RpcContext,
        counted: Option<RunningCall>,
    ) -> Answering {
        let mut service = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let path = head.uri.path();
            if let Err(error) = access::confirm(&node, path, &head.headers, &mut call, refusal).await {
                call.log(&error);
                return Ok(finish(refusal_for(path, error, call.id()).into_http(), call.id(), counted));
            }
            future::poll_fn(|cx| service.inner.poll_ready(cx)).await?;
            service.handle(Request::from_parts(head, body), call, counted).await
        })
    }

    /// Passes an admitted call to its handler.
    fn handle(
        &mut self,
        mut request: Request<Body>,
        call: RpcContext,
        mut counted: Option<RunningCall>,
    ) -> Answering {
        if let Err(error) = slots::claim(request.uri().path(), &call) {
            call.log(&error);
            let refusal = refusal_for(request.uri().path(), error, call.id()).into_http();
            return Box::pin(future::ready(Ok(finish(refusal, call.id(), counted))));
        }
        let is_etcd = etcd::serves(request.uri().path());
        let end = match etcd::waits(request.uri().path()) {
            true => call.own_deadline().unwrap_or(call.deadline() + WAITING_MAX),
            false if is_etcd => call.queueing_deadline(),
            false => call.deadline(),
        };
        call.memory().note_deadline();
        let (id, end) = (call.id().to_owned(), end + BACKSTOP);
        let margin = call.margin().filter(|_| is_etcd);
        // The method is copied only if it will be logged.
        let log =
            quorate_telemetry::debug_enabled!().then(|| (request.uri().path().to_owned(), Instant::now()));
        if let Some((method, _)) = &log {
            quorate_telemetry::debug!(request_id = %id, method, "received");
        }
        let mut line = audit_line(&call, request.uri().path());
        request.extensions_mut().insert(call);
        let span = counted.as_mut().and_then(|counted| counted.trace(&id));
        let response = timeout_at(end, trace::within(span, self.inner.call(request)));
        Box::pin(async move {
            let response = match response.await {
                Ok(response) => refusal::explain(large::attach(response?), &id, is_etcd),
                Err(_) => timeout_response(is_etcd, &id),
            };
            // An etcd client must not get a timeout before its own timer fires: see `deadline`.
            if let Some(margin) = margin
                && !is_ok(&response)
                && margin.contains(&Instant::now())
            {
                sleep_until(margin.end).await;
            }
            line.iter_mut().for_each(|line| line.answered(is_ok(&response)));
            if let Some((method, began)) = log {
                let (ok, took_us) = (is_ok(&response), began.elapsed().as_micros() as u64);
                quorate_telemetry::debug!(request_id = %id, method, ok, took_us, "answered");
            }
            Ok(finish(response, &id, counted))
        })
    }
}

/// Begins the audit log's line about a call that only root may make. If the call changes something, the node writes
/// a better one.
fn audit_line(call: &RpcContext, path: &str) -> Option<Box<Line>> {
    let audited = call.audited().filter(|_| access::needs_root(path))?;
    Some(audited.line(Event::Admin, call.caller().name(), call.id()).unless_described())
}

/// Returns the status for a call that is refused on arrival, in the form of the API that it belongs to.
fn refusal_for(path: &str, error: Error, request_id: &str) -> Status {
    if etcd::serves(path) { etcd::refusal(path, error) } else { convert::to_status(&error, request_id) }
}

/// Returns the response for a call that timed out while being received or handled.
fn timeout_response(is_etcd: bool, request_id: &str) -> Response<Body> {
    let waiting_for = "the request to be received and handled".to_owned();
    let error = Error::Deadline { waiting_for, maybe_committed: true };
    log_error(request_id, &error);
    if is_etcd { EtcdError::from(error).into() } else { convert::to_status(&error, request_id) }.into_http()
}

/// Returns whether the headers carry no error status. A stream may still fail later.
fn is_ok(response: &Response<Body>) -> bool {
    Status::from_header_map(response.headers()).is_none_or(|status| status.code() == tonic::Code::Ok)
}

/// Adds the request id to a response, and counts it.
fn finish(response: Response<Body>, id: &str, counted: Option<RunningCall>) -> Response<Body> {
    let response = with_request_id(response, id);
    match counted {
        Some(counted) => counted.responding(response),
        None => response,
    }
}

/// Adds the request id to the metadata. It is marked sensitive so that HPACK does not index it:
/// request ids rarely repeat.
fn with_request_id(mut response: Response<Body>, id: &str) -> Response<Body> {
    if let Ok(mut value) = HeaderValue::from_str(id) {
        value.set_sensitive(true);
        response.headers_mut().insert(REQUEST_ID_HEADER, value);
    }
    response
}
