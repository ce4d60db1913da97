//! A simulated member: its disk and clock, which survive a crash, and each run of its host.

mod copy;
mod lease_model;
mod stray;
mod watched_log;

use std::{
    collections::{BTreeMap, VecDeque},
    path::{Path, PathBuf},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak, atomic::Ordering},
    time::Duration,
};

use quorate::{Config, Node, server};
use quorate_common::env::{self, Env, Net, pausable};
use quorate_config::MemberAddr;
use quorate_store::log::RaftLog;
use quorate_types::{CallOptions, Error, LogId, MemberChange, MemberRole};
use tokio::{runtime::Handle, sync::Notify, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use self::watched_log::WatchedLog;
pub use self::{
    copy::{COPY, MemberCopy, copy_files},
    stray::Stray,
};
use super::{
    Layout, SimClock, SimNet, World,
    disk::{Flip, Loss, Lost, SimDisk, SimStores},
};

/// Interval at which a member's status is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(40);

/// How long a member may keep running after its disk has failed.
const FAIL_STOP: Duration = Duration::from_millis(500);

/// Number of status polls between two comparisons of the state hash.
const HASH_EVERY: u32 = 12;

/// Timers leap ahead in steps of this size, so that the tasks they wake can run between steps.
const LEAP: Duration = Duration::from_millis(50);
const LEAP_INTERVAL: Duration = Duration::from_millis(4);

const PEER_PORT: u32 = 7501;

pub struct Member {
    pub id: u64,
    pub disk: Arc<SimDisk>,
    pub clock: Arc<SimClock>,
    layout: Layout,
    /// Whether the member uses wide-area network timings. This is true for even-numbered seeds.
    pub wide: bool,
    dir: PathBuf,
    world: OnceLock<Weak<World>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    incarnation: u32,
    /// Whether the member has a fault that lasts until the end of the run.
    is_broken_for_good: bool,
    /// When the last fault ends that can keep the member from answering its leader.
    silenced_until: Duration,
    node: Option<Node>,
    /// The runtime of the member's host.
    runtime: Option<Handle>,
    log: Option<Arc<dyn RaftLog>>,
    /// The highest index that this run of the member has reported as committed. It is reset on restart,
    /// so that the recovered log is checked again.
    reported: Option<u64>,
    term: u64,
    leave: Arc<Notify>,
    hand_over: Arc<Notify>,
    /// Whether the member has refused to start because of its disk.
    refuses: bool,
    leap: Duration,
    promise: Option<Duration>,
    index_bytes_max: Option<u64>,
    adjustment: Option<Adjustment>,
    /// How the member joins, or `None` if it has not been admitted.
    admitted: Option<Admission>,
    /// Whether the member's node has ever started.
    started: bool,
    /// Whether the member has ever applied an entry.
    has_applied: bool,
    /// Whether the member was ready when its status was last polled.
    ready: bool,
    removed: bool,
    /// When the member's host first ran, if the member is not a founder.
    joined: Option<Duration>,
    /// Set once the member's data is lost. Its next run is that of a stray.
    stray: Option<Stray>,
    /// Whether the member has run as a stray. Its host then stays idle.
    retired: bool,
    /// Whether the member gets a new peer address on every start.
    moves: bool,
    /// The peers' addresses that the operator has added to the settings.
    peer_dial: BTreeMap<u64, String>,
    /// Pending membership changes, each with its `force` flag.
    changes: VecDeque<(MemberChange, bool)>,
    change: Arc<Notify>,
}

/// A change to a member's settings.
type Adjustment = Box<dyn Fn(&mut Config) + Send>;

#[derive(Clone, Copy)]
struct Admission {
    learner: bool,
    replaces: u64,
}

impl Member {
    pub fn new(id: u64, layout: Layout, seed: u64, dir: &Path) -> Arc<Member> {
        Arc::new(Member {
            id,
            disk: Arc::new(SimDisk::new(seed ^ (id << 32))),
            clock: Arc::default(),
            layout,
            wide: seed.is_multiple_of(2),
            dir: dir.join(id.to_string()),
            world: OnceLock::new(),
            state: Mutex::default(),
        })
    }

    /// Connects the member to the world. Must be called before the simulation starts.
    pub fn enter(&self, world: &Arc<World>) {
        let _ = self.world.set(Arc::downgrade(world));
    }

    fn world(&self) -> Option<Arc<World>> {
        self.world.get()?.upgrade()
    }

    /// The name of the member's host.
    pub fn name(&self) -> String {
        format!("n{}", self.id)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The running node, once it has started.
    pub fn node(&self) -> Option<Node> {
        self.state().node.clone()
    }

    /// Runs a task on the member's host, as a program that embeds it would. `None` if the member is down.
    pub fn spawn<F>(&self, task: impl FnOnce(Node) -> F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let runtime = self.state().runtime.clone()?;
        Some(runtime.spawn(task(self.node()?)))
    }

    /// The term of the member's last vote, whether or not that is on its disk yet.
    pub fn voted_term(&self) -> Option<u64> {
        let log = self.state().log.clone()?;
        Some(log.state().vote?.term)
    }

    fn last_index(&self) -> Option<u64> {
        let log = self.state().log.clone()?;
        Some(log.state().last?.index)
    }

    /// Asks the member to shut down.
    pub fn leave(&self) {
        self.state().leave.notify_one();
    }

    /// Stops the member's process, as SIGSTOP does. Its clocks keep running. A crash ends the pause.
    pub fn pause(&self) {
        if let Some(runtime) = &self.state().runtime {
            env::pause(runtime.id());
        }
    }

    pub fn resume(&self) {
        if let Some(runtime) = &self.state().runtime {
            env::resume(runtime.id());
        }
    }

    /// Asks the member to transfer leadership, if it is the leader.
    pub fn hand_over(&self) {
        self.state().hand_over.notify_one();
    }

    /// Asks the member to change the membership. `force` skips the preflight check.
    pub fn change(&self, change: MemberChange, force: bool) {
        let mut state = self.state();
        state.changes.push_back((change, force));
        state.change.notify_one();
    }

    /// Whether the member runs, and believes that it is the leader.
    pub fn leads(&self) -> bool {
        let listed = self.node().map(|node| node.members()).unwrap_or_default();
        listed.iter().any(|listed| listed.id == self.id && listed.is_leader)
    }

    pub fn break_for_good(&self) {
        self.state().is_broken_for_good = true;
    }

    pub fn is_broken_for_good(&self) -> bool {
        self.state().is_broken_for_good
    }

    /// Records that a fault can keep the member from answering its leader until `end`.
    pub fn silence_until(&self, end: Duration) {
        let mut state = self.state();
        state.silenced_until = state.silenced_until.max(end);
    }

    pub fn silenced_until(&self) -> Duration {
        self.state().silenced_until
    }

    /// Gives the member a new peer address on every subsequent start.
    pub fn start_moving(&self) {
        self.state().moves = true;
    }

    /// Sets the address at which this member dials `peer`, effective on the next start. Returns whether it is new.
    pub fn dial(&self, peer: u64, addr: &str) -> bool {
        self.state().peer_dial.insert(peer, addr.to_owned()).as_deref() != Some(addr)
    }

    /// The peer address for the current run.
    pub fn peer_addr(&self) -> String {
        let state = self.state();
        format!("n{}:{}", self.id, PEER_PORT + if state.moves { state.incarnation } else { 0 })
    }

    /// Allows the member to join the cluster on its next start.
    pub fn admit(&self, learner: bool, replaces: u64) {
        self.state().admitted = Some(Admission { learner, replaces });
    }

    /// Whether the member is a founder or has been allowed to join.
    pub fn is_admitted(&self) -> bool {
        self.id <= self.layout.founders || self.state().admitted.is_some()
    }

    /// Whether the member's id can no longer change. A member that is removed before Raft has run on it
    /// rejoins with a new id. The simulation must avoid that, because the invariants assume that a
    /// member's id equals its host number.
    pub fn has_final_id(&self) -> bool {
        self.state().has_applied
    }

    pub fn has_started(&self) -> bool {
        self.state().started
    }

    /// Whether the member lists itself as a voter.
    pub fn is_voter(&self) -> bool {
        let listed = self.node().map(|node| node.members()).unwrap_or_default();
        listed.iter().any(|listed| listed.id == self.id && listed.voter)
    }

    /// Whether the member has restarted and is ready. Another host cannot tell from the member's status: a
    /// restart sets back the timers of a host, so that its last contact with a quorum seems long ago.
    pub fn is_ready_after_restart(&self) -> bool {
        let state = self.state();
        state.incarnation > 1 && state.ready
    }

    /// When the member began to join. `None` for a founder.
    pub fn joined(&self) -> Option<Duration> {
        self.state().joined
    }

    /// Replaces the disk of a member that is down. The member must refuse its next start.
    pub fn make_stray(&self, stray: Stray) {
        self.state().stray = Some(stray);
    }

    /// Whether the member's run as a stray has ended.
    pub fn is_retired(&self) -> bool {
        self.state().retired
    }

    /// Flips a bit on the disk while the member is down. Returns false if there was nothing to
    /// damage.
    pub fn flip(&self, what: Flip) -> bool {
        self.disk.flip(what, &self.dir)
    }

    /// Whether the member is out of the cluster because it was removed, has lost its data, refuses to start on a
    /// damaged disk, or has not joined yet.
    pub fn is_gone(&self) -> bool {
        let state = self.state();
        state.removed
            || state.stray.is_some()
            || (state.refuses && self.disk.is_damaged())
            || !state.started && self.id > self.layout.founders
    }

    /// Moves the member's timers ahead by `by`, in steps. This has the same effect as suspending
    /// the other members.
    pub fn leap(&self, by: Duration) {
        self.state().leap += by;
    }

    /// Sets how long the member refuses to vote for another candidate, effective on the next start. `None`
    /// selects the default.
    pub fn set_promise(&self, promise: Option<Duration>) {
        self.state().promise = promise;
    }

    /// Sets the member's limit on its index, effective on the next start.
    pub fn set_index_bytes_max(&self, bytes: u64) {
        self.state().index_bytes_max = Some(bytes);
    }

    /// Changes the member's settings, effective on the next start.
    pub fn adjust_config(&self, adjust: impl Fn(&mut Config) + Send + 'static) {
        self.state().adjustment = Some(Box::new(adjust));
    }

    /// Simulates a power failure. Call it just before crashing the host. Returns what the log has
    /// lost.
    pub fn crash(&self, loss: Loss) -> Lost {
        let mut state = self.state();
        (state.node, state.log, state.runtime) = (None, None, None);
        drop(state);
        self.disk.crash(loss)
    }

    /// Builds the member's configuration, with tiny thresholds so that snapshots and purges are frequent.
    fn config(&self) -> Config {
        let addr = |id: u64| MemberAddr { peer: format!("n{id}:{PEER_PORT}"), client: client_addr(id) };
        let default = self.timings();
        let founders = (1..=self.layout.founders).map(|id| (id, addr(id)));
        // A sole founder may be gone, so a member that joins its cluster also asks the earlier ones.
        let known = if self.layout.founders == 1 { self.id - 1 } else { self.layout.founders };
        let identity = match self.state().admitted {
            None => Config { id: self.id, members: founders.collect(), ..default.clone() },
            Some(Admission { learner, replaces }) => Config {
                join: (1..=known).map(|id| addr(id).peer).collect(),
                learner,
                replace: replaces,
                advertise_client: client_addr(self.id),
                ..default.clone()
            },
        };
        let State { promise, index_bytes_max, .. } = *self.state();
        let peer_dial = self.state().peer_dial.clone();
        let mut config = Config {
            peer_dial,
            data_dir: self.dir.clone(),
            advertise_peer: self.peer_addr(),
            snapshot_log_bytes: 4 << 10,
            log_entries_kept: 8,
            free_bytes_min: 2,
            // The members differ, so each run also finds out which of them sets the limit.
            index_bytes_max: index_bytes_max.unwrap_or((self.id % 3 + 1) << 28),
            peer_network_trusted: true,
            token_ttl: Duration::from_secs(15),
            local_reads: self.layout.local_reads.includes(self.id),
            staleness_interval: Duration::from_millis(400),
            election_timeout_max: promise.unwrap_or(default.election_timeout_max),
            ..identity
        };
        if let Some(adjust) = &self.state().adjustment {
            adjust(&mut config);
        }
        config
    }

    /// The member's clock, its network to the other members, and random numbers.
    fn env(&self) -> Env {
        let net = SimNet::limited_to(self.layout.bandwidth);
        Env::new(self.clock.clone(), Arc::new(net), Arc::new(env::random))
    }

    fn timings(&self) -> Config {
        let default = Config::default();
        if !self.wide {
            return default;
        }
        Config {
            heartbeat: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(1000),
            ..default
        }
    }

    fn saw_commit(&self, log: &dyn RaftLog, upto: LogId) {
        let Some(world) = self.world() else { return };
        let known = {
            let mut state = self.state();
            let known = state.reported;
            if known > Some(upto.index) {
                world.trace.violation(format!(
                    "monotonic: n{} commits index {} after {known:?}",
                    self.id, upto.index
                ));
            }
            state.reported = known.max(Some(upto.index));
            known
        };
        world.ledger.committed(&world, self.id, log, known, upto);
    }
}

/// The address at which a member serves clients.
pub fn client_addr(id: u64) -> String {
    format!("n{id}:7401")
}

/// Runs a member from its start to its shutdown or failure.
pub async fn host(member: Arc<Member>) -> turmoil::Result {
    let Some(world) = member.world() else { return Ok(()) };
    if !member.is_admitted() || member.is_retired() {
        return std::future::pending().await;
    }
    let stray = member.state().stray;
    if let Some(stray) = stray {
        stray::run(&world, &member, stray).await?;
        member.state().retired = true;
        return Ok(());
    }
    let leave = {
        let mut state = member.state();
        (state.incarnation, state.ready) = (state.incarnation + 1, false);
        state.joined = state.joined.or(state.admitted.map(|_| super::now()));
        world.trace.event(&member.name(), format!("starts, incarnation {}", state.incarnation));
        (state.leave, state.hand_over, state.reported) = (Arc::default(), Arc::default(), None);
        state.leave.clone()
    };
    let rebuilt = member.disk.generations().set_aside_count();
    tokio::spawn(member.disk.clone().run());
    tokio::spawn(leap(member.clone()));
    let (watching, env) = (member.clone(), member.env());
    let watch = move |log: Arc<dyn RaftLog>| -> Arc<dyn RaftLog> {
        let watched = Arc::new(WatchedLog { log, member: watching.clone() });
        watching.state().log = Some(watched.clone());
        watched
    };
    let stores = Arc::new(SimStores { disk: member.disk.clone(), watch });
    let mut started = Node::start_on(stores.clone(), env.clone(), member.config()).await;
    if started.as_ref().is_err_and(cannot_replace) {
        member.admit(false, 0);
        started = Node::start_on(stores, env.clone(), member.config()).await;
    }
    let node = match started {
        Ok(node) => node,
        Err(error) => {
            does_not_start(&world, &member, &error);
            return Ok(());
        }
    };
    if member.state().moves {
        world.cover("member moved");
    }
    if member.disk.has_lost_entries() {
        world.cover("started without its synced entries");
    }
    if member.disk.generations().set_aside_count() > rebuilt {
        world.cover("state rebuilt");
    }
    {
        let mut state = member.state();
        (state.node, state.refuses, state.started) = (Some(node.clone()), false, true);
        state.runtime = Some(Handle::current());
    }
    lease_model::follow(&member, &node);
    let observing = tokio::spawn(pausable(observe(member.clone(), node.clone())));
    tokio::spawn(pausable(transfer(member.clone(), node.clone())));
    tokio::spawn(pausable(change_members(member.clone(), node.clone())));
    serve(&world, &member, &node, &leave).await?;
    observing.abort();
    member.state().node = None;
    Ok(())
}

/// Serves clients until the node fails, or has shut down because `leave` was notified.
async fn serve(world: &World, member: &Member, node: &Node, leave: &Notify) -> turmoil::Result {
    let (listening, stop) =
        (SimNet::default().listen(client_addr(member.id)).await?, CancellationToken::new());
    let mut serving = pin!(server::serve_clients(node.clone(), None, listening.incoming, stop.cancelled()));
    tokio::select! {
        () = &mut serving => {}
        why = node.failed() => match node.is_removed() {
            true => was_removed(world, member),
            false => has_failed(world, member, &why),
        },
        () = leave.notified() => {
            world.trace.event(&member.name(), "is asked to shut down");
            // Like `quorate serve`, the member drains its connections while the node shuts down.
            stop.cancel();
            let (ended, ()) = tokio::join!(node.shutdown(), serving);
            world.cover("graceful shutdown");
            world.trace.event(&member.name(), format!("has shut down: {ended:?}"));
        }
    }
    Ok(())
}

/// Whether a join was refused because the member to replace is gone, is not a voter, or is already being
/// replaced.
fn cannot_replace(error: &Error) -> bool {
    match error {
        Error::Start(failed) => {
            let why = failed.to_string();
            why.contains("only a voter can") || why.contains("already replacing")
        }
        other => matches!(other, Error::MemberNotFound(_)),
    }
}

/// Records a refused start. It is a violation unless the disk is damaged, broken or full.
fn does_not_start(world: &World, member: &Member, error: &Error) {
    // The path differs between processes, and would change the trace.
    let what = format!("does not start: {error}").replace(&*member.dir.to_string_lossy(), "its directory");
    match member.disk.is_unhealthy() {
        _ if matches!(error, Error::Removed(_)) => was_removed(world, member),
        true => {
            member.state().refuses = true;
            world.cover("start refused");
            world.trace.event(&member.name(), what);
        }
        false => world.trace.violation(format!("n{} {what}", member.id)),
    }
}

fn was_removed(world: &World, member: &Member) {
    member.state().removed = true;
    world.cover("member removed");
    world.trace.event(&member.name(), "was removed from the cluster");
}

/// Executes the membership changes queued by [`Member::change`].
async fn change_members(member: Arc<Member>, node: Node) {
    let change = member.state().change.clone();
    while let Some(world) = member.world() {
        let Some((next, force)) = member.state().changes.pop_front() else {
            change.notified().await;
            continue;
        };
        let options = CallOptions { timeout: Some(Duration::from_secs(3)), ..CallOptions::default() };
        let changed = node.change_members(next.clone(), force, options).await.map(|changed| changed.id);
        world.cover(if changed.is_ok() { "members changed" } else { "members not changed" });
        world.trace.event(&member.name(), format!("{next:?}: {changed:?}"));
    }
}

/// Records a failed member. It is a violation unless its disk has failed.
fn has_failed(world: &World, member: &Member, why: &str) {
    let what = format!("has failed: {why}").replace(&*member.dir.to_string_lossy(), "its directory");
    match member.disk.is_broken() || member.disk.has_lost_entries() {
        true => {
            world.cover("fail-stop");
            world.trace.event(&member.name(), what);
        }
        false => world.trace.violation(format!("n{} {what}", member.id)),
    }
}

/// Transfers leadership whenever [`Member::hand_over`] is called.
async fn transfer(member: Arc<Member>, node: Node) {
    let hand_over = member.state().hand_over.clone();
    while let Some(world) = member.world() {
        hand_over.notified().await;
        match node.transfer_leadership().await {
            Err(Error::NotLeader { .. }) => {}
            done => {
                world.cover(if done.is_ok() { "transfer ok" } else { "transfer failed" });
                world.trace.event(&member.name(), format!("leadership transfer: {done:?}"));
            }
        }
    }
}

/// Advances the host's timers whenever [`Member::leap`] is called.
async fn leap(member: Arc<Member>) {
    loop {
        tokio::time::sleep(LEAP_INTERVAL).await;
        let step = {
            let mut state = member.state();
            let step = state.leap.min(LEAP);
            state.leap -= step;
            step
        };
        if !step.is_zero() {
            tokio::time::advance(step).await;
        }
    }
}

/// Observes a member's status, and checks that its term, commit index and applied index never decrease.
async fn observe(member: Arc<Member>, node: Node) {
    let (mut seen, mut polls) = (None, 0);
    let (mut commit, mut applied) = (0, 0);
    while let Some(world) = member.world() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let status = node.status().await;
        let now = (status.role, status.header.term, status.leader_id);
        if seen.replace(now) != Some(now) {
            let leader = status.leader_id.map_or("no member".to_owned(), |id| format!("n{id}"));
            let what = format!("{:?} in term {}, led by {leader}", status.role, status.header.term);
            world.trace.event(&member.name(), what);
            let log = member.state().log.clone();
            if let (MemberRole::Leader, Some(log)) = (status.role, log)
                && node.is_leader()
            {
                world.ledger.record_leader(member.id, status.header.term, &*log);
            }
        }
        if member.disk.refused().is_some_and(|since| super::now() > since + FAIL_STOP) {
            world.trace.violation(format!(
                "fail-stop: n{} is still running although its disk has failed",
                member.id
            ));
        }
        // No simulated store is large enough for its history to fill a disk. Only the runs that set `history_kept_min` fill
        // an index with history.
        let early_compactions = node.member().measures().early_compactions.load(Ordering::Relaxed);
        if early_compactions > 0 && node.config().history_kept_min.is_none() {
            world.trace.violation(format!("remedies: n{} has discarded history without need", member.id));
        }
        let term = std::mem::replace(&mut member.state().term, status.header.term);
        let went_back = [
            ("term", status.header.term < term),
            ("commit", status.commit_index < commit),
            ("applied", status.header.applied_index < applied),
        ];
        for (what, _) in went_back.into_iter().filter(|(_, went_back)| *went_back) {
            world.trace.violation(format!("monotonic: {what} went backwards on n{}", member.id));
        }
        member.state().ready = status.ready;
        member.state().has_applied |= status.header.applied_index > 0;
        (commit, applied) = (status.commit_index, status.header.applied_index);
        polls += 1;
        if polls % HASH_EVERY == 0 {
            compare(&world, member.id, &node).await;
        }
    }
}

/// Compares a member's state hash with those of the other members. Returns its applied index.
pub async fn compare(world: &World, id: u64, node: &Node) -> Option<u64> {
    let state = node.state_hash(0).await.ok()?;
    let hash = format!("{:032x} {:032x}", state.hash, state.leases_hash);
    world.ledger.state(id, state.header.applied_index, hash);
    Some(state.header.applied_index)
}
