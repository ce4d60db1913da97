//! The phases of a run: connect, write the keys, start the clients, measure.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use quorate_client::Credentials;
use tokio::{runtime::Builder, time::sleep_until};

use super::{
    BenchError, connection,
    keys::Keys,
    meter::{Meter, Usage},
    options::Options,
    recorder::LiveStats,
    report::Report,
    threads::Threads,
    workload::{self, Shared},
};

/// How often progress is reported.
const TICK: Duration = Duration::from_secs(1);

/// Executes a run and calls `on_progress` once per second.
///
/// # Errors
/// Fails if the options are invalid or the run cannot be prepared. Failed operations are counted in
/// the report instead.
pub async fn run(
    options: Options,
    on_progress: impl Fn(&LiveStats) + Send + 'static,
) -> Result<Report, BenchError> {
    run_as(options, None, on_progress).await
}

/// Like [`run`], as a user. Only the Rust client renews its token: plain calls fail once theirs has expired.
///
/// # Errors
/// The same as for [`run`].
pub async fn run_as(
    options: Options,
    credentials: Option<Credentials>,
    on_progress: impl Fn(&LiveStats) + Send + 'static,
) -> Result<Report, BenchError> {
    options.validate()?;
    let run = tokio::task::spawn_blocking(move || run_blocking(options, credentials, &on_progress));
    run.await.unwrap_or_else(|error| Err(BenchError::io("the run failed")(error.into())))
}

/// Executes a run on its own runtime. This function is not generic, so the client code is compiled once, in
/// this crate, rather than in each caller.
fn run_blocking(
    options: Options,
    credentials: Option<Credentials>,
    on_progress: &dyn Fn(&LiveStats),
) -> Result<Report, BenchError> {
    let threads = Threads::start(options.load.threads)?;
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(BenchError::io("cannot start a runtime"))?;
    let report = runtime.block_on(measure(options, credentials, threads, on_progress));
    runtime.shutdown_background();
    report
}

async fn measure(
    options: Options,
    credentials: Option<Credentials>,
    mut threads: Threads,
    on_progress: impl Fn(&LiveStats),
) -> Result<Report, BenchError> {
    let meter = Meter::new(&options.server_pids)?;
    let connections = connection::connect(&options, credentials.as_ref()).await?;
    if options.workload.needs_keys() && !options.data.loaded {
        threads
            .run_on(0, connection::load_keys(options.clone(), credentials, connections.first().cloned()))
            .await??;
    }
    connection::find_members(&options, &connections, &threads).await;
    let watches = workload::open_watches(&options, &connections, &threads).await?;
    let keys = Keys::new(&options.data);
    let shared = Arc::new(Shared::start_now(options, keys));
    workload::start(&shared, &connections, watches, &mut threads);
    report_until(shared.window.measure_from, &shared, &on_progress).await;
    let before = meter.sample();
    report_until(shared.window.end, &shared, &on_progress).await;
    let usage = Usage { before, after: meter.sample() };
    // Wait for operations in flight, because the slowest ones determine the tail latency.
    threads.finish(shared.options.load.timeout + TICK).await;
    Ok(Report::new(&shared, &usage))
}

async fn report_until(end: Instant, shared: &Shared, on_progress: &impl Fn(&LiveStats)) {
    let mut last = Instant::now();
    while Instant::now() < end {
        let next = last + TICK;
        sleep_until(next.min(end).into()).await;
        if next <= end {
            on_progress(&shared.recorder.take_live(last.elapsed()));
            last = next;
        }
    }
}
