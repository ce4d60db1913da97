//! The metrics of the client port. Calls have the names and labels that gRPC servers in Go use, etcd among them.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use quorate_common::pb::v1::Reason;
use quorate_transport::Connections;
use quorate_types::{Error, Refusal};

use super::{
    ClientPort,
    samples::{Labels, Samples, label},
};
use crate::probes::calls::{CODES, Calls, Counts, Method};

/// The errors that this process has returned to clients, by reason.
static ERRORS: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

/// Counts an error that a client receives.
pub fn count_error(error: &Error) {
    *ERRORS.lock().entry(error.reason()).or_default() += 1;
}

pub fn add(samples: &mut Samples, port: &ClientPort) {
    add_connections(samples, &port.connections);
    add_calls(samples, &port.calls);
    add_bytes(samples, &port.calls);
    add_errors(samples);
}

/// Adds the counts of errors. Every reason has a series from the start, because a rate misses the first increment
/// of a new series.
fn add_errors(samples: &mut Samples) {
    let known = (1..).map_while(|number: i32| Reason::try_from(number).ok());
    let known =
        known.map(|reason| reason.as_str_name()).chain(Refusal::ALL.iter().map(|refusal| refusal.name()));
    let mut errors: BTreeMap<String, u64> = known.map(|reason| (reason.to_ascii_lowercase(), 0)).collect();
    errors.extend(ERRORS.lock().iter().map(|(reason, count)| ((*reason).to_owned(), *count)));
    let errors = errors.into_iter().map(|(reason, count)| (label("reason", reason), count));
    samples.counters("quorate_errors_total", "The number of errors returned to clients", errors);
}

fn add_connections(samples: &mut Samples, connections: &Connections) {
    let memory = connections.memory();
    samples.gauge(
        "quorate_client_connections",
        "The number of client connections",
        connections.count() as f64,
    );
    samples.gauge("quorate_client_connections_max", "The limit on connections", connections.max() as f64);
    samples.gauge("quorate_client_memory_bytes", "The memory used by calls", memory.held() as f64);
    samples.gauge("quorate_client_memory_max_bytes", "The memory limit for calls", memory.bytes_max() as f64);
}

/// Adds the metrics of calls. Every method has its counters from the start. Its histogram, which is larger, appears
/// with its first call.
fn add_calls(samples: &mut Samples, calls: &Calls) {
    let is_used = |counts: &Counts| counts.started.load(Relaxed) > 0;
    let started = calls.all().map(|(method, counts)| (labels(method), counts.started.load(Relaxed)));
    samples.counters("grpc_server_started_total", "The number of calls that have begun", started);
    let handled = calls.all().flat_map(|(method, counts)| {
        let codes = CODES.iter().zip(&counts.handled);
        codes.map(|(code, count)| ([label("grpc_code", code), labels(method)].concat(), count.load(Relaxed)))
    });
    samples.counters("grpc_server_handled_total", "The number of calls that have ended", handled);
    let used = calls.all().filter(|(_, counts)| is_used(counts));
    let times = used.map(|(method, counts)| (labels(method), counts.times.buckets()));
    samples.histograms("grpc_server_handling_seconds", "How long calls take", times);
}

fn add_bytes(samples: &mut Samples, calls: &Calls) {
    let sum = |bytes: fn(&Counts) -> &AtomicU64| calls.all().map(|(_, its)| bytes(its).load(Relaxed)).sum();
    let (received, sent) = (sum(|its| &its.received_bytes), sum(|its| &its.sent_bytes));
    samples.counter("etcd_network_client_grpc_received_bytes_total", "The size of all requests", received);
    samples.counter("etcd_network_client_grpc_sent_bytes_total", "The size of all responses", sent);
}

fn labels(Method { name, service, kind, .. }: &Method) -> Labels {
    [label("grpc_method", name), label("grpc_service", service), label("grpc_type", kind)].concat()
}
