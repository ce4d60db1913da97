//! The phases of a run.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{
    FutureExt,
    future::{BoxFuture, LocalBoxFuture},
};
use quorate_check::{self as check, History, Recording, history::About, report};
use quorate_client::{ClientBuilder, Credentials, TlsFiles, env::random};
use quorate_commands::launcher::Group;
use quorate_types::{Error, KeyRange, ROOT};
use tokio::{
    sync::Mutex,
    task::{JoinError, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    CALL_TIMEOUT, CLOCK_BOUND, Options, Part, Store, TortureError,
    access::{self, GUEST, Revocations, Rotations, WORKER},
    cluster::{Certificates, Cluster, Spec},
    deployment::{compare_members, faults::UserFaults, record_hashes},
    etcd,
    external::{Fleet, Program},
    monitor::Monitor,
    nemesis::{Drill, FaultInjector, Menu, Nemesis, Plan, SharedCluster, Special, disturbed_requests},
    recorder::{LiveStats, Recorder, Tally},
    summary::{Conclusion, Convergence, Summary, coverage, shortfalls},
    workload::{Followers, Workload, compact_regularly},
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

/// What a run tests, beyond its [`Options`].
#[derive(Default)]
pub(crate) struct Subject {
    pub store: Store,
    pub drills: Vec<Drill>,
    pub specials: Vec<Special>,
    /// Whether the run enables authentication on the members that it starts.
    pub with_auth: bool,
    /// The `--log-store` of the members that the run starts.
    pub log_store: Option<String>,
    /// The user for an existing cluster.
    pub credentials: Option<Credentials>,
    /// Says which faults and workloads were left out because they do not apply to the store, or need root.
    pub skipped: Option<String>,
    /// The user's program, if it replaces the built-in clients.
    pub client: Option<Program>,
    /// The faults of an existing cluster.
    pub user_faults: UserFaults,
    /// Whether the run deletes its keys at its end.
    pub cleans_up: bool,
    /// Ends the run early. Its faults are still ended, and its keys deleted.
    pub interrupted: CancellationToken,
}

impl Subject {
    /// Returns the extra flags of the members that the run starts.
    fn member_flags(&self) -> Vec<String> {
        let mut flags = if self.store == Store::Etcd { ETCD_FLAGS.to_vec() } else { SERVE_FLAGS.to_vec() };
        if self.with_auth {
            flags.extend(AUTH_FLAGS);
        }
        if let Some(log_store) = &self.log_store {
            flags.extend(["--log-store", log_store]);
        }
        flags.into_iter().map(str::to_owned).collect()
    }
}

/// How often the leader is recorded and progress is reported.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long clients continue after all faults have ended.
const HEALING_TIME: Duration = Duration::from_secs(3);

/// Time limit for the members to reach the same revision.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of read replicas in runs with membership changes. They are occasionally promoted to
/// voters.
const REPLICAS: u64 = 2;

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
/// # Errors
/// Fails if the run cannot start, or its files cannot be written. A misbehaving cluster is not an
/// error: it is reported in the summary's verdict.
pub async fn run(
    options: &Options,
    on_progress: impl Fn(Phase, &LiveStats) + Send,
) -> Result<Summary, TortureError> {
    run_with_drills(options, &[], on_progress).await
}

/// Like [`run`], with these drills between the faults. A run with a script or an existing cluster has no
/// drills.
///
/// # Errors
/// The same as for [`run`].
pub async fn run_with_drills(
    options: &Options,
    drills: &[Drill],
    on_progress: impl Fn(Phase, &LiveStats) + Send,
) -> Result<Summary, TortureError> {
    let subject = Subject { drills: drills.to_vec(), ..Subject::default() };
    Ok(run_boxed(options, &subject, &on_progress).await?.summary)
}

/// Boxes the run, so that its code is compiled once, in this crate, rather than in each caller.
pub(crate) fn run_boxed<'a>(
    options: &'a Options,
    subject: &'a Subject,
    on_progress: &'a dyn Fn(Phase, &LiveStats),
) -> LocalBoxFuture<'a, Result<Conclusion, TortureError>> {
    Box::pin(run_phases(options, subject, on_progress))
}

async fn run_phases(
    options: &Options,
    subject: &Subject,
    on_progress: &dyn Fn(Phase, &LiveStats),
) -> Result<Conclusion, TortureError> {
    let drills = if options.script.is_none() { &subject.drills[..] } else { &[] };
    let title = title(options, subject.store)?;
    create_out_dir(&options.out)?;
    on_progress(Phase::Starting, &LiveStats::default());

    let _ = quorate_platform::raise_descriptor_limit();
    let group = Group::create().map_err(TortureError::io("cannot create a process group"))?;
    let testbed = Testbed::prepare(options, subject, drills, &group).await?;
    let fleet = match &subject.client {
        Some(program) => Some(Fleet::start(program, testbed.workload(options), &options.out).await?),
        None => None,
    };

    let about = about(options, &title, &testbed);
    let recorder = Recorder::create(&options.out.join("history.jsonl"), about);
    let recorder = recorder.map_err(TortureError::io("cannot create the history file"))?;
    let recorder = Arc::new(if fleet.is_some() { recorder.without_headers() } else { recorder });
    subject.skipped.iter().for_each(|skipped| recorder.warn(skipped.clone()));

    let mut followers =
        testbed.inject_faults(options, subject, drills, fleet.as_ref(), &recorder, on_progress).await?;

    on_progress(Phase::Converging, &recorder.live());
    let convergence =
        subject.interrupted.run_until_cancelled(testbed.converge(options, fleet.as_ref(), &recorder)).await;
    if convergence == Some(Convergence::Converged) {
        subject.interrupted.run_until_cancelled(followers.drain()).await.transpose().map_err(panicked)?;
    }
    followers.tasks.shutdown().await;

    if subject.cleans_up
        && let Err(error) = testbed.workload(options).delete_keys().await
    {
        recorder.warn(format!("cannot delete the keys that contain /{}: {error}", testbed.tag));
    }
    let Some(convergence) = convergence else {
        let problems = [vec!["interrupted".to_owned()], recorder.tally().void, recorder.live().warnings];
        return Err(TortureError::Broken(problems.concat().join("; ")));
    };

    on_progress(Phase::Checking, &recorder.live());
    drop(testbed);
    let recorder = Arc::into_inner(recorder).ok_or_else(|| {
        TortureError::Broken("a client is still running after the end of the run".to_owned())
    })?;
    let is_aborted = fleet.as_ref().is_some_and(|fleet| fleet.aborted.is_cancelled());
    let (live, tally) = (recorder.live(), Tally { is_aborted, ..recorder.tally() });
    let history = recorder.finish().map_err(TortureError::io("cannot write the history"))?;

    let (recording, mut findings) = check_history(history).await?;
    let history = recording.history();
    for violation in &tally.findings {
        findings.violated(violation.clone());
    }
    if let Some(fleet) = &fleet {
        fleet.check(history, &mut findings);
    }
    coverage::complete(&mut findings, history, &tally, options, subject);

    let replayed = tally.replayed;
    let summary = Summary::new(options, history, &findings, &live, tally, convergence);
    summary.explain_in(&mut findings);
    report::save(history, &findings, &options.out.join("report.html"))
        .map_err(TortureError::io("cannot write the report"))?;

    let mut conclusion = Conclusion::new(summary, fleet.as_deref(), findings.coverage().clone());
    conclusion.disturbed = disturbed_requests(history);
    conclusion.replayed = replayed;
    conclusion.falls_short = !shortfalls(options, history, &live).is_empty();
    conclusion
        .write(&options.out.join("summary.json"))
        .map_err(TortureError::io("cannot write the summary"))?;
    Ok(conclusion)
}

/// The cluster under test.
struct Testbed {
    store: Store,
    /// `None` for an existing cluster.
    cluster: Option<SharedCluster>,
    /// `None` for another store.
    monitor: Option<Monitor>,
    /// The client addresses.
    endpoints: Vec<String>,
    /// The clients' TLS files, or `None` for plaintext connections.
    tls: Option<TlsFiles>,
    /// The user of the workloads.
    credentials: Option<Credentials>,
    /// A random tag in every key, so that runs on the same cluster do not share keys.
    tag: String,
}

impl Testbed {
    /// Starts a cluster, or connects to the existing one.
    async fn prepare(
        options: &Options,
        subject: &Subject,
        drills: &[Drill],
        group: &Group,
    ) -> Result<Testbed, TortureError> {
        let (store, credentials) = (subject.store, subject.credentials.clone());
        let tag = format!("{:08x}", random() as u32);
        if !options.starts_members(store) {
            let (endpoints, tls) = (options.endpoints.clone(), options.client_tls.clone());
            let monitor = match store {
                Store::Quorate => {
                    Some(Monitor::discover_as(&endpoints, tls.clone(), credentials.clone()).await?)
                }
                Store::Etcd => Some(Monitor::discover_etcd(&endpoints, tls.clone()).await?),
                Store::Other => None,
            };
            return Ok(Testbed { store, cluster: None, monitor, endpoints, tls, credentials, tag });
        }
        let certificates = match options.with_tls {
            true => Some(Certificates::create(&options.program, options.out.join("certs"))?),
            false => None,
        };
        let tls = certificates.as_ref().map(Certificates::for_clients);
        let spec = Spec {
            program: options.program.clone(),
            nodes: options.nodes,
            replicas: if options.may_draw(Nemesis::Members) { REPLICAS } else { 0 },
            dir: options.out.clone(),
            flags: subject.member_flags(),
            certificates,
            small_disks: options.may_draw(Nemesis::DiskFull),
        };
        let founders = if drills.contains(&Drill::Wipe) { 1 } else { options.nodes };
        let can_lose_power = subject.specials.contains(&Special::PowerCut);
        let mut cluster = Cluster::found(spec, store, founders, Some(group.id()), can_lose_power).await?;
        if subject.with_auth {
            cluster.log_in(access::credentials(ROOT))?;
            let keys: Vec<_> =
                options.parts.iter().map(|part| KeyRange::prefix(format!("{part}/"))).collect();
            access::enable(cluster.monitor().client(), &keys).await?;
        }
        let credentials = subject.with_auth.then(|| access::credentials(WORKER));
        let (monitor, endpoints) = (Some(cluster.monitor().clone()), cluster.endpoints());
        Ok(Testbed {
            store,
            cluster: Some(Arc::new(Mutex::new(cluster))),
            monitor,
            endpoints,
            tls,
            credentials,
            tag,
        })
    }

    /// Returns the checks of roles and secrets, if the run has enabled authentication itself.
    fn access_checks(&self) -> Result<Option<(Revocations, Rotations)>, Error> {
        if self.cluster.is_none() || self.credentials.is_none() {
            return Ok(None);
        }
        let builder = ClientBuilder::new(self.endpoints.clone()).tls(self.tls.clone()).timeout(CALL_TIMEOUT);
        let client = |user| builder.clone().credentials(access::credentials(user)).build();
        Ok(Some((Revocations::new(client(ROOT)?, client(GUEST)?), Rotations::new(client(ROOT)?, builder))))
    }

    fn workload(&self, options: &Options) -> Workload {
        Workload {
            store: self.store,
            parts: options.parts.clone(),
            rate: options.rate,
            seed: options.seed,
            endpoints: self.endpoints.clone(),
            tls: self.tls.clone(),
            credentials: self.credentials.clone(),
            tag: self.tag.clone(),
        }
    }

    /// Runs the [`Phase::Faults`] and [`Phase::Healing`] phases. Returns the watches that are still running.
    async fn inject_faults(
        &self,
        options: &Options,
        subject: &Subject,
        drills: &[Drill],
        fleet: Option<&Arc<Fleet>>,
        recorder: &Arc<Recorder>,
        on_progress: &dyn Fn(Phase, &LiveStats),
    ) -> Result<Followers, TortureError> {
        let (stop, heal) = (CancellationToken::new(), CancellationToken::new());
        let mut followers = Followers::default();
        followers.end.distrusts_streams = self.cluster.is_none();
        let aborted = fleet.map(|fleet| fleet.aborted.clone()).unwrap_or_default();
        let mut tasks = fleet.map(|fleet| fleet.work(recorder, &stop)).unwrap_or_default();
        if let Some(monitor) = &self.monitor {
            if fleet.is_none() {
                tasks = self.workload(options).start(monitor, recorder, &stop, &mut followers)?;
            } else if options.parts.contains(&Part::Lock) {
                self.workload(options).start_leases(&mut tasks, recorder, &stop)?;
            }

            let leaders = record_leaders(monitor.clone(), recorder.clone());
            tasks.spawn(stop.clone().run_until_cancelled_owned(leaders).map(drop));
            if options.parts.contains(&Part::Watch)
                && options.may_draw(Nemesis::Compact)
                && self.cluster.is_some()
            {
                // Compactions end with the faults, because the final hashes must cover the same revisions.
                let compactions = compact_regularly(monitor.clone(), recorder.clone(), options.seed);
                tasks.spawn(heal.clone().run_until_cancelled_owned(compactions).map(drop));
            }
        }

        // The user's clients could not learn a new password.
        if let Some((revocations, rotations)) = self.access_checks()?.filter(|_| fleet.is_none()) {
            let (recorder, stop) = (|| recorder.clone(), || stop.clone());
            tasks.spawn(check_rounds("revocation", revocations, |it| it.round().boxed(), recorder(), stop()));
            tasks.spawn(check_rounds(
                "change of secrets",
                rotations,
                |it| it.round().boxed(),
                recorder(),
                stop(),
            ));
        }

        let injector = self
            .cluster
            .clone()
            .map(|cluster| FaultInjector::new(cluster, recorder.clone(), heal.clone(), options.nodes));
        let mut faults = JoinSet::new();
        faults.spawn(subject.user_faults.clone().inject(
            self.monitor.clone(),
            recorder.clone(),
            heal.clone(),
        ));
        if let Some(fleet) = fleet {
            faults.spawn(fleet.clone().inject_faults(recorder.clone(), heal.clone()));
        }
        if let Some(injector) = injector.clone() {
            let observer = injector.clone();
            let crashes = async move { observer.report_crashes().await };
            tasks.spawn(stop.clone().run_until_cancelled_owned(crashes).map(drop));
            let menu = Menu { nemeses: options.nemeses.clone(), specials: subject.specials.clone() };
            let plan = match (options.script, fleet) {
                (Some(script), _) => Plan::scripted(script, options.duration),
                (None, Some(fleet)) => Plan::for_clients(&menu, fleet.ttl(), options.duration, options.seed),
                (None, None) => Plan::random(&menu, options.duration, options.seed),
            };
            let (drills, end, seed) = (drills.to_vec(), options.duration, options.seed);
            let is_random = options.script.is_none() && fleet.is_none();
            let opening = if is_random { menu } else { Menu::default() };
            let weak_levels = options.weak_levels(self.store);
            faults.spawn(async move {
                injector.open(&opening, &weak_levels).await;
                injector.run(plan, &drills, end, seed).await;
            });
        }

        let phase = report_until(options.duration, recorder, |live| on_progress(Phase::Faults, live));
        aborted.run_until_cancelled(subject.interrupted.run_until_cancelled(phase)).await;
        heal.cancel();
        join_all(faults).await?;
        if let Some(injector) = &injector {
            injector.check_undone()?;
            injector.heal_all().await;
        }

        let end = recorder.elapsed() + HEALING_TIME;
        let phase = report_until(end, recorder, |live| on_progress(Phase::Healing, live));
        aborted.run_until_cancelled(subject.interrupted.run_until_cancelled(phase)).await;
        stop.cancel();
        join_all(tasks).await?;
        Ok(followers)
    }

    /// Runs the [`Phase::Converging`] phase.
    async fn converge(
        &self,
        options: &Options,
        fleet: Option<&Arc<Fleet>>,
        recorder: &Arc<Recorder>,
    ) -> Convergence {
        match (&self.monitor, fleet) {
            (Some(monitor), _) => self.compare_and_read(monitor, options, recorder).await,
            (None, Some(fleet)) => fleet.final_reads(recorder).await,
            (None, None) => Convergence::Unverified("no client can reach the store".to_owned()),
        }
    }

    /// Compares the members' states, and reads every key once more.
    async fn compare_and_read(
        &self,
        monitor: &Monitor,
        options: &Options,
        recorder: &Arc<Recorder>,
    ) -> Convergence {
        let compared = match &self.cluster {
            None => compare_members(monitor, recorder, CONVERGENCE_TIMEOUT).await,
            Some(_) => match monitor.wait_converged(CONVERGENCE_TIMEOUT).await {
                Ok(revision) => {
                    let recorded = record_hashes(monitor, recorder, revision).await;
                    recorded.map_or_else(Convergence::Unverified, |_| Convergence::Converged)
                }
                Err(why) => Convergence::Diverged(why),
            },
        };

        // Even if one member is lost, the others must have every acknowledged write.
        match (compared, self.workload(options).final_reads(recorder).await) {
            (Convergence::Converged, Err(error)) => {
                Convergence::Unverified(format!("the final reads failed: {error}"))
            }
            (compared, _) => compared,
        }
    }
}

/// Waits for all tasks. A panic invalidates the run, because the history is incomplete.
async fn join_all(mut tasks: JoinSet<()>) -> Result<(), TortureError> {
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(panicked)?;
    }
    Ok(())
}

fn panicked(error: JoinError) -> TortureError {
    TortureError::Broken(format!("a task failed during the run: {error}"))
}

async fn check_rounds<C>(
    what: &str,
    mut check: C,
    round: fn(&mut C) -> BoxFuture<'_, Result<bool, String>>,
    recorder: Arc<Recorder>,
    stop: CancellationToken,
) {
    let mut is_shown = false;
    while let Some(round) = stop.run_until_cancelled(round(&mut check)).await {
        match round {
            Ok(is_answered) => is_shown |= is_answered,
            Err(violation) => return recorder.violation(violation),
        }
    }
    if !is_shown {
        recorder.warn(format!("no {what} was checked, because the cluster never answered a whole round"));
    }
}

async fn record_leaders(monitor: Monitor, recorder: Arc<Recorder>) {
    loop {
        let (leader, term) = monitor.reported_leader().await.unwrap_or_default();
        recorder.leader(leader, term);
        sleep(POLL_INTERVAL).await;
    }
}

fn create_out_dir(out: &Path) -> Result<(), TortureError> {
    fs::create_dir_all(out).map_err(TortureError::io("cannot create the output directory"))?;
    let mut entries = fs::read_dir(out).map_err(TortureError::io("cannot read the output directory"))?;
    match entries.next() {
        None => Ok(()),
        Some(_) => {
            Err(TortureError::Invalid(format!("{} is not empty: choose another directory", out.display())))
        }
    }
}

/// Returns the start of the report's title. Fails if the program is not the store's.
fn title(options: &Options, store: Store) -> Result<String, TortureError> {
    Ok(match store {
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
    let members = nodes.map(|count| format!(", {count} members")).unwrap_or_default();

    About {
        quorate_history: 1,
        title: format!("{title}{members}, {:?}", options.duration),
        command: options.command.clone(),
        started: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        seed: Some(options.seed),
        nodes,
        clock_bound: testbed.cluster.is_some().then_some(CLOCK_BOUND),
        complete: false,
    }
}

/// Reports progress until the run's elapsed time reaches `end`.
async fn report_until(end: Duration, recorder: &Recorder, on_progress: impl Fn(&LiveStats)) {
    while recorder.elapsed() < end {
        on_progress(&recorder.live());
        sleep(POLL_INTERVAL.min(end.saturating_sub(recorder.elapsed()))).await;
    }
}

/// Checks the history with the same function as `quorate check`.
async fn check_history(history: History) -> Result<(Recording, check::Findings), TortureError> {
    let checked = tokio::task::spawn_blocking(move || {
        let recording = Recording::from(history);
        let findings = recording.check(&check::Options::default());
        (recording, findings)
    });
    checked.await.map_err(panicked)
}
