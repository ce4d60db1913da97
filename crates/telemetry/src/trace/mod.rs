//! Traces of requests, for an OpenTelemetry collector.
//!
//! The [`TraceContext`] of the current span travels with a request: in a task-local variable within a member,
//! in the metadata of a forwarded write, and beside the log entry in an append. It is never stored.
//!
//! A [`Span`] that ends goes into a bounded queue, from which `export` sends it. A request that is not traced
//! reads no clock and allocates nothing. Spans never contain keys, values, or the messages of errors, which
//! can quote keys.
//!
//! Pipelined requests belong to their stream's trace. `tracestate` and `baggage` are not propagated. A member
//! without a collector propagates nothing, and one that is far behind records no spans while it catches up.

mod context;
#[cfg(feature = "otlp")]
mod export;
mod span;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::SystemTime,
};

use futures::future::BoxFuture;
use quorate_common::env::random;
use quorate_types::{ClusterId, NodeId, input::Address};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub use self::{
    context::{TRACEPARENT, TraceContext, current, within},
    span::{Attribute, Kind, Record, Span},
};

/// The maximum number of spans that wait for the collector. Further spans are dropped.
const QUEUED_SPANS_MAX: usize = 8192;

/// The reason why a build without the exporter refuses an endpoint.
const NO_EXPORTER: &str = "this program was built without traces: build it with `--features otlp`";

/// Creates the spans of one member. The default creates none. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tracer(Option<Arc<Queue>>);

/// The spans that have ended, on their way to the collector.
#[derive(Debug)]
struct Queue {
    spans: mpsc::Sender<Record>,
    dropped: Arc<AtomicU64>,
    /// The share of calls without a `traceparent` that start a trace.
    sample_rate: f64,
}

/// The receiving side of a [`Tracer`].
#[derive(Debug)]
pub struct EndedSpans {
    pub spans: mpsc::Receiver<Record>,
    /// Counts the spans that never reach the collector.
    pub dropped: Arc<AtomicU64>,
}

/// The member that spans come from.
#[derive(Clone, Copy, Debug)]
pub struct TracedMember {
    pub cluster_id: ClusterId,
    pub member_id: NodeId,
}

impl Tracer {
    /// Creates a tracer that records spans.
    pub fn new(sample_rate: f64) -> (Tracer, EndedSpans) {
        let ((sender, spans), dropped) = (mpsc::channel(QUEUED_SPANS_MAX), Arc::<AtomicU64>::default());
        let queue = Queue { spans: sender, dropped: dropped.clone(), sample_rate };
        (Tracer(Some(Arc::new(queue))), EndedSpans { spans, dropped })
    }

    /// Whether spans are recorded at all.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Begins a span below `parent`. Without a parent, the span records nothing.
    pub fn span(&self, name: &'static str, parent: Option<TraceContext>) -> Span {
        match (&self.0, parent) {
            (Some(queue), Some(parent)) => Span::begin(queue.clone(), name, Some(parent)),
            _ => Span::default(),
        }
    }

    /// Begins a span below the [`current`] one.
    pub fn child(&self, name: &'static str) -> Span {
        if self.is_on() { self.span(name, current()) } else { Span::default() }
    }

    /// Begins a new trace with the configured probability.
    pub fn sample(&self, name: &'static str) -> Span {
        let is_chosen = |queue: &&Arc<Queue>| (random() as f64) < queue.sample_rate * u64::MAX as f64;
        self.0
            .as_ref()
            .filter(is_chosen)
            .map_or_else(Span::default, |queue| Span::begin(queue.clone(), name, None))
    }

    /// The number of spans that were dropped, because the queue was full or the collector did not take them.
    pub fn dropped(&self) -> u64 {
        self.0.as_ref().map_or(0, |queue| queue.dropped.load(Relaxed))
    }

    /// The used share of the queue.
    pub fn queue_fill(&self) -> f64 {
        let used = self.0.as_ref().map_or(0, |queue| QUEUED_SPANS_MAX - queue.spans.capacity());
        used as f64 / QUEUED_SPANS_MAX as f64
    }
}

impl Queue {
    /// Takes a span that ends now. Never waits.
    fn push(&self, record: Record) {
        if self.spans.try_send(Record { ended: SystemTime::now(), ..record }).is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
    }
}

impl EndedSpans {
    /// Returns a task that sends the spans to the collector at `endpoint`, until shortly after `stop`.
    ///
    /// # Errors
    /// Fails if `endpoint` or an `OTEL_EXPORTER_OTLP_*` variable cannot be used.
    #[cfg(feature = "otlp")]
    pub fn export(
        self,
        endpoint: &str,
        source: TracedMember,
        stop: CancellationToken,
    ) -> Result<BoxFuture<'static, ()>, String> {
        Ok(Box::pin(export::Exporter::new(self, &collector(endpoint)?, source)?.run(stop)))
    }

    /// Fails, because this build has no exporter.
    #[cfg(not(feature = "otlp"))]
    pub fn export(
        self,
        _: &str,
        _: TracedMember,
        _: CancellationToken,
    ) -> Result<BoxFuture<'static, ()>, String> {
        Err(NO_EXPORTER.to_owned())
    }
}

/// Whether one of OpenTelemetry's standard variables turns traces off.
pub fn is_disabled() -> bool {
    let has = |name, value| std::env::var(name).is_ok_and(|set| set.eq_ignore_ascii_case(value));
    has("OTEL_SDK_DISABLED", "true") || has("OTEL_TRACES_EXPORTER", "none")
}

/// Parses the address of a collector.
///
/// # Errors
/// Fails with the reason and the remedy if this program cannot send spans there.
pub fn collector(endpoint: &str) -> Result<Address, String> {
    parse_collector(endpoint, cfg!(feature = "otlp"))
}

fn parse_collector(endpoint: &str, has_exporter: bool) -> Result<Address, String> {
    if !has_exporter {
        return Err(NO_EXPORTER.to_owned());
    }
    let address = Address::parse(endpoint).map_err(|_| {
        format!("{endpoint:?} is not a collector's address for OTLP over gRPC, such as http://127.0.0.1:4317")
    })?;
    match address.wants_tls() {
        Some(true) => Err("spans are sent without TLS: let a collector on this machine pass them on".into()),
        _ => Ok(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_endpoint_is_refused_with_the_remedy() {
        for endpoint in ["otel:4317", "http://otel:4317/"] {
            assert_eq!(parse_collector(endpoint, true).expect(endpoint).to_string(), "otel:4317");
        }
        let refused = [
            ("otel:4317", false, "--features otlp"),
            ("https://otel:4317", true, "without TLS"),
            ("http://otel:4318/v1/traces", true, "OTLP over gRPC"),
            ("otel", true, ":4317"),
        ];
        for (endpoint, has_exporter, remedy) in refused {
            let error = parse_collector(endpoint, has_exporter).expect_err(endpoint);
            assert!(error.contains(remedy), "{error}");
        }
    }

    #[test]
    fn spans_that_are_not_taken_are_dropped_and_counted() {
        let (tracer, ended) = Tracer::new(1.0);
        (0..QUEUED_SPANS_MAX + 5).for_each(|_| drop(tracer.sample("call")));
        assert_eq!((ended.spans.len(), tracer.dropped(), tracer.queue_fill()), (QUEUED_SPANS_MAX, 5, 1.0));
    }

    #[tokio::test]
    async fn only_a_sampled_request_has_spans() {
        let (tracer, mut ended) = Tracer::new(0.0);
        drop((tracer.sample("call"), tracer.child("step")));
        assert!(ended.spans.is_empty());

        let caller = TraceContext { trace_id: 7, span_id: 8, is_remote: true };
        within(Some(caller), async {
            assert_eq!(Tracer::default().child("step").context(), None);
            drop(tracer.child("step"));
        })
        .await;
        let step = ended.spans.try_recv().expect("a span");
        assert_eq!((step.context.trace_id, step.parent), (7, Some(caller)));
    }
}
