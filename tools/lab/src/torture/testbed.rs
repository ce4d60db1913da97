//! The cluster of a run, with its clients and its faults.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use quorate_client::{ClientBuilder, Credentials, TlsFiles};
use quorate_commands::launcher::Group;
use quorate_common::env::random;
use quorate_types::{Error, KeyRange, ROOT};
use tokio::{
    sync::Mutex,
    task::{JoinError, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    CALL_TIMEOUT, Options, Part, Phase, Store, TortureError,
    access::{self, GUEST, Revocations, Rotations, WORKER},
    availability::Recovery,
    cluster::{Certificates, Cluster, Spec},
    deployment::{compare_members, record_hashes},
    external::Fleet,
    monitor::Monitor,
    nemesis::{FaultInjector, Menu, Nemesis, Plan, SharedCluster, Timing, Turns, outlasting},
    recorder::{LiveStats, Recorder},
    summary::Convergence,
    workload::{Followers, Workload, compact_regularly},
};

/// How often the leader is recorded and progress is reported.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long clients continue after all faults have ended.
const HEALING_TIME: Duration = Duration::from_secs(3);

/// Time limit for the members to reach the same revision.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of read replicas in runs with membership changes. They are occasionally promoted to
/// voters.
pub const REPLICAS: u64 = 2;

/// The cluster under test.
pub struct Testbed {
    store: Store,
    /// `None` for an existing cluster.
    pub cluster: Option<SharedCluster>,
    /// `None` for another store.
    pub monitor: Option<Monitor>,
    /// The client addresses.
    endpoints: Vec<String>,
    /// The clients' TLS files, or `None` for plaintext connections.
    tls: Option<TlsFiles>,
    /// The user of the workloads.
    credentials: Option<Credentials>,
    /// A random tag in every key, so that runs on the same cluster do not share keys.
    pub tag: String,
    /// Watches the user's servers for exits, once their faults have begun.
    watcher: OnceLock<FaultInjector>,
}

impl Testbed {
    /// Starts a cluster, or connects to the existing one.
    pub async fn prepare(options: &Options, group: &Group) -> Result<Testbed, TortureError> {
        let store = options.store;
        let tag = format!("{:08x}", random() as u32);

        if !options.starts_members() {
            let endpoints = options.endpoints.clone();
            let tls = options.client_tls.clone();
            let credentials = options.credentials.clone();
            let monitor = match store {
                Store::Quorate => {
                    Some(Monitor::discover(&endpoints, tls.clone(), credentials.clone()).await?)
                }
                Store::Etcd => Some(Monitor::discover_etcd(&endpoints, tls.clone()).await?),
                Store::Other => None,
            };
            return Ok(Testbed {
                store,
                cluster: None,
                monitor,
                endpoints,
                tls,
                credentials,
                tag,
                watcher: OnceLock::new(),
            });
        }

        let certificates = if options.with_tls {
            let created = Certificates::create(&options.program, options.out.join("certs"));
            Some(created.map_err(TortureError::io("cannot generate certificates"))?)
        } else {
            None
        };
        let tls = certificates.as_ref().map(Certificates::for_clients);
        let spec = Spec {
            program: options.program.clone(),
            nodes: options.nodes,
            replicas: if options.may_draw(Nemesis::Members) { REPLICAS } else { 0 },
            dir: options.out.clone(),
            flags: options.member_flags(),
            certificates,
            small_disks: options.may_draw(Nemesis::DiskFull),
        };

        // A wiped disk is most dangerous for a sole founder, whose command line would found a second cluster.
        let founders = if options.may_draw(Nemesis::Wipe) { 1 } else { options.nodes };
        let can_lose_power = options.may_draw(Nemesis::PowerCut);
        let mut cluster = match options.servers.clone() {
            Some(command) => Cluster::serve(spec, command, group.id(), can_lose_power).await?,
            None => Cluster::found(spec, store, founders, group.id(), can_lose_power).await?,
        };

        if options.with_auth {
            cluster.log_in(access::credentials(ROOT))?;
            let keys: Vec<_> =
                options.parts.iter().map(|part| KeyRange::prefix(format!("{part}/"))).collect();
            access::enable(cluster.monitor().client(), &keys).await?;
        }

        let credentials = options.with_auth.then(|| access::credentials(WORKER));
        let monitor = options.servers.is_none().then(|| cluster.monitor().clone());
        let endpoints = cluster.endpoints();
        Ok(Testbed {
            store,
            cluster: Some(Arc::new(Mutex::new(cluster))),
            monitor,
            endpoints,
            tls,
            credentials,
            tag,
            watcher: OnceLock::new(),
        })
    }

    /// Starts the user's clients, if there are any.
    pub async fn start_clients(&self, options: &Options) -> Result<Option<Arc<Fleet>>, TortureError> {
        let Some(program) = &options.client else { return Ok(None) };
        let Some(cluster) = self.cluster.as_ref().filter(|_| options.servers.is_some()) else {
            return Ok(Some(Fleet::start(program, self.workload(options), None, &options.out).await?));
        };

        let cluster = cluster.lock().await;
        let fleet = Fleet::start(program, self.workload(options), cluster.hosts(), &options.out).await?;
        // A power cut must not undo the set-up, such as a configuration file or a table.
        cluster.sync_disks()?;
        Ok(Some(fleet))
    }

    /// Warns of each temporary directory that the user's servers have to share.
    pub async fn warn_of_shared_dirs(&self, recorder: &Recorder) {
        let Some(cluster) = &self.cluster else { return };
        let Some(hosts) = cluster.lock().await.hosts() else { return };
        for dir in hosts.shared_dirs() {
            recorder.warn(format!(
                "the servers share {}, because it is unreadable or has too many entries",
                dir.display()
            ));
        }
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

    pub fn workload(&self, options: &Options) -> Workload {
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
    pub async fn inject_faults(
        &self,
        options: &Options,
        fleet: Option<&Arc<Fleet>>,
        recorder: &Arc<Recorder>,
        on_progress: &dyn Fn(Phase, &LiveStats),
    ) -> Result<Followers, TortureError> {
        let stage = Stage {
            testbed: self,
            options,
            fleet,
            recorder,
            heal: CancellationToken::new(),
            stop: CancellationToken::new(),
            aborted: fleet.map(|fleet| fleet.aborted.clone()).unwrap_or_default(),
        };

        let mut followers = Followers::default();
        followers.end.distrusts_streams = self.cluster.is_none();
        let mut tasks = stage.start_workloads(&mut followers)?;
        stage.start_access_checks(&mut tasks)?;

        let injector = stage.injector().await;
        let faults = stage.start_faults(injector.clone(), &mut tasks);

        // The servers' faults can end this phase themselves, early or late.
        let end = if options.timing.may_overrun { Duration::MAX } else { options.duration };
        let phase = report_until(end, recorder, |live| on_progress(Phase::Faults, live));
        stage.unless_cut_short(stage.heal.run_until_cancelled(phase)).await;

        // The faults end first, because one that is still active could undo the healing.
        stage.heal.cancel();
        join_all(faults).await?;
        if let Some(injector) = &injector {
            injector.check_undone()?;
            injector.heal_all().await;
        }

        let end = recorder.elapsed() + HEALING_TIME;
        let phase = report_until(end, recorder, |live| on_progress(Phase::Healing, live));
        stage.unless_cut_short(phase).await;

        stage.stop.cancel();
        join_all(tasks).await?;
        Ok(followers)
    }

    /// Runs the [`Phase::Converging`] phase.
    pub async fn converge(
        &self,
        options: &Options,
        fleet: Option<&Arc<Fleet>>,
        recorder: &Arc<Recorder>,
    ) -> Convergence {
        let mut convergence = Convergence::Converged;
        if let Some(monitor) = &self.monitor {
            let mut workload = self.workload(options);
            workload.parts.retain(|part| fleet.is_none() || *part != Part::Append);
            convergence = self.compare_and_read(monitor, &workload, recorder).await;
        }

        let Some(fleet) = fleet.filter(|_| convergence == Convergence::Converged) else { return convergence };
        let final_reads = fleet.final_reads(recorder);
        let Some(watcher) = self.watcher.get() else { return final_reads.await };

        // A server may notice damage to its files only now, and must get them back.
        tokio::select! {
            convergence = final_reads => convergence,
            () = watcher.report_crashes() => unreachable!("it never returns"),
        }
    }

    /// Compares the members' states, and reads every key once more.
    async fn compare_and_read(
        &self,
        monitor: &Monitor,
        workload: &Workload,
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
        match (compared, workload.final_reads(recorder).await) {
            (Convergence::Converged, Err(error)) => {
                Convergence::Unverified(format!("the final reads failed: {error}"))
            }
            (compared, _) => compared,
        }
    }
}

/// What the tasks of the phases [`Phase::Faults`] and [`Phase::Healing`] share.
struct Stage<'a> {
    testbed: &'a Testbed,
    options: &'a Options,
    fleet: Option<&'a Arc<Fleet>>,
    recorder: &'a Arc<Recorder>,
    /// Cancelled when all faults must end.
    heal: CancellationToken,
    /// Cancelled when the clients must end.
    stop: CancellationToken,
    /// Cancelled when one of the user's clients has broken the protocol.
    aborted: CancellationToken,
}

impl Stage<'_> {
    /// Starts the clients' work, and the tasks that need a monitor. The long watches are added to `followers`.
    fn start_workloads(&self, followers: &mut Followers) -> Result<JoinSet<()>, Error> {
        let Stage { testbed, options, fleet, recorder, heal, stop, .. } = self;

        let mut tasks = fleet.map(|fleet| fleet.work(recorder, stop)).unwrap_or_default();
        let Some(monitor) = &testbed.monitor else { return Ok(tasks) };

        if fleet.is_none() {
            tasks = testbed.workload(options).start(monitor, recorder, stop, followers)?;
        } else if options.parts.contains(&Part::Lock) {
            testbed.workload(options).start_leases(&mut tasks, recorder, stop)?;
        }

        let leaders = record_leaders(monitor.clone(), Arc::clone(recorder));
        tasks.spawn(stop.clone().run_until_cancelled_owned(leaders).map(drop));

        let may_compact = options.may_draw(Nemesis::Compact) && testbed.cluster.is_some();
        if may_compact && options.parts.contains(&Part::Watch) {
            // Compactions end with the faults, because the final hashes must cover the same revisions.
            let compactions = compact_regularly(monitor.clone(), Arc::clone(recorder), options.seed);
            tasks.spawn(heal.clone().run_until_cancelled_owned(compactions).map(drop));
        }
        Ok(tasks)
    }

    /// Starts to change roles and secrets, if the run has enabled authentication itself.
    fn start_access_checks(&self, tasks: &mut JoinSet<()>) -> Result<(), Error> {
        // The user's clients could not learn a new password.
        let checks = self.testbed.access_checks()?.filter(|_| self.fleet.is_none());
        let Some((revocations, rotations)) = checks else { return Ok(()) };

        let recorder = || self.recorder.clone();
        let stop = || self.stop.clone();
        tasks.spawn(check_rounds("revocation", revocations, |it| it.round().boxed(), recorder(), stop()));
        tasks.spawn(check_rounds(
            "change of secrets",
            rotations,
            |it| it.round().boxed(),
            recorder(),
            stop(),
        ));
        Ok(())
    }

    /// Returns `None` for an existing cluster, which only the user's commands can break.
    async fn injector(&self) -> Option<FaultInjector> {
        let cluster = self.testbed.cluster.clone()?;
        Some(FaultInjector::new(cluster, self.recorder.clone(), self.heal.clone(), self.options.nodes).await)
    }

    /// Starts the faults, and returns their tasks. The search for crashes outlasts them, so it is added to `tasks`.
    fn start_faults(&self, injector: Option<FaultInjector>, tasks: &mut JoinSet<()>) -> JoinSet<()> {
        let Stage { testbed, options, fleet, recorder, heal, stop, .. } = self;

        let mut faults = JoinSet::new();
        if let Some(fleet) = fleet {
            faults.spawn(Arc::clone(fleet).inject_faults(Arc::clone(recorder), heal.clone()));
        }

        let Some(injector) = injector else {
            let commands = options.user_faults.clone();
            let monitor = testbed.monitor.clone();
            faults.spawn(commands.inject(monitor, self.recovery(), Arc::clone(recorder), heal.clone()));
            return faults;
        };

        let observer = injector.clone();
        let crashes = async move { observer.report_crashes().await };
        tasks.spawn(stop.clone().run_until_cancelled_owned(crashes).map(drop));

        if options.servers.is_some() {
            let _ = testbed.watcher.set(injector.clone());
            faults.spawn(turns(injector, self.recovery(), options).run());
        } else {
            faults.spawn(member_faults(injector, options));
        }
        faults
    }

    /// Returns the wait between the faults of another store. Only the clients' writes show whether that store works.
    fn recovery(&self) -> Option<Recovery> {
        let has_writes = self.options.store == Store::Other && self.options.parts != [Part::Lock];
        let client = self.options.client.as_ref().filter(|_| has_writes)?;

        Some(Recovery {
            recorder: self.recorder.clone(),
            timeout: client.timeout,
            heal: self.heal.clone(),
            aborted: self.aborted.clone(),
            interrupted: self.options.interrupted.clone(),
        })
    }

    /// Runs a phase until it ends, a client breaks the protocol, or the user interrupts the run.
    async fn unless_cut_short(&self, phase: impl Future) {
        self.aborted.run_until_cancelled(self.options.interrupted.run_until_cancelled(phase)).await;
    }
}

/// Plans the faults of Quorate's or etcd's members, and returns the task that injects them.
fn member_faults(injector: FaultInjector, options: &Options) -> impl Future<Output = ()> + use<> {
    let Options { duration, seed, .. } = *options;
    let menu = Menu::new(&options.nemeses);
    let mut drills = options.nemeses.clone();
    drills.retain(|nemesis| nemesis.is_drill() && options.may_draw(*nemesis));

    let (plan, opening) = match (options.script, &options.client) {
        (Some(script), _) => (Plan::scripted(script, duration), Menu::default()),
        (None, Some(client)) => {
            (Plan::for_clients(&menu, outlasting(client.ttl), duration, seed), Menu::default())
        }
        (None, None) => (Plan::random(&menu, duration, seed), menu),
    };

    let weak_levels = options.weak_levels();
    async move {
        injector.open(&opening, &weak_levels).await;
        injector.run(plan, &drills, duration, seed).await;
    }
}

/// Plans the faults of the user's servers.
fn turns(injector: FaultInjector, recovery: Option<Recovery>, options: &Options) -> Turns {
    let with_locks = options.client.as_ref().filter(|_| options.parts.contains(&Part::Lock));
    let for_locks = with_locks.map_or(Duration::ZERO, |client| outlasting(client.ttl));

    Turns {
        injector,
        menu: Menu::new(&options.nemeses),
        commands: options.user_faults.clone(),
        timing: Timing { fault_time: options.timing.fault_time.max(for_locks), ..options.timing },
        recovery,
        duration: options.duration,
        seed: options.seed,
    }
}

/// Waits for all tasks. A panic invalidates the run, because the history is incomplete.
async fn join_all(mut tasks: JoinSet<()>) -> Result<(), TortureError> {
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(panicked)?;
    }
    Ok(())
}

pub fn panicked(error: JoinError) -> TortureError {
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

/// Reports progress until the run's elapsed time reaches `end`.
async fn report_until(end: Duration, recorder: &Recorder, on_progress: impl Fn(&LiveStats)) {
    while recorder.elapsed() < end {
        on_progress(&recorder.live());
        sleep(POLL_INTERVAL.min(end.saturating_sub(recorder.elapsed()))).await;
    }
}
