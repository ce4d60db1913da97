//! `bench get --embedded`: what a read costs a program that embeds a member, and what local reads cost its writes.
//!
//! Two clusters of three run in this process, one with local reads on all members and one without. The things that
//! are compared take turns, so that a change in the machine's speed affects both alike.

use std::{
    io::Write,
    process::ExitCode,
    time::{Duration, Instant},
};

use quorate_commands::{Failure, OutputForm, output, signals::Signals};
use quorate_lab::cli::EmbeddedRun;
use quorate_types::{Error, Level};
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use crate::{Config, node::Node, testing::Cluster};

const READ_KEY: &str = "bench/read";
const WRITTEN_KEY: &str = "bench/written";

/// The pause between two pairs of reads is at least this long. Reads therefore sample the time evenly. In a tight
/// loop, thousands of local reads would hide each one that waits.
const READ_INTERVAL: Duration = Duration::from_millis(1);
/// The reads that precede each timed pair, so that neither of the two pays for cold caches.
const WARMING_READS: usize = 8;

/// The medians of two things, in microseconds.
#[derive(Serialize)]
struct Comparison {
    measured_us: f64,
    baseline_us: f64,
    ratio: f64,
    /// For reads, the share that the member answered from its own lease.
    local_share: Option<f64>,
}

impl Comparison {
    fn of(pairs: &[[Duration; 2]], local_reads: Option<usize>) -> Comparison {
        let [measured_us, baseline_us] = [0, 1].map(|side| {
            let mut times: Vec<_> = pairs.iter().map(|pair| pair[side]).collect();
            times.sort_unstable();
            times.get(times.len() / 2).map_or(0.0, |time| time.as_secs_f64() * 1e6)
        });
        let local_share = local_reads.map(|reads| reads as f64 / pairs.len() as f64);
        Comparison { measured_us, baseline_us, ratio: measured_us / baseline_us, local_share }
    }

    fn row(&self, name: &str) -> Vec<String> {
        let share = self.local_share.map_or("-".to_owned(), |share| format!("{:.1} %", share * 100.0));
        let [measured, baseline] = [self.measured_us, self.baseline_us].map(|time| format!("{time:.2} µs"));
        vec![name.to_owned(), measured, baseline, format!("{:.2}", self.ratio), share]
    }
}

#[derive(Serialize)]
struct Report {
    /// `lease` against `eventual`, at the idle leader of the cluster without local reads.
    leader: Comparison,
    /// `linearizable` against `eventual`, at that leader.
    linearizable_at_leader: Comparison,
    /// The same at one of its followers.
    linearizable_at_follower: Comparison,
    /// `lease` against `eventual`, at a follower with local reads, while the leader is written to.
    follower: Comparison,
    /// The rate that the writes to the leader reached. They are made one at a time.
    puts_per_s: f64,
    /// A put with local reads against one without.
    put: Comparison,
}

pub(super) async fn run(
    run: EmbeddedRun,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new().map_err(Failure::other)?;
    // Dropping the clusters deletes their data.
    let report = tokio::select! {
        report = measure(&run) => report?,
        signal = signals.next() => return Err(Failure::other(format!("stopped by {signal}"))),
    };
    if form == OutputForm::Json {
        output::json(out, &report)?;
        return Ok(ExitCode::SUCCESS);
    }
    let rows = [
        report.linearizable_at_leader.row("linearizable against eventual, at the leader"),
        report.linearizable_at_follower.row("the same at a follower"),
        report.leader.row("lease against eventual, at the leader"),
        report.follower.row(&format!("the same at a follower, {:.0} puts/s", report.puts_per_s)),
        report.put.row("put with local reads against none"),
    ];
    writeln!(out, "{}", output::table(&["", "P50", "BASELINE", "RATIO", "LOCAL"], rows.into_iter()))?;
    Ok(ExitCode::SUCCESS)
}

/// Starts three members with the timeouts of production, which decide how long a lease lasts.
async fn start_cluster(local_reads: bool) -> Result<Cluster, Error> {
    Cluster::start_with(3, |config| {
        config.election_timeout_max = Config::default().election_timeout_max;
        config.local_reads = local_reads;
    })
    .await
}

async fn measure(run: &EmbeddedRun) -> Result<Report, Error> {
    let plain = start_cluster(false).await?;
    let local = start_cluster(true).await?;
    let leaders = [local.leader().await?, plain.leader().await?];
    let follower = local.node(leaders[0].id() % 3 + 1);
    let value = vec![b'v'; run.value_bytes];
    for leader in &leaders {
        leader.put(READ_KEY, value.clone()).await?;
    }
    compare_puts(&leaders, &value, run.warmup).await?;

    let each = run.duration / 5;
    let plain_follower = plain.node(leaders[1].id() % 3 + 1);
    let linearizable_at_leader = compare_reads(&leaders[1], Level::Linearizable, each).await?;
    let linearizable_at_follower = compare_reads(&plain_follower, Level::Linearizable, each).await?;
    let at_leader = compare_reads(&leaders[1], Level::LeaseOrIndex, each).await?;

    let (began, mut puts) = (Instant::now(), 0);
    let at_follower = tokio::select! {
        compared = compare_reads(&follower, Level::LeaseOrIndex, each) => compared?,
        error = keep_writing(&leaders[0], &value, run.writes_per_s, &mut puts) => return Err(error),
    };
    let puts_per_s = f64::from(puts) / began.elapsed().as_secs_f64();

    let put = compare_puts(&leaders, &value, each).await?;
    Ok(Report {
        leader: at_leader,
        linearizable_at_leader,
        linearizable_at_follower,
        follower: at_follower,
        puts_per_s,
        put,
    })
}

/// Compares reads at a level with `eventual` ones.
async fn compare_reads(node: &Node, level: Level, duration: Duration) -> Result<Comparison, Error> {
    let (began, mut pairs, mut local_reads) = (Instant::now(), Vec::new(), 0);
    while began.elapsed() < duration {
        tokio::time::sleep(READ_INTERVAL).await;
        for _ in 0..WARMING_READS {
            read(node, Level::Eventual).await?;
        }
        let (eventual, _) = read(node, Level::Eventual).await?;
        let (measured, is_local) = read(node, level).await?;
        pairs.push([measured, eventual]);
        local_reads += usize::from(is_local);
    }
    Ok(Comparison::of(&pairs, Some(local_reads)))
}

/// Returns how long a read took, and whether the member answered it from its own lease.
async fn read(node: &Node, level: Level) -> Result<(Duration, bool), Error> {
    let began = Instant::now();
    let answer = node.get(READ_KEY).at(level).await?;
    Ok((began.elapsed(), answer.evidence.is_from_own_lease()))
}

async fn compare_puts(
    [one, other]: &[Node; 2],
    value: &[u8],
    duration: Duration,
) -> Result<Comparison, Error> {
    let (began, mut pairs) = (Instant::now(), Vec::new());
    while began.elapsed() < duration {
        pairs.push([put(one, value).await?, put(other, value).await?]);
    }
    Ok(Comparison::of(&pairs, None))
}

async fn put(node: &Node, value: &[u8]) -> Result<Duration, Error> {
    let began = Instant::now();
    node.put(WRITTEN_KEY, value.to_vec()).await?;
    Ok(began.elapsed())
}

/// Writes until a write fails, and counts the writes in `puts`.
async fn keep_writing(node: &Node, value: &[u8], per_second: u32, puts: &mut u32) -> Error {
    let mut ticks = interval(Duration::from_secs(1) / per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if let Err(error) = put(node, value).await {
            return error;
        }
        *puts += 1;
    }
}
