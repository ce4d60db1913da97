//! Traces, as a collector receives them.

use std::collections::BTreeSet;

use quorate::Level;
use quorate_client::pb::v1;
use quorate_etcd_proto::etcdserverpb as etcd;
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::{collector::Collector, page::reaches, patient_cluster};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
};

const CALLER: u64 = 0xca11e4;
const SECRET: &str = "top-secret";

fn traced<T>(trace_id: u128, flags: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let traceparent = format!("00-{trace_id:032x}-{CALLER:016x}-{flags}");
    request.metadata_mut().insert("traceparent", traceparent.parse().unwrap());
    request
}

/// Calls a method of etcd's `KV`, and ignores the fields of its answer.
async fn call_etcd<T: prost::Message + 'static>(channel: &Channel, method: &str, request: Request<T>) {
    let (mut client, path) = (Grpc::new(channel.clone()), format!("/etcdserverpb.KV/{method}"));
    client.ready().await.unwrap();
    client.unary(request, path.parse().unwrap(), ProstCodec::<T, ()>::default()).await.unwrap();
}

/// Describes each span of a trace as `PARENT > NAME@MEMBER`.
fn outline(collector: &Collector, trace_id: u128) -> BTreeSet<String> {
    let mut spans = collector.spans();
    spans.retain(|(_, span)| span.trace_id == trace_id.to_be_bytes());
    let name = |id: &[u8]| match spans.iter().find(|(_, span)| span.span_id == id) {
        Some((member, span)) => format!("{}@{member}", span.name),
        None if id == CALLER.to_be_bytes() => "caller".to_owned(),
        None => "unknown".to_owned(),
    };
    spans
        .iter()
        .map(|(_, span)| format!("{} > {}", name(&span.parent_span_id), name(&span.span_id)))
        .collect()
}

async fn wait_for_trace(collector: &Collector, trace_id: u128, expected: Vec<String>) {
    eventually(&format!("the trace has {expected:?}"), SOON, async || {
        let outline = outline(collector, trace_id);
        if expected.iter().all(|span| outline.contains(span)) { Ok(()) } else { Err(format!("{outline:?}")) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn one_trace_follows_a_forwarded_write_across_all_members() {
    let collector = Collector::start().await;
    let cluster = patient_cluster(&["--otlp-endpoint", &collector.address]).await;
    let leader = cluster.leader().await;
    let entry = leader % 3 + 1;
    let (mut native, channel) = (cluster.node(entry).kv(), cluster.node(entry).channel());
    let native_put = v1::PutRequest { key: SECRET.into(), value: SECRET.into(), ..Default::default() };
    let etcd_put = etcd::PutRequest { key: SECRET.into(), value: SECRET.into(), ..Default::default() };
    native.put(native_put.clone()).await.unwrap();
    native.put(traced(9, "00", native_put.clone())).await.unwrap();
    native.put(traced(1, "01", native_put)).await.unwrap();
    call_etcd(&channel, "Put", traced(2, "01", etcd_put)).await;
    let range = etcd::RangeRequest { key: SECRET.into(), ..Default::default() };
    call_etcd(&channel, "Range", traced(3, "01", range)).await;

    for (trace_id, method) in [(1, "quorate.v1.Kv/Put"), (2, "etcdserverpb.KV/Put")] {
        let mut expected = vec![
            format!("caller > {method}@{entry}"),
            format!("{method}@{entry} > forward@{entry}"),
            format!("forward@{entry} > propose@{leader}"),
        ];
        for step in ["sync log", "apply"] {
            expected.extend(cluster.ids().iter().map(|id| format!("propose@{leader} > {step}@{id}")));
        }
        wait_for_trace(&collector, trace_id, expected).await;
    }
    wait_for_trace(&collector, 3, vec![format!("etcdserverpb.KV/Range@{entry} > read@{entry}")]).await;
    let spans = collector.spans();
    assert!(!format!("{spans:?}").contains(SECRET), "a span has a key or a value");
    let traces: BTreeSet<_> = spans.iter().map(|(_, span)| span.trace_id.clone()).collect();
    assert_eq!(traces.len(), 3, "only sampled calls are traced");
}

async fn tracing_everything(collector: &str) -> Cluster {
    let flags = ["--otlp-endpoint", collector, "--otlp-sample-rate", "1"].map(str::to_owned).to_vec();
    Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_sample_rate_traces_calls_without_a_traceparent() {
    let collector = Collector::start().await;
    let cluster = tracing_everything(&collector.address).await;
    cluster.node(1).put("key", "value").await.unwrap();
    eventually("the write is the root of a trace", SOON, async || {
        let root = collector.spans().into_iter().find(|(_, span)| span.name == "quorate.v1.Kv/Put");
        root.map(|(_, span)| assert!(span.parent_span_id.is_empty())).ok_or_else(|| "no span".to_owned())
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_collector_that_never_answers_loses_spans_and_blocks_nothing() {
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut cluster = tracing_everything(&frozen.local_addr().unwrap().to_string()).await;
    reaches(cluster.client_addr(1), "quorate_spans_dropped_total", &[], 1.0).await;
    cluster.node(1).put("key", "value").await.unwrap();
    cluster.node(1).get("key", Level::Linearizable).await.unwrap();
    assert_eq!(cluster.stop(1), Some(0));
    assert!(cluster.log(1).contains("spans were dropped"), "{}", cluster.log(1));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn standard_variables_apply_or_cause_a_warning() {
    let collector = Collector::start().await;
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let mut command =
        cluster.serve_command(1, &["--otlp-endpoint", &collector.address, "--otlp-sample-rate", "1"]);
    let applied =
        [("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"), ("OTEL_RESOURCE_ATTRIBUTES", "service.name=shop")];
    let ignored = [
        ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "zstd"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "not an address"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "1"),
    ];
    command.envs(applied).envs(ignored);
    cluster.spawn(1, command);
    cluster.wait_ready(1).await;
    eventually("compressed spans of the named service arrive", SOON, async || {
        match collector.last_sender() {
            sender if sender.contains(r#""grpc-encoding": "gzip""#) && sender.contains("shop") => Ok(()),
            sender => Err(sender),
        }
    })
    .await;
    let log = cluster.log(1);
    let is_warned = |(name, _): &(&str, &str)| log.contains(&format!("{name} is ignored"));
    assert!(ignored.iter().all(is_warned) && !applied.iter().any(is_warned), "{log}");
}
