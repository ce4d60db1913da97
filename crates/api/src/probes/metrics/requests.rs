//! The metrics of a member's requests: how many run, how long they take, and what they fill.

use quorate_node::Node;
use quorate_transport::Connections;
use quorate_types::Level;

use super::{
    ClientPort,
    samples::{Samples, label},
};

pub fn add(samples: &mut Samples, node: &Node, port: Option<&ClientPort>) {
    add_load(samples, node);
    add_times(samples, node);
    add_users(samples, node);
    add_saturation(samples, node, port);
    let help = "The number of spans that did not reach the collector";
    samples.counter("quorate_spans_dropped_total", help, node.tracer().dropped());
}

fn add_load(samples: &mut Samples, node: &Node) {
    let loads = node.load();
    let kinds = || ["read", "write"].map(|kind| label("kind", kind)).into_iter().zip(&loads);
    let running = kinds().map(|(kind, load)| (kind, load.in_progress as f64));
    samples.gauges("quorate_requests", "The number of requests in progress", running);
    let help = "The limit on requests in progress, which adapts to their latency";
    samples.gauges("quorate_requests_max", help, kinds().map(|(kind, load)| (kind, load.limit as f64)));
    let help = "The number of requests refused by admission control";
    samples.counters(
        "quorate_requests_refused_total",
        help,
        kinds().map(|(kind, load)| (kind, load.refused)),
    );
    let times = kinds().map(|(kind, load)| (kind, load.times.clone()));
    samples.histograms("quorate_request_duration_seconds", "How long requests take on this member", times);
}

fn add_times(samples: &mut Samples, node: &Node) {
    let help = "How long answered reads take, by the consistency level that they asked for";
    let levels = Level::ALL.iter().zip(&node.measures().reads);
    let levels = levels.map(|(level, times)| (label("level", level), times.buckets()));
    samples.histograms("quorate_read_duration_seconds", help, levels);
    let help = "The duration of each processing stage; see `quorate status --help`";
    let stages = node.latencies().buckets().map(|(stage, times)| (label("stage", stage), times));
    samples.histograms("quorate_stage_seconds", help, stages);
}

fn add_users(samples: &mut Samples, node: &Node) {
    let by_result = |counts: [(&str, u64); 3]| counts.map(|(result, count)| (label("result", result), count));
    samples.flag("quorate_auth_enabled", "Whether authentication is on", node.is_auth_enabled());
    samples.counters("quorate_logins_total", "The number of logins", by_result(node.logins().counts()));
    let lines = node.audit_log().map(|log| log.counts()).unwrap_or_default();
    let lines = [("written", lines.written), ("suppressed", lines.suppressed), ("lost", lines.lost)];
    samples.counters("quorate_audit_lines_total", "The number of lines for the audit log", by_result(lines));
}

fn add_saturation(samples: &mut Samples, node: &Node, port: Option<&ClientPort>) {
    let waiting =
        node.queues().into_iter().map(|queue| (label("resource", queue.name), queue.waiting as f64));
    samples.gauges("quorate_requests_waiting", "The number of requests that wait for their turn", waiting);
    let mut shares = node.saturation();
    shares.extend(["peer_connections", "peer_memory"].into_iter().zip(port_shares(node.peer_connections())));
    shares.push(("audit_buffer", node.audit_log().map_or(0.0, |log| log.saturation())));
    if let Some(port) = port {
        shares
            .extend(["client_connections", "client_memory"].into_iter().zip(port_shares(&port.connections)));
    }
    let shares = shares.into_iter().map(|(resource, share)| (label("resource", resource), share));
    samples.gauges("quorate_saturation_ratio", "The used share of a queue or store that has a limit", shares);
}

/// Returns the used shares of a port's connections and of its memory.
fn port_shares(connections: &Connections) -> [f64; 2] {
    let memory = connections.memory();
    [connections.count() as f64 / connections.max() as f64, memory.held() as f64 / memory.bytes_max() as f64]
}
