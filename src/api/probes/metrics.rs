//! A member's Prometheus metrics. The name of a metric that measures a size or a time ends in its unit.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, prometheus_text},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::{Registry, Unit},
};
use quorate_platform::{Process, open_descriptors};
use quorate_types::{Error, MemberRole};
use rustix::process::{Resource, getrlimit};

use crate::{
    node::{Load, Node, Status},
    stages::Buckets,
    transport::{Acceptor, Connections},
};

/// The content type of the Prometheus text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Gauges that are also exported under etcd's names, so that existing dashboards and alerts work.
const ETCD_NAMES: [(&str, &str); 7] = [
    ("quorate_has_leader", "etcd_server_has_leader"),
    ("quorate_is_leader", "etcd_server_is_leader"),
    ("quorate_is_learner", "etcd_server_is_learner"),
    ("quorate_entries_pending", "etcd_server_proposals_pending"),
    ("quorate_state_size", "etcd_mvcc_db_total_size_in"),
    ("quorate_revision", "etcd_debugging_mvcc_current_revision"),
    ("quorate_compact_revision", "etcd_debugging_mvcc_compact_revision"),
];

/// The errors that this process has returned to clients, by reason.
static ERRORS: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

/// Counts an error that a client receives.
pub fn count_error(error: &Error) {
    *ERRORS.lock().entry(error.reason()).or_default() += 1;
}

/// A metric's name, help text, unit and value.
type Sample = (&'static str, &'static str, Option<Unit>, f64);

/// A snapshot of all metrics.
#[derive(Debug)]
pub(super) struct Samples {
    gauges: Vec<Sample>,
    counters: Vec<Sample>,
    /// Each follower's id and its lag in log entries.
    lag: Vec<(u64, u64)>,
    /// Each port's name, and when its certificate expires, if it has one.
    expiries: Vec<(&'static str, Option<SystemTime>)>,
    /// Whether to include the errors returned to clients.
    serves_clients: bool,
    load: [Load; 2],
    stages: Vec<(&'static str, Buckets)>,
    info: [(&'static str, String); 2],
}

/// The port on which a member serves clients.
#[derive(Clone)]
pub struct ClientPort {
    /// The open connections.
    pub connections: Arc<Connections>,
    /// The acceptor, if the port uses TLS.
    pub tls: Option<Arc<Acceptor>>,
}

/// Renders the current metrics of a member, its client port and its process.
pub async fn page(node: &Node, port: &ClientPort) -> Result<String, fmt::Error> {
    let usage = usage().await;
    let mut samples = Samples::take(node, Some(port));
    samples.gauges.extend(process_gauges(usage));
    render(samples)
}

/// Renders metrics in the Prometheus text format.
pub(super) fn render(metrics: impl Collector) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(metrics));
    let mut page = String::new();
    prometheus_text::encode(&mut page, &registry)?;
    Ok(page)
}

impl Samples {
    pub(super) fn take(node: &Node, port: Option<&ClientPort>) -> Samples {
        let status = node.status_now();
        let mut gauges = member_gauges(node, &status);
        gauges.extend(port.into_iter().flat_map(|port| port_gauges(&port.connections)));
        let client_expiry = port.map(|port| ("client", port.tls.as_deref().map(Acceptor::expiry)));
        Samples {
            gauges,
            counters: counters(&status),
            lag: status.lag.iter().map(|lag| (lag.id, lag.entries)).collect(),
            expiries: client_expiry.into_iter().chain([("peer", node.peer_certificate_expiry())]).collect(),
            serves_clients: port.is_some(),
            load: node.load(),
            stages: node.latencies().buckets().collect(),
            info: [
                ("version", env!("CARGO_PKG_VERSION").into()),
                ("log_store", status.log_store.to_string()),
            ],
        }
    }
}

fn member_gauges(node: &Node, status: &Status) -> Vec<Sample> {
    let (bytes, seconds) = (Some(Unit::Bytes), Some(Unit::Seconds));
    let flag = |is: bool| f64::from(u8::from(is));
    let (index_bytes, index_bytes_max) = (node.index_bytes(), node.config().index_bytes_max);
    let pending = status.last_log_index.saturating_sub(status.commit_index);
    let mut gauges: Vec<Sample> = vec![
        ("quorate_ready", "1 if the member can serve linearizable reads", None, flag(status.ready)),
        ("quorate_is_leader", "1 if the member is the leader", None, flag(status.role == MemberRole::Leader)),
        ("quorate_has_leader", "1 if there is a known leader", None, flag(status.leader_id.is_some())),
        ("quorate_term", "The current Raft term", None, status.header.term as f64),
        ("quorate_revision", "The current revision of the store", None, status.header.revision as f64),
        ("quorate_compact_revision", "The oldest readable revision", None, status.compact_revision as f64),
        ("quorate_keys", "The number of keys", None, status.keys as f64),
        ("quorate_index_memory", "The estimated memory used by keys", bytes.clone(), index_bytes as f64),
        ("quorate_index_memory_max", "The memory limit for keys", bytes.clone(), index_bytes_max as f64),
        ("quorate_log_first_index", "The first index in the log", None, status.first_log_index as f64),
        ("quorate_log_last_index", "The last index in the log", None, status.last_log_index as f64),
        ("quorate_log_size", "The size of the log on disk", bytes.clone(), status.log_bytes as f64),
        ("quorate_state_size", "The size of the state on disk", bytes.clone(), status.state_bytes as f64),
        ("quorate_disk_free", "The free disk space", bytes.clone(), status.free_disk_bytes as f64),
        (
            "quorate_disk_low",
            "1 if disk space is too low for writes that add data",
            None,
            flag(status.low_space.is_some()),
        ),
        ("quorate_is_learner", "1 if the member cannot vote", None, flag(status.role == MemberRole::Learner)),
        ("quorate_log_format", "The log format that the cluster writes", None, status.log_format.into()),
        ("quorate_entries_pending", "The number of uncommitted log entries", None, pending as f64),
        ("quorate_leases", "The number of leases and sessions", None, status.leases as f64),
        ("quorate_watches", "The number of open watches", None, status.watches as f64),
        (
            "quorate_watch_memory",
            "The memory used by unsent events",
            bytes.clone(),
            status.watch_bytes as f64,
        ),
        ("quorate_session_memory", "The memory used by sessions", bytes, status.session_bytes as f64),
        ("quorate_uptime", "The time since the member started", seconds.clone(), status.uptime.as_secs_f64()),
    ];
    gauges.extend(status.backups.completed_at_ms.map(|unix_ms| {
        let help = "When the member completed its last periodic backup, in Unix time";
        ("quorate_backup_completed_time", help, Some(Unit::Seconds), unix_ms as f64 / 1000.0)
    }));
    gauges.extend(status.leader_contact_age.map(|age| {
        let help = "The time since the member last heard from the leader (on the leader, from a quorum)";
        ("quorate_leader_contact_age", help, seconds, age.as_secs_f64())
    }));
    gauges
}

fn port_gauges(connections: &Connections) -> [Sample; 4] {
    let (bytes, memory) = (Some(Unit::Bytes), connections.memory());
    [
        ("quorate_client_connections", "The number of client connections", None, connections.count() as f64),
        ("quorate_client_connections_max", "The limit on connections", None, connections.max() as f64),
        ("quorate_client_memory", "The memory used by calls", bytes.clone(), memory.held() as f64),
        ("quorate_client_memory_max", "The memory limit for calls", bytes, memory.bytes_max() as f64),
    ]
}

fn process_gauges(usage: Usage) -> [Sample; 3] {
    let descriptors_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    [
        ("process_max_fds", "The limit on open file descriptors", None, descriptors_max as f64),
        ("process_resident_memory", "The resident set size", Some(Unit::Bytes), usage.resident_bytes),
        ("process_open_fds", "The number of open file descriptors", None, usage.descriptors),
    ]
}

fn counters(status: &Status) -> Vec<Sample> {
    vec![
        ("quorate_entries_committed", "Committed log entries", None, status.commit_index as f64),
        ("quorate_entries_applied", "Applied log entries", None, status.header.applied_index as f64),
        ("quorate_backups_completed", "Completed periodic backups", None, status.backups.completed as f64),
        ("quorate_backups_failed", "Failed periodic backups", None, status.backups.failed as f64),
    ]
}

/// This process's resident memory and its number of open file descriptors. Each is 0 if unavailable.
#[derive(Default)]
struct Usage {
    resident_bytes: f64,
    descriptors: f64,
}

/// Reads the usage on a blocking thread, because listing thousands of descriptors would delay
/// heartbeats. Scrapes take turns, so they occupy at most one thread.
async fn usage() -> Usage {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = TURN.lock().await;
    let reading = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        read_usage()
    });
    reading.await.unwrap_or_default()
}

fn read_usage() -> Usage {
    let resident = Process::find(std::process::id()).and_then(|process| process.resident_bytes());
    Usage {
        resident_bytes: resident.unwrap_or(0) as f64,
        descriptors: open_descriptors().unwrap_or(0) as f64,
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, help, unit, value) in &self.gauges {
            let alias = ETCD_NAMES.iter().find(|(own, _)| own == name).map(|(_, alias)| alias);
            for name in [name].into_iter().chain(alias) {
                let gauge = encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
                ConstGauge::new(*value).encode(gauge)?;
            }
        }
        if self.serves_clients {
            encode_errors(&mut encoder)?;
        }
        for (name, help, unit, value) in &self.counters {
            let counter = encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?;
            ConstCounter::new(*value).encode(counter)?;
        }
        encoder
            .encode_descriptor("quorate_build", "The version and log store type", None, MetricType::Info)?
            .encode_info(&self.info.as_slice())?;
        let help = "How many log entries a follower is behind, according to the leader";
        let mut lag = encoder.encode_descriptor("quorate_follower_lag", help, None, MetricType::Gauge)?;
        for (member, entries) in &self.lag {
            lag.encode_family(&[("member", *member)])?.encode_gauge(entries)?;
        }
        self.encode_expiries(&mut encoder)?;
        self.encode_load(&mut encoder)?;
        let help = "The duration of each processing stage; see `quorate status --help`";
        let seconds = Some(&Unit::Seconds);
        let mut stages = encoder.encode_descriptor("quorate_stage", help, seconds, MetricType::Histogram)?;
        self.stages.iter().try_for_each(|(stage, times)| histogram(&mut stages, ("stage", *stage), times))
    }
}

impl Samples {
    fn encode_expiries(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let help = "When the member's certificate for a port expires, in Unix time; +Inf without TLS";
        let name = "quorate_certificate_expiry_time";
        let mut metric = encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Gauge)?;
        let unix_time = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        for &(port, expiry) in &self.expiries {
            metric
                .encode_family(&[("port", port)])?
                .encode_gauge(&expiry.map_or(f64::INFINITY, unix_time))?;
        }
        Ok(())
    }

    fn encode_load(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let load = || ["read", "write"].into_iter().zip(&self.load);
        let help = "The number of requests in progress";
        let mut metric = encoder.encode_descriptor("quorate_requests", help, None, MetricType::Gauge)?;
        for (kind, load) in load() {
            metric.encode_family(&[("kind", kind)])?.encode_gauge(&load.in_progress)?;
        }
        let help = "The limit on requests in progress, which adapts to their latency";
        let mut metric = encoder.encode_descriptor("quorate_requests_max", help, None, MetricType::Gauge)?;
        for (kind, load) in load() {
            metric.encode_family(&[("kind", kind)])?.encode_gauge(&load.limit)?;
        }
        let help = "The number of requests refused by admission control";
        let name = "quorate_requests_refused";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (kind, load) in load() {
            ConstCounter::new(load.refused).encode(metric.encode_family(&[("kind", kind)])?)?;
        }
        let (help, seconds) = ("How long requests take on this member", Some(&Unit::Seconds));
        let name = "quorate_request_duration";
        let mut metric = encoder.encode_descriptor(name, help, seconds, MetricType::Histogram)?;
        load().into_iter().try_for_each(|(kind, load)| histogram(&mut metric, ("kind", kind), &load.times))
    }
}

fn encode_errors(encoder: &mut DescriptorEncoder) -> fmt::Result {
    let help = "The number of errors returned to clients";
    let mut errors = encoder.encode_descriptor("quorate_errors", help, None, MetricType::Counter)?;
    for (reason, count) in ERRORS.lock().iter() {
        ConstCounter::new(*count).encode(errors.encode_family(&[("reason", *reason)])?)?;
    }
    Ok(())
}

fn histogram(encoder: &mut MetricEncoder, label: (&str, &str), times: &Buckets) -> fmt::Result {
    let labels = [label];
    let mut encoder = encoder.encode_family(&labels)?;
    encoder.encode_histogram::<[(&str, &str); 0]>(times.sum, times.count, &times.counts, None)
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc::sync_channel};

    use super::*;

    #[test]
    fn descriptors_are_listed_on_a_blocking_thread() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
        let (release, released) = sync_channel::<()>(0);
        let _busy = runtime.spawn_blocking(move || released.recv());
        runtime.block_on(async {
            let mut reading = pin!(usage());
            assert!(futures::poll!(&mut reading).is_pending(), "the only blocking thread is busy");
            drop(release);
            assert!(reading.await.descriptors > 0.0);
        });
    }
}
