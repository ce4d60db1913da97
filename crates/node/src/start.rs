//! Starts a member: identity, bootstrap, recovery, Raft, and the background tasks.

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    os::unix::fs::FileTypeExt,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use openraft::{
    async_runtime::WatchReceiver,
    errors::{InitializeError, RaftError},
};
use quorate_audit::AuditLog;
use quorate_client::env::{Env, blocking, is_simulated};
use quorate_config::{Config, blame_setting, explain_listening};
use quorate_raft::{
    format::{FENCED_FORMAT, LOG_FORMAT},
    health::Health,
    log_store::LogStore,
    members::Members,
    network::Network,
    peer_clients::PeerClients,
    promises::Promises,
    read_lease::ReadLeases,
    runtime::reporting_panics,
    service::{self, PeerContext, PeerService, Refusals},
    settings::settings,
    snapshots::SnapshotStore,
    space::{DiskSpace, FollowerSpace},
    state_machine::Applier,
    tls,
    types::{Peer, Raft, StoredMembership},
};
use quorate_telemetry::{
    info,
    measures::Measures,
    stages::Stages,
    trace::{self, TracedMember, Tracer},
    warn,
};
use quorate_transport::{Acceptor, Connections};
use quorate_types::{ClusterId, Error, LogId, NodeId, mutant::Mutant};
use quorate_watch::Hub;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    Inner, Node,
    admission::Admission,
    applied::{ApplyProgress, Publisher},
    auth,
    backup::Backups,
    data_dir::{
        bootstrap::Bootstrap,
        contradictions::{self, Stored},
        crash_recovery::{RecoverError, RecoveredState, recover, refuse_first_release_peers},
        identity::{DataDir, NO_SPACE},
        join,
        settings::admit,
        stores::{Disks, Stores},
        wiped,
    },
    divergence::{self, Divergence},
    health::{self, Vitals},
    leader::contact::LeaderContact,
    leases::{deadlines::Deadlines, expirer},
    lifecycle::Lifecycle,
    listeners::{self, peer_listener, warn_about_plaintext},
    lock_calls::{self, LockCalls},
    login::Logins,
    maintenance::disk::reclaim::Defragmenter,
    members,
    peers::NodeHandler,
    read::{
        index::{Batcher, JoinedReads, Proof, ReadIndex, mutants},
        leader_lease::LeaderLease,
        local,
        staleness::StalenessBounds,
    },
};

/// After this many election timeouts without an answer, the leader stops assuming that a follower has disk
/// space.
const SILENT_TIMEOUTS: u32 = 4;

impl Node {
    /// Starts a member: recovers its data directory, listens for peers and joins the cluster.
    pub async fn start(config: Config) -> Result<Node, Error> {
        warn_about_plaintext(&config.clone().with_plain_addresses());
        Node::start_on(Arc::new(Disks), Env::real(), config).await
    }

    /// Starts a member with injected storage, clock, network and source of random numbers. Its
    /// identity and snapshots are always files in the data directory.
    pub fn start_on(
        stores: Arc<dyn Stores>,
        env: Env,
        config: Config,
    ) -> BoxFuture<'static, Result<Node, Error>> {
        // Without the box, every crate that starts a member would compile Raft and the peer service again.
        Box::pin(Node::open_and_start(stores, env, config))
    }

    async fn open_and_start(stores: Arc<dyn Stores>, env: Env, config: Config) -> Result<Node, Error> {
        let config = admit(config)?;
        let (env, tls) = tls::secure(env, &config).map_err(blame_setting)?;
        let dir = Arc::new(DataDir::open(&config, stores.clone())?);
        let config = join::join_if_needed(config, &dir, &env).await?;
        let audit_log = open_audit_log(&config)?;
        let bootstrap = Arc::new(Bootstrap::open(&config, dir.clone())?);
        let lifecycle = Lifecycle::default();
        let context = Arc::new(OnceLock::new());
        let addr = peer_listener(&config);
        let listening = listeners::listen_for_peers(&config, &env).await;
        let listening = listening
            .map_err(|e| explain_listening(e, "listen_peer"))
            .map_err(|e| Error::Invalid(format!("cannot listen for peers on {addr}: {e}")))?;
        if !is_simulated() {
            lifecycle.spawn_finite("listen addresses", listeners::warn_if_unreachable(config.clone()));
        }
        let service = PeerService {
            me: config.id,
            cluster_id: bootstrap.cluster_id(),
            env: env.clone(),
            bootstrap: bootstrap.clone(),
            context: context.clone(),
            refusals: Refusals::default(),
            tls: tls.clone(),
            stop: lifecycle.stopping(),
        };
        let peer_connections = Connections::new(&service::LIMITS);
        let serving = service.serve(peer_connections.clone(), listening.incoming);
        lifecycle.spawn_last("peer listener", serving.map(|()| Some("it stopped".to_owned())));
        let starting = Starting {
            stores,
            env,
            config,
            dir,
            bootstrap,
            audit_log,
            peer_tls: tls,
            peer_connections,
            lifecycle: lifecycle.clone(),
        };
        let node = starting.start_raft(&context).await;
        if node.is_err() {
            lifecycle.stop();
        }
        node
    }
}

/// A member that has not started Raft yet.
struct Starting {
    stores: Arc<dyn Stores>,
    env: Env,
    config: Config,
    dir: Arc<DataDir>,
    bootstrap: Arc<Bootstrap>,
    audit_log: Option<Arc<AuditLog>>,
    peer_tls: Option<Arc<Acceptor>>,
    peer_connections: Arc<Connections>,
    lifecycle: Lifecycle,
}

impl Starting {
    async fn start_raft(self, context: &OnceLock<PeerContext<NodeHandler>>) -> Result<Node, Error> {
        let format_min = if self.check_restored_members()? { LOG_FORMAT } else { 0 };
        let cluster_id = tokio::select! {
            joined = self.bootstrap.join_cluster(&self.env, format_min) => joined?,
            reason = self.lifecycle.failure() => return Err(Error::Stopped(reason)),
        };
        refuse_first_release_peers(&self.config, &self.dir, &self.env).await?;
        let recovered = self.recover().await?;
        recovered.machine.set_cache_bytes(self.config.value_cache_bytes);
        let has_voted = recovered.log.state().vote.is_some();
        if has_voted {
            // An earlier run may have stopped after its first vote but before recording that Raft had
            // started.
            self.bootstrap.record_initialized()?;
        }
        let recovered_to = recovered.log.state().last.map(|at| at.index);
        let is_new = self.bootstrap.identity().is_some_and(|own| own.awaits_data);
        let bootstrap = self.bootstrap.clone();
        let (stages, measures) = (Arc::new(Stages::default()), Measures::default());
        let tracer = self.start_tracing(cluster_id);
        let read_leases = Arc::new(ReadLeases::new(self.env.clone(), &self.config));
        let log = LogStore::new(recovered.log, self.config.entry_cache_bytes)
            .with_stages(stages.clone())
            .with_write_times(measures.log_writes.clone())
            .with_tracer(tracer.clone())
            .with_read_leases(read_leases.clone())
            .with_snapshots(recovered.snapshots.clone())
            .on_vote(move || bootstrap.record_initialized().map_err(io::Error::other));
        let dial_overrides = self.config.peer_dial.clone();
        let (state, compactor) = (recovered.machine.reader(), recovered.machine.compactor());
        let deadlines = Arc::new(Deadlines::default());
        let watches = Hub::new(state.clone(), self.config.limits.watches_max);
        let auth_changed = Arc::new(Notify::new());
        let divergence = Arc::new(Divergence::default());
        divergence.record_position(&state.view());
        let publisher = Publisher {
            divergence: divergence.clone(),
            auth_changed: auth_changed.clone(),
            env: self.env.clone(),
            deadlines: deadlines.clone(),
            watches: watches.clone(),
            stages: stages.clone(),
        };
        let applier = Applier::new(
            recovered.machine,
            recovered.generations,
            log.clone(),
            recovered.snapshots.clone(),
            Box::new(publisher),
        );
        let (progress, applied_bytes) = (applier.progress(), applier.applied_bytes());
        let members = applier.members()?;
        let peer_clients = PeerClients::new(self.config.id, cluster_id, self.env.net(), dial_overrides)
            .with_process(self.bootstrap.process)
            .with_members(members.clone())
            .with_heartbeat(self.config.heartbeat);
        let peer_clients = Arc::new(peer_clients);
        self.bootstrap.refuse_copy(&self.env, &members, &peer_clients).await?;
        // Count the bytes applied before the restart. Otherwise a member that restarts often would never take
        // a snapshot.
        applied_bytes.fetch_add(recovered.bytes_since_snapshot, Ordering::Relaxed);
        let promises = Arc::new(Promises::new(self.config.promise()));
        let silence_max = self.config.election_timeout_max * SILENT_TIMEOUTS;
        let followers = Arc::new(FollowerSpace::new(self.config.id, silence_max));
        let (health, vitals) = (Arc::new(Health::new(&self.config)), Vitals::new(applier.batches()));
        let network = Network {
            health: health.clone(),
            peer_clients: peer_clients.clone(),
            me: self.config.id,
            snapshots: recovered.snapshots.clone(),
            promises: promises.clone(),
            read_leases: read_leases.clone(),
            followers: followers.clone(),
            answer_timeout: self.config.election_timeout_max,
        };
        // The promise must be on disk before Raft starts and sends it to a leader.
        let promise = self.bootstrap.record_promise()?;
        let raft = self.run_raft(has_voted, network, log.clone(), applier).await?;
        self.check_settings(&raft, &members, &log).await?;
        let guard = self.vote_guard(has_voted, promise, &raft).await?;
        let lease = LeaderLease::new(promises, &self.config, self.env.clock());
        let reads_max = self.config.limits.inflight_reads_max;
        let ((by_quorum, quorum_reads), (by_lease, lease_reads)) =
            (Batcher::new(reads_max), Batcher::new(reads_max));
        let (defragmenter, defragmentations) = Defragmenter::new();
        let inner = Arc::new(Inner {
            defragmenter,
            history: Default::default(),
            renewal_pace: Default::default(),
            first_tick: Instant::now(),
            divergence,
            health,
            vitals,
            restraint: Default::default(),
            quorum_waiters: Default::default(),
            admission: Admission::new(&self.config.limits),
            deadlines,
            logins: Logins::default(),
            lock_calls: LockCalls::default(),
            watches,
            backups: Backups::default(),
            contact: LeaderContact::new(self.env.now()),
            stages,
            measures,
            tracer,
            applied: ApplyProgress { progress, recovered_to, is_new, acknowledged: 0.into() },
            read_index: ReadIndex { by_quorum, by_lease, lease, staleness: StalenessBounds::default() },
            read_leases,
            space: self.disk_space(),
            followers,
            lifecycle: self.lifecycle,
            config: self.config,
            env: self.env,
            cluster_id,
            dir: self.dir,
            bootstrap: self.bootstrap,
            raft,
            state,
            log,
            snapshots: recovered.snapshots,
            peer_clients,
            audit_log: self.audit_log,
            peer_tls: self.peer_tls,
            peer_connections: self.peer_connections,
            members,
        });
        let failed = Arc::downgrade(&inner);
        inner.lifecycle.on_failure(move |reason| {
            if let Some(node) = failed.upgrade() {
                node.stop_serving(reason);
            }
        });
        inner.accept_peers(context, guard);
        inner.initialize().await?;
        inner.spawn_tasks(quorum_reads, lease_reads, guard);
        inner.lifecycle.spawn("permissions", auth::upkeep::follow_changes(inner.clone(), auth_changed));
        inner.spawn_maintenance(compactor, applied_bytes, defragmentations);
        info!(id = inner.config.id, cluster_id, "member started");
        Ok(Node::trusted(inner))
    }

    /// Returns whether this member is about to found a cluster with restored data. Fails if the configured
    /// members differ from those that the backup was restored for. Any extra members would appear to belong
    /// to the cluster without taking part in it.
    fn check_restored_members(&self) -> Result<bool, Error> {
        if self.bootstrap.identity().is_none_or(|own| own.initialized) {
            return Ok(false);
        }
        let unreadable = |error: io::Error| {
            Error::Invalid(self.dir.explain(format!("cannot read the restored data: {error}")))
        };
        let newest = SnapshotStore::open(self.dir.join("snapshots")).and_then(|snapshots| snapshots.newest());
        let Some(restored) = newest.map_err(unreadable)? else { return Ok(false) };
        let restored = restored.read_meta().map_err(unreadable)?.last_membership;
        let nodes = restored.membership().nodes().map(|(id, peer)| (*id, Peer { format: 0, ..peer.clone() }));
        let (restored, configured) = (nodes.collect::<BTreeMap<_, _>>(), self.bootstrap.founding_members());
        // In a single-member cluster, the member may have changed its addresses since the restore. It will
        // announce the new ones.
        let is_alone = restored.len() == 1 && restored.keys().eq(configured.keys());
        if is_alone || restored == configured {
            return Ok(true);
        }
        Err(Error::Invalid(format!(
            "the data was recovered or restored for the members `{}`, but the configuration has `{}`: start with \
             the former, and let further members join. Or restore the backup again with this configuration, into \
             an empty data directory",
            as_flags(&restored),
            as_flags(&configured),
        )))
    }

    /// Fails, and stops Raft, if the settings describe another cluster than the data does. Only Raft knows the
    /// newest membership in the log.
    async fn check_settings(
        &self,
        raft: &Raft<Applier>,
        members: &Members,
        log: &LogStore,
    ) -> Result<(), Error> {
        let newest =
            raft.with_raft_state(|state| StoredMembership::clone(state.membership_state.effective()));
        let membership = newest.await.map_err(|fatal| Error::Invalid(format!("raft: {fatal}")))?;
        let Some(identity) = self.bootstrap.identity() else { return Ok(()) };
        let stored = Stored::new(identity, &membership, members.highest_id(), log);
        match stored.check(&self.config, &self.env).await {
            Ok(confirmed) => self.bootstrap.record_history(stored.founders, confirmed),
            Err(error) => {
                // The refusal matters more than a failure to stop cleanly.
                let _ = raft.shutdown().await;
                Err(error)
            }
        }
    }

    /// Starts to export spans, if a collector is configured. The member runs even if that fails.
    fn start_tracing(&self, cluster_id: ClusterId) -> Tracer {
        if self.config.otlp_endpoint.is_empty() || trace::is_disabled() {
            return Tracer::default();
        }
        let (tracer, ended) = Tracer::new(self.config.otlp_sample_rate);
        let source = TracedMember { cluster_id, member_id: self.config.id };
        match ended.export(&self.config.otlp_endpoint, source, self.lifecycle.stopping()) {
            Ok(exporting) => {
                self.lifecycle.spawn_last("traces", exporting.map(|()| Some("it stopped".to_owned())));
                tracer
            }
            Err(why) => {
                warn!(why, "no traces are sent");
                Tracer::default()
            }
        }
    }

    fn disk_space(&self) -> Arc<DiskSpace> {
        let dir = self.dir.clone();
        let request_bytes_max = self.config.limits.request_bytes_max;
        Arc::new(DiskSpace::new(self.config.free_bytes_min, request_bytes_max, move || dir.free_space()))
    }

    /// Returns the vote guard: how long this member must refrain from voting after a restart. The leader's
    /// lease relies on followers promising not to vote for a while, and a restarted member has forgotten when
    /// it last made that promise (hazard H2 in ADR 0002). `promise` is the longest promise that it may have
    /// made. No guard is needed if the member has never voted or is the only voter.
    async fn vote_guard(
        &self,
        has_voted: bool,
        promise: Duration,
        raft: &Raft<Applier>,
    ) -> Result<Duration, Error> {
        // Neither membership is conclusive on its own: the latest one may be rolled back, and the committed
        // one known to this member may be out of date. If this member is the only voter in both, no other
        // member can be the leader.
        let own_id = self.config.id;
        let is_alone = raft.with_raft_state(move |state| {
            let (committed, last) = (state.membership_state.committed(), state.membership_state.effective());
            [committed, last].iter().all(|members| members.membership().voter_ids().eq([own_id]))
        });
        let is_alone = is_alone.await.map_err(|fatal| Error::Invalid(format!("raft: {fatal}")))?;
        let is_alone = is_alone || Mutant::FoundersCounted.is_on() && self.config.members.len() == 1;
        match !has_voted || is_alone || Mutant::VoteUnguarded.is_on() {
            true => Ok(Duration::ZERO),
            false => Ok(self.config.vote_guard(promise)),
        }
    }

    /// Starts openraft. A member that has voted does not campaign until the vote guard expires, because a
    /// candidate votes for itself.
    async fn run_raft(
        &self,
        has_voted: bool,
        network: Network,
        log: LogStore,
        applier: Applier,
    ) -> Result<Raft<Applier>, Error> {
        let settings = openraft::Config { enable_elect: !has_voted, ..settings(&self.config)? };
        let lifecycle = self.lifecycle.clone();
        let on_panic = move |reason: &str| lifecycle.fail(&format!("raft panicked: {reason}"));
        let raft = Raft::new(self.config.id, Arc::new(settings), network, log, applier);
        reporting_panics(on_panic, raft).await.map_err(|fatal| Error::Invalid(format!("raft: {fatal}")))
    }

    async fn recover(&self) -> Result<RecoveredState, Error> {
        let (stores, config, dir) = (self.stores.clone(), self.config.clone(), self.dir.clone());
        let identity = self.bootstrap.identity();
        let identity = identity.ok_or_else(|| Error::NotReady("it has no identity".to_owned()))?;
        let recovering = blocking(move || recover(&*stores, &config, &dir, &identity));
        let recovered =
            recovering.await.map_err(|panic| Error::Invalid(format!("recovery failed: {panic}")))?;
        match &recovered {
            Ok(_) => self.bootstrap.record_lost_entry(None)?,
            Err(RecoverError::LostEntries { entry: Some(entry), .. }) => {
                self.bootstrap.record_lost_entry(Some(*entry))?
            }
            Err(_) => {}
        }
        recovered.map_err(|error| error.explain(&self.dir))
    }
}

impl Inner {
    /// Changes the identity on a blocking thread, so that heartbeats go on. A shutdown waits for the change.
    pub async fn record(
        &self,
        change: impl FnOnce(&Bootstrap) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (bootstrap, (done, result)) = (self.bootstrap.clone(), tokio::sync::oneshot::channel());
        self.lifecycle.spawn_last("identity", blocking(move || done.send(change(&bootstrap))).map(|_| None));
        result.await.unwrap_or(Err(Error::ShuttingDown))
    }

    /// Starts routing peer calls to Raft and this node.
    fn accept_peers(self: &Arc<Self>, context: &OnceLock<PeerContext<NodeHandler>>, guard: Duration) {
        let node = Arc::downgrade(self);
        let contacted = node.clone();
        context.get_or_init(|| PeerContext {
            raft: self.raft.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            space: self.space.clone(),
            members: self.members.clone(),
            peer_clients: self.peer_clients.clone(),
            read_leases: self.read_leases.clone(),
            health: self.health.clone(),
            promise: self.config.promise(),
            vote_guard_until: self.env.now() + guard,
            leader_contact: Box::new(move || {
                if let Some(node) = contacted.upgrade() {
                    node.contact.record(node.env.now());
                }
            }),
            leader: NodeHandler(node),
        });
    }

    /// Initializes Raft if this member is the founder of a new cluster. The founder's first Raft messages
    /// initialize the other members.
    async fn initialize(&self) -> Result<(), Error> {
        let bootstrap = &self.bootstrap;
        let is_initialized = bootstrap.identity().is_some_and(|identity| identity.initialized);
        if is_initialized || !super::data_dir::bootstrap::is_founder(&self.config) {
            return Ok(());
        }
        match self.raft.initialize(bootstrap.initial_members()).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                bootstrap.record_initialized()
            }
            Err(error) => Err(Error::Invalid(self.dir.explain(format!("cannot initialize raft: {error}")))),
        }
    }

    fn spawn_tasks(self: &Arc<Self>, quorum_reads: JoinedReads, lease_reads: JoinedReads, guard: Duration) {
        let lifecycle = &self.lifecycle;
        let quorum_reads = mutants::inject(self, quorum_reads);
        lifecycle.spawn("quorum reads", self.clone().confirm_batches(Proof::Quorum, quorum_reads));
        lifecycle.spawn("lease reads", self.clone().confirm_batches(Proof::Lease, lease_reads));
        lifecycle.spawn_finite("vote guard", allow_elections(self.clone(), guard));
        lifecycle.spawn("health", health::examine(self.clone()));
        lifecycle.spawn("sick leader", health::give_way_when_sick(self.clone()));
        lifecycle.spawn("raft", watch_raft(self.clone()));
        lifecycle.spawn_finite("leader changes", log_leaders(self.clone()));
        lifecycle.spawn_finite("readiness", become_ready(self.clone()));
        lifecycle.spawn_finite("log format", fence_older_versions(self.clone()));
        lifecycle.spawn("members", members::complete_changes(self.clone()));
        lifecycle.spawn("announcement", members::announce(self.clone()));
        lifecycle.spawn_finite("removal", members::stop_when_removed(self.clone()));
        lifecycle.spawn("peer calls", contradictions::call_peers(self.clone()));
        lifecycle.spawn_finite("former cluster", wiped::stop_when_called(self.clone()));
        lifecycle.spawn("state comparison", divergence::compare_states(self.clone()));
        lifecycle.spawn("watches", dispatch_events(self.clone()));
        lifecycle.spawn("lease expiry", expirer::run(self.clone()));
        lifecycle.spawn("lease clock", expirer::count_time(self.clone()));
        lifecycle.spawn("lock calls", lock_calls::withdraw_unneeded(self.clone()));
        lifecycle.spawn("peer probes", health::probe_peers(self.clone()));
        // A simulated member has no operator who could leave it a file.
        if !is_simulated() {
            lifecycle.spawn("root password", auth::root_reset::serve(self.clone()));
        }
        if self.config.local_reads {
            lifecycle.spawn("local reads", local::keep_lease(self.clone()));
        }
    }
}

/// Opens the audit log. A failure is the setting's fault, unless it can pass: a disk gets space, and a named pipe
/// a reader.
fn open_audit_log(config: &Config) -> Result<Option<Arc<AuditLog>>, Error> {
    AuditLog::configured(config).map_err(|error| {
        let is_pipe = config.audit_log.metadata().is_ok_and(|file| file.file_type().is_fifo());
        let is_full = NO_SPACE.iter().any(|text| error.to_string().contains(text));
        if is_pipe || is_full { error } else { blame_setting(error) }
    })
}

/// Lists members as they are written on the command line.
fn as_flags(members: &BTreeMap<NodeId, Peer>) -> String {
    let flag =
        |(id, peer): (&NodeId, &Peer)| format!("--member {id}={},{}", peer.peer_addr, peer.client_addr);
    members.iter().map(flag).collect::<Vec<_>>().join(" ")
}

/// Lets this member campaign once the promises that it made before the restart have expired
/// (hazard H2 in docs/adr/0002-openraft.md).
async fn allow_elections(node: Arc<Inner>, guard: Duration) {
    sleep(guard).await;
    node.end_vote_guard();
    if let Err(error) = node.record(Bootstrap::clear_former_promises).await {
        // This is harmless: the next start merely waits longer than necessary before voting.
        warn!(%error, "cannot record that the promises of earlier runs have expired");
    }
}

/// Marks the data directory once the cluster has a log format that older versions would misread.
async fn fence_older_versions(node: Arc<Inner>) {
    let mut applied = node.applied.progress.clone();
    let is_upgraded = applied.wait_for(|_| node.members.log_format() >= FENCED_FORMAT).await.is_ok();
    if is_upgraded && let Err(error) = node.record(Bootstrap::record_fence).await {
        // Older versions still refuse the membership, with a less helpful message.
        warn!(%error, "cannot record the new format of the data directory");
    }
}

/// Sends committed events to the watches.
async fn dispatch_events(node: Arc<Inner>) -> Error {
    match node.watches.dispatch().await {
        Err(error) => error,
        // The watches are closed because the member is shutting down or has failed.
        Ok(()) => pending().await,
    }
}

/// Logs and counts each leader change until Raft stops.
async fn log_leaders(node: Arc<Inner>) {
    let mut metrics = node.raft.server_metrics();
    let mut known = None;
    loop {
        let leader = node.leader_id();
        if leader != known {
            known = leader;
            node.measures.leader_changes.fetch_add(leader.is_some().into(), Ordering::Relaxed);
            let (term, leader) = (node.term(), leader.map_or("none".to_owned(), |id| id.to_string()));
            info!(leader, term, "the leader has changed");
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Waits for Raft to stop and returns the reason. Raft stops when its storage fails.
async fn watch_raft(node: Arc<Inner>) -> String {
    let mut metrics = node.raft.metrics();
    loop {
        let running = metrics.borrow_watched().running_state.clone();
        if let Err(fatal) = running {
            return fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            return "it stopped".to_owned();
        }
    }
}

/// Declares this member ready once it has applied a position that a quorum confirmed.
async fn become_ready(node: Arc<Inner>) {
    loop {
        if let Ok(LogId { index, .. }) = node.read_index.by_quorum.join("").await {
            if node.applied.reaches(index).await {
                if let Err(error) = node.record(Bootstrap::record_caught_up).await {
                    // This is harmless: after the next start, local reads wait for a quorum again.
                    warn!(%error, "cannot record that this member has caught up");
                }
                node.lifecycle.set_ready();
                info!(index, "member is ready");
            }
            return;
        }
        sleep(node.config.heartbeat).await;
    }
}
