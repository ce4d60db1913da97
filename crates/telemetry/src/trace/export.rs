//! Sends spans to a collector, with OTLP over gRPC.
//!
//! The SDK's batch processor is not used: it runs on a thread without a tokio runtime, blocks at shutdown, and
//! does not tell how many spans it has dropped.

use std::{env, iter, sync::atomic::Ordering::Relaxed, time::Duration};

use opentelemetry::{
    InstrumentationScope, KeyValue,
    trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceState},
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::{
    Resource,
    resource::{EnvResourceDetector, TelemetryResourceDetector},
    trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks},
};
use quorate_common::log_limit::LogLimit;
use quorate_types::input::Address;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Attribute, EndedSpans, Kind, Record, TracedMember};

/// The name of the service and of the instrumentation.
const NAME: &str = "quorate";

/// The maximum number of spans in one request. Encoding more would delay heartbeats.
const BATCH_SPANS_MAX: usize = 512;

/// How long spans are collected before a batch that is not full is sent.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// A batch is dropped if the collector has not taken it within this time.
const EXPORT_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a member that stops waits for the collector to take its last spans.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(300);

/// Sends one batch of spans at a time.
pub struct Exporter {
    ended: EndedSpans,
    collector: SpanExporter,
    address: Address,
    log: LogLimit,
}

impl Exporter {
    /// Creates an exporter. It connects when it has something to send.
    pub fn new(ended: EndedSpans, address: &Address, source: TracedMember) -> Result<Exporter, String> {
        let builder = SpanExporter::builder().with_tonic().with_endpoint(format!("http://{address}"));
        let collector = builder.with_timeout(EXPORT_TIME_MAX).build();
        let mut collector =
            collector.map_err(|why| format!("check the OTEL_EXPORTER_OTLP_* variables: {why}"))?;
        collector.set_resource(&resource(source));
        Ok(Exporter { ended, collector, address: address.clone(), log: LogLimit::default() })
    }

    /// Sends spans until `stop`, and then those that are still queued.
    pub async fn run(mut self, stop: CancellationToken) {
        let overdue = async {
            stop.cancelled().await;
            sleep(FLUSH_TIME_MAX).await;
        };
        tokio::select! {
            () = self.send_all(&stop) => {}
            () = overdue => {}
        }
    }

    async fn send_all(&mut self, stop: &CancellationToken) {
        while !(stop.is_cancelled() && self.ended.spans.is_empty()) {
            if self.ended.spans.len() < BATCH_SPANS_MAX {
                stop.run_until_cancelled(sleep(BATCH_DELAY)).await;
            }
            let queued = iter::from_fn(|| self.ended.spans.try_recv().ok());
            let batch: Vec<_> = queued.take(BATCH_SPANS_MAX).map(span_data).collect();
            if !batch.is_empty() {
                self.send(batch).await;
            }
        }
    }

    async fn send(&self, batch: Vec<SpanData>) {
        let count = batch.len() as u64;
        // The exporter's own timeout does not cover connecting.
        let error = match timeout(EXPORT_TIME_MAX, self.collector.export(batch)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {EXPORT_TIME_MAX:?}"),
        };
        let dropped = self.ended.dropped.fetch_add(count, Relaxed) + count;
        if self.log.allows() {
            crate::warn!(
                collector = %self.address,
                dropped,
                error,
                "spans were dropped: check that the collector runs, and takes OTLP over gRPC at otlp_endpoint"
            );
        }
    }
}

/// Describes the member. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults, and `OTEL_SERVICE_NAME` overrides both.
fn resource(TracedMember { cluster_id, member_id }: TracedMember) -> Resource {
    let name = env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
    let defaults = [
        KeyValue::new("service.name", NAME),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", format!("{cluster_id}/{member_id}")),
        KeyValue::new("quorate.member", member_id as i64),
    ];
    Resource::builder_empty()
        .with_attributes(defaults)
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

fn span_data(record: Record) -> SpanData {
    let (trace_id, span_id) = (record.context.trace_id.into(), record.context.span_id.into());
    SpanData {
        span_context: SpanContext::new(trace_id, span_id, TraceFlags::SAMPLED, false, TraceState::NONE),
        parent_span_id: record.parent.map_or(SpanId::INVALID, |parent| parent.span_id.into()),
        parent_span_is_remote: record.parent.is_some_and(|parent| parent.is_remote),
        span_kind: match record.kind {
            Kind::Internal => SpanKind::Internal,
            Kind::Server => SpanKind::Server,
            Kind::Client => SpanKind::Client,
        },
        name: record.name.into(),
        start_time: record.began,
        // The wall clock can go back.
        end_time: record.ended.max(record.began),
        attributes: record.attributes.into_iter().map(key_value).collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: record.failure.map_or(Status::Unset, Status::error),
        instrumentation_scope: InstrumentationScope::builder(NAME).build(),
    }
}

fn key_value((name, value): (&'static str, Attribute)) -> KeyValue {
    match value {
        Attribute::Text(text) => KeyValue::new(name, text),
        Attribute::Number(number) => KeyValue::new(name, number as i64),
    }
}
