//! Counts and times the calls of clients by method, and begins their spans.
//!
//! Only the methods that the member serves are counted, so no client can add a label to the metrics.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt;
use prost::Message;
use prost_reflect::prost_types::{FileDescriptorSet, MethodDescriptorProto};
use quorate_telemetry::{
    stages::Histogram,
    trace::{self, Kind, Span, TRACEPARENT, TraceContext, Tracer},
};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};

/// The names of gRPC's status codes, by number, as Go programs such as etcd spell them.
pub const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

const UNARY: &str = "unary";
const BIDI_STREAM: &str = "bidi_stream";

/// The methods of both APIs and of the health service.
static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    let sets = [
        quorate_common::pb::DESCRIPTORS,
        quorate_etcd_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
    ];
    let decode = |set: &[u8]| FileDescriptorSet::decode(set).expect("the compiled-in descriptors are valid");
    let mut methods = Vec::new();
    for file in sets.into_iter().flat_map(|set| decode(set).file) {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            methods.extend(service.method.iter().map(|method| Method::new(&name, method)));
        }
    }
    methods
});

/// A gRPC method.
#[derive(Debug)]
pub struct Method {
    pub service: String,
    pub name: String,
    /// Which sides send a stream.
    pub kind: &'static str,
    path: String,
}

impl Method {
    fn new(service: &str, method: &MethodDescriptorProto) -> Method {
        let kind = match (method.client_streaming(), method.server_streaming()) {
            (false, false) => UNARY,
            (false, true) => "server_stream",
            (true, false) => "client_stream",
            (true, true) => BIDI_STREAM,
        };
        let name = method.name();
        Method {
            service: service.to_owned(),
            name: name.to_owned(),
            kind,
            path: format!("/{service}/{name}"),
        }
    }
}

/// The calls on one port.
#[derive(Debug)]
pub struct Calls {
    by_path: HashMap<&'static str, (&'static Method, Arc<Counts>)>,
    tracer: Tracer,
}

/// The calls of one method.
#[derive(Debug, Default)]
pub struct Counts {
    pub started: AtomicU64,
    /// The calls that have ended, by status code.
    pub handled: [AtomicU64; CODES.len()],
    pub times: Histogram,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
}

/// A call in progress. If it is dropped before [`RunningCall::end`], it counts as cancelled.
#[derive(Debug)]
pub struct RunningCall {
    counts: Arc<Counts>,
    is_unary: bool,
    began: Instant,
    code: Code,
    span: Span,
}

impl Calls {
    pub fn new(tracer: Tracer) -> Calls {
        let by_path = METHODS.iter().map(|method| (&*method.path, (method, Arc::default()))).collect();
        Calls { by_path, tracer }
    }

    /// Returns each method with its counts, always in the same order.
    pub fn all(&self) -> impl Iterator<Item = (&'static Method, &Counts)> {
        METHODS.iter().map(|method| (method, &*self.by_path[&*method.path].1))
    }

    /// Begins a gRPC call. Returns `None` if there is no such method.
    pub fn begin(&self, path: &str, metadata: &HeaderMap) -> Option<RunningCall> {
        self.begin_at(path, Instant::now(), |method, name| match metadata.get(TRACEPARENT) {
            Some(parent) => self.tracer.span(name, parent.to_str().ok().and_then(TraceContext::parse)),
            // Such a stream can carry the requests of days.
            None if method.kind == BIDI_STREAM => Span::default(),
            None => self.tracer.sample(name),
        })
    }

    /// Begins a call that has arrived on a pipeline. It counts like a unary call of `path`.
    pub fn begin_pipelined(&self, path: &str, arrived: Instant) -> Option<RunningCall> {
        self.begin_at(path, arrived, |_, name| match trace::current() {
            None => self.tracer.sample(name),
            stream => self.tracer.span(name, stream),
        })
    }

    fn begin_at(
        &self,
        path: &str,
        began: Instant,
        begin_span: impl FnOnce(&Method, &'static str) -> Span,
    ) -> Option<RunningCall> {
        let &(method, ref counts) = self.by_path.get(path)?;
        counts.started.fetch_add(1, Relaxed);
        let mut span =
            if self.tracer.is_on() { begin_span(method, &method.path[1..]) } else { Span::default() };
        span.set_kind(Kind::Server);
        span.set("rpc.system", "grpc");
        span.set("rpc.service", &*method.service);
        span.set("rpc.method", &*method.name);
        let (counts, is_unary) = (counts.clone(), method.kind == UNARY);
        Some(RunningCall { counts, is_unary, began, code: Code::Cancelled, span })
    }
}

impl RunningCall {
    /// Adds the request id to the span, and returns the context for the steps of the call.
    pub fn trace(&mut self, request_id: &str) -> Option<TraceContext> {
        self.span.set("quorate.request_id", request_id);
        self.span.context()
    }

    /// Counts the bytes of the request.
    pub fn receiving(&self, body: Body) -> Body {
        let counts = self.counts.clone();
        Body::new(body.map_frame(move |frame| {
            counts.received_bytes.fetch_add(data_bytes(&frame), Relaxed);
            frame
        }))
    }

    /// Counts the bytes of the response. A unary call ends here, so that a slow reader does not add to its
    /// duration. A stream ends with its trailers.
    pub fn responding(self, response: Response<Body>) -> Response<Body> {
        let (counts, code) = (self.counts.clone(), code_in(response.headers()));
        let stream = if code.is_none() && !self.is_unary {
            Some(self)
        } else {
            self.end(code.unwrap_or(Code::Ok));
            None
        };
        response.map(|body| Body::new(ResponseBody { body, counts, stream }))
    }

    /// Ends the call with a status code.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        let code = self.code as usize;
        self.counts.handled[code].fetch_add(1, Relaxed);
        self.counts.times.record_time(self.began.elapsed());
        self.span.set("rpc.grpc.status_code", code as u64);
        if !matches!(self.code, Code::Ok | Code::Cancelled) {
            self.span.fail(CODES[code]);
        }
    }
}

struct ResponseBody {
    body: Body,
    counts: Arc<Counts>,
    /// The streaming call that ends with this body. A unary call has already ended.
    stream: Option<RunningCall>,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &polled {
            self.counts.sent_bytes.fetch_add(data_bytes(frame), Relaxed);
            if let Some(trailers) = frame.trailers_ref()
                && let Some(stream) = self.stream.take()
            {
                stream.end(code_in(trailers).unwrap_or(Code::Unknown));
            }
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

fn data_bytes(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}
