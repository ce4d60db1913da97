//! `bench`: measures a cluster under load.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use clap::Args;
use quorate_client::Credentials;
use quorate_commands::{
    Failure, GlobalArgs, OutputForm, byte_size,
    output::{self, ErrorObject},
    progress::Progress,
    success_if,
};
use quorate_types::Route;
use serde::Serialize;

use super::duration_from;
use crate::bench::{
    self, BenchError, Data, Distribution, Driver, LiveStats, Load, NoopServer, Options, Ratio, Report,
    Workload,
};

#[derive(Debug, Args)]
pub struct BenchArgs {
    /// The operation to measure.
    #[arg(value_enum)]
    pub workload: Workload,
    /// Concurrent operations; for watch, the number of watchers.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    #[arg(value_name = "N")]
    pub clients: u32,
    /// HTTP/2 connections shared by the clients.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
    #[arg(value_name = "N")]
    pub connections: u32,
    /// Length of the measurement.
    #[arg(long, default_value = "10s", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_millis(100)))]
    pub duration: Duration,
    /// Length of the warm-up before the measurement.
    #[arg(long, default_value = "2s", value_parser = quorate_commands::duration, value_name = "TIME")]
    pub warmup: Duration,
    /// Size of each value, up to 64MiB.
    #[arg(long, default_value = "256", value_parser = parse_value_size, value_name = "BYTES")]
    pub value_size: usize,
    /// Number of keys, named bench/00000000 and so on.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    #[arg(value_name = "N")]
    pub keys: u64,
    /// Number of locks, among which the clients are divided (lock).
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..), value_name = "N")]
    pub locks: u32,
    /// How keys are chosen.
    #[arg(long, value_enum, default_value = "uniform", value_name = "HOW")]
    pub distribution: Distribution,
    /// Start this many operations per second, whether or not earlier ones have completed (open
    /// loop). Latency counts from the scheduled start.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000), value_name = "PER SECOND")]
    pub rate: Option<u32>,
    /// Skip loading the keys before a read workload, because they already exist.
    #[arg(long)]
    pub loaded: bool,
    /// Process ids of the members on this machine, to measure their CPU, memory and disk use.
    #[arg(long, value_delimiter = ',', value_name = "PID,…")]
    pub server_pids: Vec<u32>,
    /// Retry failed operations in exactly-once sessions, as applications do. Otherwise each failure
    /// is counted.
    #[arg(long, conflicts_with_all = ["plain", "etcd"])]
    pub retry: bool,
    /// Make plain gRPC calls, without the Rust client (put, get, mixed, txn, bulk, pipeline).
    #[arg(long)]
    pub plain: bool,
    /// With --plain: send operations over one stream per connection, as the Rust client always does (put, get,
    /// mixed, txn).
    #[arg(long, conflicts_with = "etcd")]
    pub pipeline: bool,
    /// Make plain gRPC calls to an etcd cluster at these addresses.
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,…")]
    #[arg(conflicts_with_all = ["plain", "against_noop"])]
    pub etcd: Vec<String>,
    /// Also measure a server that does no work, and compare (put, get, mixed, txn, pipeline).
    #[arg(long)]
    pub against_noop: bool,
    /// Threads that generate the load.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64), value_name = "N")]
    pub threads: u8,
    /// Write an HTML page with the latency distribution.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Start members in this process, and measure their latency (get). Compares linearizable and lease reads
    /// with eventual reads, and puts with local reads on and off. --rate sets the puts per second during the reads
    /// [default: 100]
    #[arg(long, conflicts_with_all = ["clients", "connections", "keys", "distribution", "loaded", "server_pids"])]
    #[arg(conflicts_with_all = ["retry", "plain", "pipeline", "etcd", "against_noop", "threads", "html"])]
    embedded: bool,
}

/// The settings of `bench get --embedded`. The program runs it, because this crate cannot start a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EmbeddedRun {
    /// The length of all measurements together.
    pub duration: Duration,
    /// The length of the warm-up.
    pub warmup: Duration,
    /// The size of each value.
    pub value_bytes: usize,
    /// The rate of puts while the follower is read.
    pub writes_per_s: u32,
}

fn parse_value_size(text: &str) -> Result<usize, String> {
    match byte_size::parse(text)? {
        bytes if bytes <= 64 << 20 => Ok(bytes),
        bytes => Err(format!("{bytes} bytes exceeds the maximum of 64MiB")),
    }
}

impl BenchArgs {
    /// Returns the settings for `--embedded`, if that was given and the other arguments fit.
    pub fn embedded(&self, global: &GlobalArgs) -> Option<EmbeddedRun> {
        let is_valid = self.embedded && self.workload == Workload::Get && !global.endpoints_explicit;
        is_valid.then(|| EmbeddedRun {
            duration: self.duration,
            warmup: self.warmup,
            value_bytes: self.value_size,
            writes_per_s: self.rate.unwrap_or(100),
        })
    }

    fn options(&self, global: &GlobalArgs) -> Result<Options, Failure> {
        if self.embedded {
            return Err(Failure::usage(
                "--embedded starts its own members: use it with get, and without --endpoints",
            ));
        }
        let (workload, etcd) = (self.workload, !self.etcd.is_empty());
        if etcd && global.endpoints_explicit {
            return Err(Failure::usage("--etcd and --endpoints cannot be combined"));
        }
        if self.against_noop && !workload.is_single_key() {
            return Err(Failure::usage(format!(
                "--against-noop supports put, get, mixed, txn and pipeline, not {workload}"
            )));
        }
        Ok(Options {
            workload,
            driver: match (etcd, self.plain, self.retry) {
                (true, ..) => Driver::Etcd,
                (_, true, _) => Driver::Plain,
                (.., true) => Driver::Retrying,
                _ => Driver::Rust,
            },
            pipeline: self.pipeline,
            endpoints: if etcd { self.etcd.clone() } else { global.endpoints.clone() },
            tls: global.tls(),
            load: Load {
                clients: self.clients,
                connections: self.connections,
                threads: self.threads.into(),
                duration: self.duration,
                warmup: self.warmup,
                rate: self.rate,
                timeout: global.timeout,
            },
            data: Data {
                keys: self.keys,
                locks: self.locks,
                value_bytes: self.value_size,
                distribution: self.distribution,
                loaded: self.loaded,
            },
            consistency: global.consistency().map_err(Failure::usage)?,
            server_pids: self.server_pids.clone(),
        })
    }
}

pub(super) async fn bench(
    args: BenchArgs,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let options = args.options(global)?;
    let page = args.html.as_ref().map(create_page).transpose()?;
    let report = measure(options.clone(), global.credentials()?, "").await?;
    let baseline = match args.against_noop {
        true => Some(against_noop(options, &report).await?),
        false => None,
    };
    if let Some(mut page) = page {
        let title = format!("quorate bench {}", load_of(&report));
        let mut runs = vec![("cluster", &report)];
        runs.extend(baseline.iter().map(|baseline| ("no-op server", &baseline.noop)));
        let ratio = baseline.as_ref().map(|baseline| &baseline.ratios);
        page.write_all(bench::page(&title, &runs, ratio).as_bytes())?;
    }
    match global.output {
        OutputForm::Json => output::json(out, &BenchObject { report: &report, baseline: baseline.as_ref() })?,
        _ => print(&report, baseline.as_ref(), out)?,
    }
    Ok(success_if(report.ops > 0))
}

/// Creates the file for `--html` before the run, so that a bad path fails immediately.
fn create_page(path: &PathBuf) -> Result<fs::File, Failure> {
    fs::File::create(path)
        .map_err(|error| Failure::of_io(&error, format!("cannot write {}: {error}", path.display())))
}

/// Runs the no-op server and prints its address.
pub(super) async fn serve_noop(value_size: usize, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let mut printed = Ok(());
    let announce = |address| printed = writeln!(out, "{address}").and_then(|()| out.flush());
    bench::serve_noop(value_size, announce).await.map_err(bench_failed)?;
    printed?;
    Ok(ExitCode::SUCCESS)
}

/// A second run against a server that does no work, and the ratios of the two runs.
#[derive(Serialize)]
struct Baseline {
    noop: Report,
    ratios: Ratio,
}

/// Output of `bench`.
#[derive(Serialize)]
struct BenchObject<'a> {
    #[serde(flatten)]
    report: &'a Report,
    #[serde(flatten)]
    baseline: Option<&'a Baseline>,
}

async fn against_noop(mut options: Options, report: &Report) -> Result<Baseline, Failure> {
    let value_bytes = options.data.value_bytes;
    let child = tokio::task::spawn_blocking(move || NoopServer::start(value_bytes)).await;
    let child = child.map_err(io::Error::from)?.map_err(bench_failed)?;
    options.endpoints = vec![child.address().to_owned()];
    options.tls = None; // The no-op server does not speak TLS.
    options.server_pids = vec![child.pid()];
    options.data.loaded = true;
    options.consistency.route = Route::Any;
    let noop = measure(options, None, "no-op server: ").await?;
    Ok(Baseline { ratios: report.ratio_to(&noop), noop })
}

/// The minimum interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

async fn measure(
    options: Options,
    credentials: Option<Credentials>,
    name: &'static str,
) -> Result<Report, Failure> {
    let total = (options.load.warmup + options.load.duration).as_secs_f64();
    let progress = Arc::new(Progress::new(PROGRESS_INTERVAL));
    let printer = progress.clone();
    let report = bench::run_as(options, credentials, move |live| {
        let LiveStats { elapsed, measuring, ops_per_s, p99_ms, errors } = live;
        let (elapsed, phase) = (elapsed.as_secs_f64(), if *measuring { "" } else { " (warm-up)" });
        let line = format!(
            "{name}{elapsed:.0}/{total:.0}s{phase} · {ops_per_s:.0} ops/s · p99 {p99_ms:.2} ms · {errors} errors"
        );
        printer.print(&line, false);
    })
    .await;
    progress.clear();
    report.map_err(bench_failed)
}

fn print(report: &Report, baseline: Option<&Baseline>, out: &mut dyn Write) -> io::Result<()> {
    let columns: Vec<_> = std::iter::once(report).chain(baseline.map(|baseline| &baseline.noop)).collect();
    let mut rows = rows(&columns);
    if let Some(Baseline { ratios, .. }) = baseline {
        let Ratio { throughput, server_cpu, p50, p99 } = ratios;
        for (name, ratio) in [("ops/s", throughput), ("p50", p50), ("p99", p99), ("server CPU", server_cpu)] {
            let row = rows.iter_mut().find(|row| row.first().is_some_and(|first| first.starts_with(name)));
            row.into_iter().for_each(|row| row.push(format_number(*ratio, "")));
        }
    }
    let Report { connections, driver, pipeline, .. } = report;
    let streams = if *pipeline { ", pipelined" } else { "" };
    writeln!(out, "{} on {connections} connections, driver {driver}{streams}", load_of(report))?;
    let head = if baseline.is_some() { &["", "CLUSTER", "NO-OP", "RATIO"][..] } else { &["", "RUN"][..] };
    writeln!(out, "{}", output::table(head, rows.into_iter()))
}

/// Describes the load for a heading: `lock, 8 locks, 64 clients` or `get, lease, route any, 64 clients`.
fn load_of(report: &Report) -> String {
    let Report { workload, consistency, route, clients, locks, .. } = report;
    let mut parts = vec![workload.to_string()];
    parts.extend(consistency.map(str::to_owned));
    parts.extend(route.as_ref().map(|route| format!("route {route}")));
    parts.extend(locks.map(|locks| if locks == 1 { "1 lock".to_owned() } else { format!("{locks} locks") }));
    parts.push(format!("{clients} clients"));
    parts.join(", ")
}

/// Returns the rows of the table: a name, and one cell for each run.
fn rows(runs: &[&Report]) -> Vec<Vec<String>> {
    let row = |name: &str, cell: &dyn Fn(&Report) -> String| {
        std::iter::once(name.to_owned()).chain(runs.iter().map(|run| cell(run))).collect()
    };
    let mut rows: Vec<Vec<String>> = vec![
        row("operations", &|run| run.ops.to_string()),
        row("ops/s", &|run| format!("{:.0}", run.ops_per_s)),
        row("p50", &|run| format_number(run.p50_ms, " ms")),
        row("p95", &|run| format_number(run.p95_ms, " ms")),
        row("p99", &|run| format_number(run.p99_ms, " ms")),
        row("p99.9", &|run| format_number(run.p999_ms, " ms")),
        row("max", &|run| format_number(run.max_ms, " ms")),
        row("server CPU per op", &|run| format_number(run.server_cpu_us_per_op, " µs")),
        row("client CPU per op", &|run| format_number(run.client_cpu_us_per_op, " µs")),
        row("server memory", &memory),
        row("written per op", &|run| format_number(run.server_write_bytes_per_op, " B")),
        row("disk flushes per op", &|run| format_number(run.disk_flushes_per_op, "")),
        row("errors", &errors),
    ];
    if runs.iter().any(|run| run.behind.is_some()) {
        let missed = |run: &Report| run.behind.map_or("-".to_owned(), |count| count.to_string());
        rows.push(row("due, not started", &missed));
    }
    rows
}

fn format_number(value: Option<f64>, unit: &str) -> String {
    value.map_or("-".to_owned(), |value| format!("{value:.2}{unit}"))
}

fn memory(run: &Report) -> String {
    let sizes: Vec<_> = run.server_rss_bytes.iter().map(|bytes| output::size(*bytes)).collect();
    if sizes.is_empty() { "-".to_owned() } else { sizes.join(", ") }
}

fn errors(run: &Report) -> String {
    let counts: Vec<_> = run.errors.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}

fn bench_failed(error: BenchError) -> Failure {
    if let BenchError::Call(error) = &error
        && error.refusal().is_some()
    {
        return error.clone().into();
    }
    if error.is_usage() {
        return Failure::usage(error);
    }
    let object = if let BenchError::Call(error) = &error { Some(ErrorObject::new(error)) } else { None };
    Failure { object, ..Failure::other(error) }
}
