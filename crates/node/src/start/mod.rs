//! Starts a member: identity, bootstrap, recovery and Raft. `parts` lists what is built once Raft runs.

mod first_release;
mod overdue;
mod parts;
mod progress;

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    os::unix::fs::FileTypeExt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use openraft::errors::{InitializeError, RaftError};
use quorate_audit::AuditLog;
use quorate_common::env::{Env, blocking, is_simulated};
use quorate_config::{Config, blame_setting};
use quorate_raft::{
    log_store::LogStore,
    network::Network,
    runtime::reporting_panics,
    service::PeerContext,
    settings::settings,
    snapshots::SnapshotStore,
    state_machine::Applier,
    tls,
    types::{Peer, Raft},
};
use quorate_telemetry::{
    info,
    measures::Measures,
    trace::{self, TracedMember, Tracer},
    warn,
};
use quorate_transport::Acceptor;
use quorate_types::{ClusterId, Error, NodeId, mutant::Mutant};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::{first_release::refuse_first_release_peers, progress::Progress};
use crate::{
    Inner, Node,
    base::Base,
    data_dir::{
        crash_recovery::{RecoveredState, recover},
        error::{DataError, is_full},
        identity::DataDir,
        identity_file::IdentityFile,
        lock::await_stopped_holder,
        permissions, sandbox,
        settings::{admit, founding_members},
        stores::{Disks, Stores},
    },
    handles::Handles,
    identity::{Activity, Founded, OwnIdentity, join, replica},
    lifecycle::{Failure, Lifecycle},
    listeners,
    peer_port::{
        OpenPort, PeerPort, no_connections,
        private::{self, PeerAccess},
        protection::{self, Verdict},
    },
    peers::{self, NodeHandler},
    start_error::{IoOrigin, StartCause, StartError},
};

/// Connects a start with the caller that waits for it.
#[derive(Default)]
pub struct StartLink {
    /// The caller cancels this to end every wait for other members.
    pub abandoned: CancellationToken,
    pub activity: Activity,
}

impl Node {
    /// Starts a member on this machine's disks and network. For tests, which do not cancel it.
    pub async fn start(config: Config) -> Result<Node, StartError> {
        Node::start_on(Arc::new(Disks), Env::real(), config, CancellationToken::new()).await
    }

    /// Starts a member with injected storage, clock, network and source of random numbers. Its
    /// identity and snapshots are always files in the data directory.
    ///
    /// Do not drop the future before it ends. Cancel `abandoned` instead, which ends every wait for other members.
    pub fn start_on(
        stores: Arc<dyn Stores>,
        env: Env,
        config: Config,
        abandoned: CancellationToken,
    ) -> BoxFuture<'static, Result<Node, StartError>> {
        Node::start_with(
            PeerAccess::Open,
            stores,
            env,
            config,
            StartLink { abandoned, ..StartLink::default() },
        )
    }

    /// Like [`Node::start_on`], for a member that may be private.
    pub fn start_with(
        access: PeerAccess,
        stores: Arc<dyn Stores>,
        env: Env,
        config: Config,
        link: StartLink,
    ) -> BoxFuture<'static, Result<Node, StartError>> {
        // Without the box, every crate that starts a member would compile Raft and the peer service again.
        Box::pin(async move {
            let config = admit(config).map_err(|error| StartCause::Settings.of(error))?;
            let (env, tls) = tls::secure(env, &config).map_err(|why| {
                StartError::from(blame_setting(sandbox::explain_tls(why, config.peer_tls())))
            })?;

            // A stopped member may still hold the directory. If this wait runs out, `DataDir::open` reports that.
            let released = timeout(config.shutdown_timeout, await_stopped_holder(&config.data_dir));
            link.abandoned.run_until_cancelled(released).await;

            let dir = Arc::new(DataDir::open(&config, stores.clone())?);
            let config = Config { log_store: dir.log_store(config.log_store), ..config };
            permissions::check_folders(&config).map_err(|error| error.explain(dir.path()))?;

            let opened = Opened { access, stores, env, tls, dir, link };
            match opened.start(&config).await {
                // The member has just learned this. A replica sets its data aside, and joins again.
                Err(failed) if failed.cause() == StartCause::Removed && !config.peers.is_empty() => {
                    opened.start(&config).await
                }
                started => started,
            }
        })
    }
}

/// A member that has locked its data directory.
struct Opened {
    access: PeerAccess,
    stores: Arc<dyn Stores>,
    env: Env,
    tls: Option<Arc<Acceptor>>,
    dir: Arc<DataDir>,
    link: StartLink,
}

impl Opened {
    /// Starts the member. After a failure, none of its tasks is left.
    async fn start(&self, config: &Config) -> Result<Node, StartError> {
        self.check_before_joining(config).await?;

        let search = self.new_lifecycle();
        let placed = self.link.abandoned.run_until_cancelled(self.find_place(config, &search)).await;
        search.stop();
        search.stopped().await;
        let config = placed.ok_or(Error::ShuttingDown)??;

        let lifecycle = self.new_lifecycle();
        let started = self.start_as(config, &lifecycle).await;
        if started.is_err() {
            lifecycle.stop();
            lifecycle.stopped().await;
        }
        started
    }

    /// Refuses a new member whose settings show that it could not run, before a cluster comes to count on it.
    async fn check_before_joining(&self, config: &Config) -> Result<(), StartError> {
        if !protection::requires_certificate(config) || protection::is_protected(config) {
            return Ok(());
        }
        if self.dir.stored_identity()?.is_some_and(|own| own.initialized && !own.removed) {
            return Ok(());
        }

        let config = config.clone();
        let checked = blocking(move || protection::check_new_member(&config, false)).await;
        let checked =
            checked.map_err(|panic| StartCause::Other.because(format!("a lookup failed: {panic}")))?;
        checked.map_err(|why| blame_setting(why).into())
    }

    /// Returns a lifecycle for the tasks that use the data directory from now on.
    fn new_lifecycle(&self) -> Lifecycle {
        let lifecycle = Lifecycle::default();
        self.dir.lock().expect_release_after(lifecycle.stopping());
        lifecycle
    }

    /// Returns the settings with the member's id, for which it may have to ask the cluster.
    async fn find_place(&self, config: &Config, search: &Lifecycle) -> Result<Config, StartError> {
        let Opened { dir, env, tls, link, .. } = self;
        if config.peers.is_empty() {
            return join::join_if_needed(config.clone(), dir, env, &link.activity).await;
        }
        replica::find_place::<NodeHandler>(config, dir, env, tls.clone(), search, &link.activity).await
    }

    async fn start_as(&self, config: Config, lifecycle: &Lifecycle) -> Result<Node, StartError> {
        let audit_log = open_audit_log(&config)?;
        let identity = Arc::new(IdentityFile::open(&config, self.dir.clone())?);
        let own_identity = Arc::new(OwnIdentity::open(&config, identity.clone(), lifecycle.clone())?);
        let context = Arc::new(OnceLock::new());
        let port = PeerPort {
            id: config.id,
            env: self.env.clone(),
            tls: self.tls.clone(),
            lifecycle: lifecycle.clone(),
            connections: no_connections(),
            bootstrap: own_identity.clone(),
            cluster_id: identity.cluster_id(),
        };
        let is_private = self.access == PeerAccess::Private;
        let opened = if is_private {
            port.serve(private::incoming(&config), context.clone());
            private::closed_port(&config)
        } else {
            port.open(&config, context.clone()).await?
        };
        if !is_simulated() {
            lifecycle.spawn_finite("listen addresses", listeners::warn_if_unreachable(config.clone()));
        }
        let starting = Starting {
            stores: self.stores.clone(),
            env: self.env.clone(),
            config,
            dir: self.dir.clone(),
            identity,
            own_identity,
            audit_log,
            port: Arc::new(port),
            is_private,
            lifecycle: lifecycle.clone(),
        };
        starting.start_raft(opened, &context, &self.link).await
    }
}

/// A member that has not started Raft yet.
struct Starting {
    stores: Arc<dyn Stores>,
    env: Env,
    config: Config,
    dir: Arc<DataDir>,
    identity: Arc<IdentityFile>,
    own_identity: Arc<OwnIdentity>,
    audit_log: Option<Arc<AuditLog>>,
    port: Arc<PeerPort<OwnIdentity>>,
    is_private: bool,
    lifecycle: Lifecycle,
}

impl Starting {
    async fn start_raft(
        self,
        opened: OpenPort,
        context: &OnceLock<PeerContext<NodeHandler>>,
        link: &StartLink,
    ) -> Result<Node, StartError> {
        let is_restored = self.check_restored_members()?;
        let Founded { cluster_id, members: first_members } = self.await_cluster(is_restored, link).await?;
        refuse_first_release_peers(&self.config, &self.dir, &self.env).await?;

        let progress = Progress::begin(&link.activity);
        let recovered = self.recover(&progress).await?;
        let has_voted = recovered.log.state().vote.is_some();
        if has_voted {
            // An earlier run may have stopped after its first vote but before recording that Raft had
            // started.
            self.identity.record_initialized()?;
        }

        let (base, process) = (self.base(cluster_id), self.own_identity.process());
        let (handles, applier) =
            Handles::open(base, &self.identity, process, self.audit_log.clone(), recovered)?;

        // The promise must be on disk before Raft starts and sends it to a leader.
        let promise = self.identity.record_promise()?;
        progress.set_step("applying the log");
        let raft = Box::pin(self.run_raft(has_voted, handles.network(), handles.log.clone(), applier));
        let raft = progress.logged(raft).await?;

        let vote_guard = self.vote_guard(has_voted, promise, &raft).await?;
        let (port, is_private) = (self.port.clone(), self.is_private);
        let (inner, tasks) = parts::assemble(self, &handles, &raft, opened, vote_guard);
        if let Err(refusal) = check_at_start(&inner).await {
            // The refusal matters more than a failure to stop cleanly.
            let _ = raft.shutdown().await;
            return Err(refusal);
        }

        // The connections of a port that must close never get to Raft or the data. A private member's come from its own user.
        let new_context = || peers::context(&handles, &inner, vote_guard);
        if inner.gate.verdict() == Verdict::Open || is_private {
            context.get_or_init(new_context);
        } else {
            inner.gate.close();
        }
        if !is_simulated() {
            listeners::warn_about_plaintext(&inner.base.config, inner.gate.bound_address());
        }
        if !protection::is_protected(&inner.base.config) || is_private {
            let (gate, context) = (inner.gate.clone(), Arc::new(OnceLock::from(new_context())));
            inner.base.lifecycle.spawn_finite("peer port", async move {
                gate.follow(is_private, |incoming| port.serve(incoming, context.clone())).await;
            });
        }

        if let Some(members) = first_members {
            initialize(&inner.identity, &raft, members).await?;
        }
        tasks.start(&inner.base.lifecycle);
        if has_voted && inner.leases.is_lone_store() {
            link.abandoned.run_until_cancelled(overdue::catch_up(&inner)).await;
        }

        info!(id = inner.base.config.id, cluster_id, "member started");
        Ok(Node::trusted(inner))
    }

    /// Waits until the member's cluster exists.
    async fn await_cluster(&self, is_restored: bool, link: &StartLink) -> Result<Founded, StartError> {
        let founding = Lifecycle::default();
        self.listen_for_former_cluster(&founding).await;

        let founded = tokio::select! {
            founded = self.own_identity.await_cluster(&self.env, is_restored, &link.activity) => founded,
            failure = self.lifecycle.failure() => Err(Error::Stopped(failure.reason).into()),
            () = link.abandoned.cancelled() => Err(Error::ShuttingDown.into()),
        };

        founding.stop();
        founding.stopped().await;
        founded
    }

    /// Opens the port of a private member while it founds a cluster. It may have had peers and lost its data, which only
    /// their calls can show. These connections never lead to Raft or to the data.
    async fn listen_for_former_cluster(&self, founding: &Lifecycle) {
        let address = listeners::peer_listener(&self.config);
        let (_, has_started) = self.identity.cluster();
        if !self.is_private || has_started || address == listeners::ANY_PORT {
            return;
        }

        if let Ok(listener) = self.env.net().listen(address).await {
            let port = PeerPort {
                id: self.config.id,
                env: self.env.clone(),
                tls: None,
                lifecycle: founding.clone(),
                connections: no_connections(),
                bootstrap: self.own_identity.clone(),
                cluster_id: self.identity.cluster_id(),
            };
            port.serve::<NodeHandler>(listener.incoming, Arc::default());
        }
    }

    fn base(&self, cluster_id: ClusterId) -> Arc<Base> {
        Arc::new(Base {
            config: self.config.clone(),
            env: self.env.clone(),
            cluster_id,
            lifecycle: self.lifecycle.clone(),
            stages: Arc::default(),
            measures: Measures::default(),
            tracer: self.start_tracing(cluster_id),
            first_tick: Instant::now(),
        })
    }

    /// Returns whether this member is about to found a cluster with restored data. Fails if the configured
    /// members differ from those that the backup was restored for. Any extra members would appear to belong
    /// to the cluster without taking part in it.
    fn check_restored_members(&self) -> Result<bool, StartError> {
        if self.identity.identity().is_none_or(|own| own.initialized) {
            return Ok(false);
        }
        let unreadable =
            |error| self.dir.cannot("read the restored data in", &self.dir.join("snapshots"), error);
        let newest = SnapshotStore::open(self.dir.join("snapshots")).and_then(|snapshots| snapshots.newest());
        let Some(restored) = newest.map_err(unreadable)? else { return Ok(false) };
        let restored = restored.read_meta().map_err(unreadable)?.last_membership;
        let nodes = restored.membership().nodes().map(|(id, peer)| (*id, Peer { format: 0, ..peer.clone() }));
        let (restored, configured) = (nodes.collect::<BTreeMap<_, _>>(), founding_members(&self.config));
        // In a single-member cluster, the member may have changed its addresses since the restore. It will
        // announce the new ones.
        let is_alone = restored.len() == 1 && restored.keys().eq(configured.keys());
        if is_alone || restored == configured {
            return Ok(true);
        }
        Err(StartCause::Other.because(format!(
            "the data was recovered or restored for the members `{}`, but the configuration has `{}`: start with \
             the former, and let further members join. Or restore the backup again with this configuration, into \
             an empty data directory",
            as_flags(&restored),
            as_flags(&configured),
        )))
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

    /// Returns the vote guard: how long this member must refrain from voting after a restart. The leader's
    /// lease relies on followers promising not to vote for a while, and a restarted member has forgotten when
    /// it last made that promise (hazard H2 in ADR 0002). `promise` is the longest promise that it may have
    /// made. No guard is needed if the member has never voted or is the only voter.
    async fn vote_guard(
        &self,
        has_voted: bool,
        promise: Duration,
        raft: &Raft<Applier>,
    ) -> Result<Duration, StartError> {
        // Neither membership is conclusive on its own: the latest one may be rolled back, and the committed
        // one known to this member may be out of date. If this member is the only voter in both, no other
        // member can be the leader.
        let own_id = self.config.id;
        let is_alone = raft.with_raft_state(move |state| {
            let (committed, last) = (state.membership_state.committed(), state.membership_state.effective());
            [committed, last].iter().all(|members| members.membership().voter_ids().eq([own_id]))
        });
        let is_alone = is_alone.await.map_err(|fatal| StartCause::Other.because(format!("raft: {fatal}")))?;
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
    ) -> Result<Raft<Applier>, StartError> {
        let settings = settings(&self.config).map_err(|error| StartCause::Settings.of(error))?;
        let settings = openraft::Config { enable_elect: !has_voted, ..settings };
        let lifecycle = self.lifecycle.clone();
        let on_panic = move |reason: &str| lifecycle.fail(&format!("raft panicked: {reason}"));
        let raft = Raft::new(self.config.id, Arc::new(settings), network, log, applier);
        reporting_panics(on_panic, raft)
            .await
            .map_err(|fatal| self.dir.explain_report(Failure::of(&fatal).within("raft")))
    }

    async fn recover(&self, progress: &Progress) -> Result<RecoveredState, StartError> {
        let (stores, config, dir) = (self.stores.clone(), self.config.clone(), self.dir.clone());
        let identity = self.identity.identity();
        let identity = identity.ok_or_else(|| Error::NotReady("it has no identity".to_owned()))?;

        let steps = progress.clone();
        let recovering =
            blocking(move || recover(&*stores, &config, &dir, &identity, &|step| steps.set_step(step)));
        let recovered = progress
            .logged(recovering)
            .await
            .unwrap_or_else(|panic| Err(DataError::Unrecoverable(format!("recovery failed: {panic}"))));

        match &recovered {
            Ok(_) => self.identity.record_lost_entry(None)?,
            Err(DataError::LostEntries { entry: Some(entry), .. }) => {
                self.identity.record_lost_entry(Some(*entry))?
            }
            Err(_) => {}
        }
        recovered.map_err(|error| error.explain(self.dir.path()))
    }
}

/// Fails if the member must not run, although its data is intact.
async fn check_at_start(inner: &Inner) -> Result<(), StartError> {
    if inner.gate.verdict() == Verdict::Exposed {
        return Err(blame_setting(inner.gate.explain()).into());
    }
    inner.identity_monitor.check_at_start().await
}

/// Initializes Raft on the founder of a new cluster. Its first Raft messages initialize the other members.
async fn initialize(
    identity: &IdentityFile,
    raft: &Raft<Applier>,
    members: BTreeMap<NodeId, Peer>,
) -> Result<(), StartError> {
    match raft.initialize(members).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => identity.record_initialized(),
        Err(error) => {
            Err(identity.dir().explain_report(Failure::of(&error).within("cannot initialize raft")))
        }
    }
}

/// Opens the audit log. A failure is the setting's fault, unless it can pass: a disk gets space, and a named pipe
/// a reader.
fn open_audit_log(config: &Config) -> Result<Option<Arc<AuditLog>>, StartError> {
    let path = &config.audit_log;
    AuditLog::configured(config).map_err(|error| {
        let is_barred = matches!(
            error.kind(),
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotFound
        );
        let advice = path.parent().filter(|_| is_barred).and_then(sandbox::advice);
        let advice = advice.as_deref().unwrap_or("name a file in a directory that this user can write to");
        let why = format!("audit_log: cannot open {}: {error}: {advice}", path.display());

        let is_pipe = path.metadata().is_ok_and(|file| file.file_type().is_fifo());
        if is_pipe || is_full(error.kind()) {
            StartCause::Other.because(why).with_origin(IoOrigin(error))
        } else {
            StartError::from(blame_setting(why)).with_origin(IoOrigin(error))
        }
    })
}

/// Lists members as they are written on the command line.
fn as_flags(members: &BTreeMap<NodeId, Peer>) -> String {
    let flag =
        |(id, peer): (&NodeId, &Peer)| format!("--member {id}={},{}", peer.peer_addr, peer.client_addr);
    members.iter().map(flag).collect::<Vec<_>>().join(" ")
}
