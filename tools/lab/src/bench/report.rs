//! The report for a run. Scripts rely on the names, types and meanings of its JSON fields.

use serde::Serialize;

use super::{
    meter::Usage,
    options::{Driver, Options, Workload},
    recorder::{Errors, Latencies, millis},
    workload::Shared,
};

/// The results of a run. Per-operation values count only operations that succeeded within the
/// measurement window.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The workload.
    pub workload: &'static str,
    /// How operations reached the servers: `rust`, `rust-retrying`, `plain` or `etcd`.
    pub driver: &'static str,
    /// Whether operations shared streams (`Kv.Pipeline`).
    pub pipeline: bool,
    /// The number of concurrent operations.
    pub clients: u32,
    /// The number of HTTP/2 connections.
    pub connections: u32,
    /// The measured time in seconds.
    pub duration_s: f64,
    /// The number of keys.
    pub keys: u64,
    /// The number of locks. Only the report for `lock` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<u32>,
    /// The size of a value in bytes.
    pub value_bytes: usize,
    /// The distribution of the keys: `uniform` or `zipf`.
    pub distribution: &'static str,
    /// The consistency level of reads. `null` if the workload reads nothing.
    pub consistency: Option<&'static str>,
    /// The route. `null` if the workload reads nothing, and goes to the leader.
    pub route: Option<String>,
    /// The target rate in operations per second. `null` for a closed loop.
    pub rate: Option<u32>,
    /// Successful operations: events received for `watch`, handovers for `lock`, and transactions
    /// for `bulk`.
    pub ops: u64,
    /// Successful operations per second.
    pub ops_per_s: f64,
    /// The number of keys that an operation reads or writes.
    pub keys_per_op: u64,
    /// Failed operations by kind of error.
    pub errors: Errors,
    /// Operations that were due but had not started by the end of the run. `null` for a closed
    /// loop.
    pub behind: Option<u64>,
    /// The median latency in milliseconds. All latencies are `null` if no operation succeeded.
    pub p50_ms: Option<f64>,
    /// The 95th percentile latency.
    pub p95_ms: Option<f64>,
    /// The 99th percentile latency.
    pub p99_ms: Option<f64>,
    /// The 99.9th percentile latency.
    pub p999_ms: Option<f64>,
    /// The highest latency.
    pub max_ms: Option<f64>,
    /// CPU time of all servers per operation. `null` without `--server-pids`.
    pub server_cpu_us_per_op: Option<f64>,
    /// CPU time of this process per operation.
    pub client_cpu_us_per_op: Option<f64>,
    /// Resident memory of each server at the end, in the order of `--server-pids`.
    pub server_rss_bytes: Vec<u64>,
    /// Bytes that the servers wrote to disk per operation. `null` if `/proc` does not report it.
    pub server_write_bytes_per_op: Option<f64>,
    /// Disk flushes per operation, across all disks and processes on this machine. `null` if
    /// `/proc` does not report them.
    pub disk_flushes_per_op: Option<f64>,
    /// All latencies, for the HTML report.
    #[serde(skip)]
    pub(super) latencies: Latencies,
}

/// The results of one run divided by those of another.
#[derive(Clone, Debug, Serialize)]
pub struct Ratio {
    /// Operations per second.
    pub throughput: Option<f64>,
    /// CPU time of the servers per operation.
    pub server_cpu: Option<f64>,
    /// Median latency.
    pub p50: Option<f64>,
    /// 99th percentile latency.
    pub p99: Option<f64>,
}

impl Report {
    pub(super) fn new(shared: &Shared, usage: &Usage) -> Report {
        let Options { workload, driver, load, data, consistency, .. } = &shared.options;
        let (latencies, errors) = shared.recorder.total();
        let ops = latencies.len();
        let at = |quantile: f64| (ops > 0).then(|| millis(latencies.value_at_quantile(quantile)));
        let per_op = |total: f64| (ops > 0).then(|| rounded(total / ops as f64));
        let Usage { before, after } = usage;
        let is_read = workload.is_read();

        Report {
            workload: workload.name(),
            driver: driver.name(),
            pipeline: shared.options.is_pipelined(),
            clients: load.clients,
            connections: shared.options.connections(),
            duration_s: load.duration.as_secs_f64(),
            keys: data.keys,
            locks: (*workload == Workload::Lock).then_some(data.locks),
            value_bytes: data.value_bytes,
            distribution: data.distribution.name(),
            consistency: is_read.then(|| level_name(*driver, consistency.level.name())),
            route: (is_read || shared.options.has_special_route()).then(|| consistency.route.to_string()),
            rate: load.rate,
            ops,
            ops_per_s: rounded(ops as f64 / load.duration.as_secs_f64()),
            keys_per_op: keys_per_op(&shared.options),
            errors,
            behind: shared.pace.behind(),
            p50_ms: at(0.5),
            p95_ms: at(0.95),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            max_ms: at(1.0),
            server_cpu_us_per_op: after
                .server_cpu
                .zip(before.server_cpu)
                .and_then(|(after, before)| per_op(after.saturating_sub(before).as_secs_f64() * 1e6)),
            client_cpu_us_per_op: per_op((after.own_cpu - before.own_cpu).as_secs_f64() * 1e6),
            server_rss_bytes: after.resident.clone(),
            server_write_bytes_per_op: difference(before.written_bytes, after.written_bytes).and_then(per_op),
            disk_flushes_per_op: difference(before.flushes, after.flushes).and_then(per_op),
            latencies,
        }
    }

    /// Divides the results of this run by those of `other`.
    pub fn ratio_to(&self, other: &Report) -> Ratio {
        Ratio {
            throughput: ratio(Some(self.ops_per_s), Some(other.ops_per_s)),
            server_cpu: ratio(self.server_cpu_us_per_op, other.server_cpu_us_per_op),
            p50: ratio(self.p50_ms, other.p50_ms),
            p99: ratio(self.p99_ms, other.p99_ms),
        }
    }
}

/// Returns the name of a level. etcd calls `eventual` reads `serializable`.
fn level_name(driver: Driver, name: &'static str) -> &'static str {
    if driver == Driver::Etcd && name == "eventual" { "serializable" } else { name }
}

fn keys_per_op(options: &Options) -> u64 {
    match options.workload {
        Workload::Bulk => options.data.batch_puts().min(options.data.keys),
        Workload::Scan => options.data.keys,
        _ => 1,
    }
}

fn difference(before: Option<u64>, after: Option<u64>) -> Option<f64> {
    Some(after?.saturating_sub(before?) as f64)
}

/// Rounds to three decimal places.
fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

fn ratio(this: Option<f64>, other: Option<f64>) -> Option<f64> {
    let (this, other) = (this?, other?);
    (other > 0.0).then(|| rounded(this / other))
}
