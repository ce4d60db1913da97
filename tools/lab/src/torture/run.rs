//! The phases of a run.

use std::{env, fs, path::Path, sync::Arc, time::SystemTime};

use futures::future::LocalBoxFuture;
use quorate_check::{self as check, History, Recording, Standard, history::About, report};
use quorate_commands::launcher::Group;

use super::{
    CLOCK_BOUND, Nemesis, Options, Store, TortureError, etcd,
    recorder::{LiveStats, Recorder, Tally},
    summary::{Convergence, Summary, coverage},
    testbed::{REPLICAS, Testbed, panicked},
};

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The members are starting.
    Starting,
    /// Clients run while faults are injected.
    Faults,
    /// All faults have ended, and clients keep running.
    Healing,
    /// The members are catching up with each other.
    Converging,
    /// The history is being checked.
    Checking,
}

impl Options {
    /// Returns the extra flags of the members that the run starts.
    pub(super) fn member_flags(&self) -> Vec<String> {
        let mut flags = if self.store == Store::Etcd { ETCD_FLAGS.to_vec() } else { SERVE_FLAGS.to_vec() };
        if self.with_auth {
            flags.extend(AUTH_FLAGS);
        }
        if let Some(log_store) = &self.log_store {
            flags.extend(["--log-store", log_store]);
        }

        let threads = self.member_threads().map(|threads| format!("--threads={threads}"));
        flags.into_iter().map(str::to_owned).chain(threads).collect()
    }

    /// Returns the number of threads of each member, if the run starts Quorate's members.
    pub(super) fn member_threads(&self) -> Option<u16> {
        if self.store != Store::Quorate || self.servers.is_some() || !self.starts_members() {
            return None;
        }

        // Leave out the seed's lowest bit, which chooses the first of two drills.
        let seeded = THREADS[(self.seed / 2 % THREADS.len() as u64) as usize];
        env::var("QUORATE_THREADS").map_or(Some(seeded), |threads| threads.parse().ok())
    }
}

/// The seed chooses among these numbers of threads, so that runs on any machine test members with and without a thread pool.
const THREADS: [u16; 3] = [1, 2, 4];

/// Extra flags for `serve`. They make snapshots and log purges frequent, allow for small disks, and
/// limit the memory that clients can use.
const SERVE_FLAGS: [&str; 8] = [
    "--snapshot-log-bytes",
    "64KiB",
    "--log-entries-kept",
    "100",
    "--free-bytes-min",
    "32MiB",
    "--client-bytes-max",
    "64MiB",
];

/// With authentication, tokens expire so soon that clients renew them during faults.
const AUTH_FLAGS: [&str; 2] = ["--token-ttl", "20s"];

/// Extra flags for etcd. They make snapshots frequent, and let clients ping as often as those of Quorate.
const ETCD_FLAGS: [&str; 4] = ["--snapshot-count", "1000", "--grpc-keepalive-min-time", "1s"];

/// Executes a run and calls `on_progress` several times per second. Writes `history.jsonl`,
/// `report.html`, `summary.json` and the log of each member (`node-N/log`) to the output directory.
///
/// The future is boxed, so that its code is compiled once, in this crate, rather than in each caller.
///
/// # Errors
/// Fails if the run cannot start, or its files cannot be written. A misbehaving cluster is not an
/// error: it is reported in the summary's verdict.
pub(crate) fn run<'a>(
    options: &'a Options,
    on_progress: &'a dyn Fn(Phase, &LiveStats),
) -> LocalBoxFuture<'a, Result<Summary, TortureError>> {
    Box::pin(run_phases(options, on_progress))
}

async fn run_phases(
    options: &Options,
    on_progress: &dyn Fn(Phase, &LiveStats),
) -> Result<Summary, TortureError> {
    let title = title(options)?;
    create_out_dir(&options.out)?;
    on_progress(Phase::Starting, &LiveStats::default());

    let _ = quorate_platform::raise_descriptor_limit();
    let group = Group::create().map_err(TortureError::io("cannot create a process group"))?;
    let testbed = Testbed::prepare(options, &group).await?;
    let fleet = testbed.start_clients(options).await?;

    let about = about(options, &title, &testbed);
    let recorder = Recorder::create(&options.out.join("history.jsonl"), about);
    let recorder = recorder.map_err(TortureError::io("cannot create the history file"))?;
    let recorder = Arc::new(match &fleet {
        Some(fleet) => recorder.without_headers().reserving_sessions(fleet.last_client() as u64),
        None => recorder,
    });

    if let Some(skipped) = &options.skipped {
        recorder.warn(skipped.clone());
    }
    testbed.warn_of_shared_dirs(&recorder).await;

    let mut followers = testbed.inject_faults(options, fleet.as_ref(), &recorder, on_progress).await?;

    on_progress(Phase::Converging, &recorder.live());
    let convergence =
        options.interrupted.run_until_cancelled(testbed.converge(options, fleet.as_ref(), &recorder)).await;
    if convergence == Some(Convergence::Converged) {
        options.interrupted.run_until_cancelled(followers.drain()).await.transpose().map_err(panicked)?;
    }
    followers.tasks.shutdown().await;

    if options.cleans_up
        && let Err(error) = testbed.workload(options).delete_keys().await
    {
        recorder.warn(format!("cannot delete the keys that contain /{}: {error}", testbed.tag));
    }

    // An interrupted run ends only here, so that its keys are deleted too.
    let Some(convergence) = convergence else {
        let problems = [vec!["interrupted".to_owned()], recorder.tally().void, recorder.live().warnings];
        return Err(TortureError::Broken(problems.concat().join("; ")));
    };

    on_progress(Phase::Checking, &recorder.live());

    // The testbed's fault injector shares the recorder, and the check needs it alone.
    drop(testbed);
    let recorder = Arc::into_inner(recorder).ok_or_else(|| {
        TortureError::Broken("a client is still running after the end of the run".to_owned())
    })?;
    let is_aborted = fleet.as_ref().is_some_and(|fleet| fleet.aborted.is_cancelled());
    let live = recorder.live();
    let tally = Tally { is_aborted, ..recorder.tally() };
    let history = recorder.finish().map_err(TortureError::io("cannot write the history"))?;

    let (recording, mut findings) = check_history(history, options.standard).await?;
    let history = recording.history();
    for violation in &tally.findings {
        findings.violated(violation.clone());
    }
    if let Some(fleet) = &fleet {
        fleet.check(history, &mut findings);
    }
    coverage::complete(&mut findings, history, &tally, options);

    let summary = Summary::new(options, history, &findings, &live, tally, convergence, fleet.as_deref());
    summary.explain_in(&mut findings);
    report::save(history, &findings, &options.out.join("report.html"))
        .map_err(TortureError::io("cannot write the report"))?;
    summary.write(&options.out.join("summary.json")).map_err(TortureError::io("cannot write the summary"))?;
    Ok(summary)
}

fn create_out_dir(out: &Path) -> Result<(), TortureError> {
    fs::create_dir_all(out).map_err(TortureError::io("cannot create the output directory"))?;
    let mut entries = fs::read_dir(out).map_err(TortureError::io("cannot read the output directory"))?;
    if entries.next().is_some() {
        return Err(TortureError::Invalid(format!(
            "{} is not empty: choose another directory",
            out.display()
        )));
    }
    Ok(())
}

/// Returns the start of the report's title. Fails if the program is not the store's.
fn title(options: &Options) -> Result<String, TortureError> {
    Ok(match options.store {
        Store::Quorate => "torture".to_owned(),
        Store::Etcd if options.endpoints.is_empty() => {
            format!("torture of etcd {}", etcd::version(&options.program)?)
        }
        Store::Etcd => "torture of etcd's API".to_owned(),
        Store::Other => "torture of your store".to_owned(),
    })
}

fn about(options: &Options, title: &str, testbed: &Testbed) -> About {
    // The spare members of the run's own cluster do not count.
    let listed = testbed.monitor.as_ref().map(|monitor| monitor.listed().len() as u64);
    let nodes = if testbed.cluster.is_some() { Some(options.nodes) } else { listed };
    let members = match nodes {
        None => String::new(),
        Some(count) if testbed.cluster.is_some() && options.may_draw(Nemesis::Members) => {
            format!(", {count} voters and {REPLICAS} read replicas")
        }
        Some(1) => ", 1 member".to_owned(),
        Some(count) => format!(", {count} members"),
    };

    About {
        quorate_history: 1,
        title: format!("{title}{members}, {:?}", options.duration),
        command: options.command.clone(),
        started: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        seed: Some(options.seed),
        nodes,
        clock_bound: (testbed.cluster.is_some() && testbed.monitor.is_some()).then_some(CLOCK_BOUND),
        standard: Some(options.standard),
        complete: false,
    }
}

/// Checks the history with the same function as `quorate check`.
async fn check_history(
    history: History,
    standard: Standard,
) -> Result<(Recording, check::Findings), TortureError> {
    let checked = tokio::task::spawn_blocking(move || {
        let recording = Recording::from(history);
        let findings = recording.check(&check::Options { standard, ..check::Options::default() });
        (recording, findings)
    });
    checked.await.map_err(panicked)
}
