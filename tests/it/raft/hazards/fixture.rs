//! Fixtures for a single Raft member: a disk that the test syncs manually, and peers that
//! acknowledge everything.

use std::{collections::BTreeMap, future::Future, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use openraft::{
    OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
    storage::{IOFlushed, RaftLogStorage},
};
use quorate_common::env::Env;
use quorate_config::{Config, MemberAddr};
use quorate_raft::{
    health::Health,
    log_store::LogStore,
    peers::Peers,
    promises::Promises,
    read_lease::ReadLeases,
    settings::settings,
    snapshots::SnapshotStore,
    state_machine::{Applier, CommitSink},
    types::{Entry, EntryPayload, Membership, Peer, RaftLogId, Snapshot, TypeConfig, Vote},
};
use quorate_store::{
    log::{self, Disk, Queue},
    state::{Committed, StateMachine, StateReader, View},
    storage::{Generations, MemoryGenerations},
};
use tempfile::TempDir;

use crate::support::ports;

/// How long a test watches for something that must not happen.
pub const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// Size of the cache for decoded entries.
const CACHE_BYTES: usize = 1 << 20;

/// The configuration of member 1 in a cluster of three, with short election timeouts. Nothing listens on the
/// other members' addresses.
pub fn config() -> Config {
    let addr = |id| (id, MemberAddr { peer: ports::free_addr(), client: String::new() });
    Config {
        id: 1,
        members: (1..=3).map(addr).collect(),
        heartbeat: Duration::from_millis(20),
        election_timeout_min: Duration::from_millis(60),
        election_timeout_max: Duration::from_millis(120),
        lease_margin: Duration::from_millis(10),
        ..Config::default()
    }
}

/// The configured members in openraft's representation.
pub fn peers(config: &Config) -> BTreeMap<u64, Peer> {
    let peer =
        |(id, addr): (&u64, &MemberAddr)| (*id, Peer { peer_addr: addr.peer.clone(), ..Peer::default() });
    config.members.iter().map(peer).collect()
}

/// The leases of a member that holds none, and has granted none.
pub fn read_leases(config: &Config) -> Arc<ReadLeases> {
    Arc::new(ReadLeases::new(Env::real(), config))
}

pub fn health(config: &Config) -> Arc<Health> {
    Arc::new(Health::new(config))
}

/// An empty record of the other members' lease promises.
pub fn promises(config: &Config) -> Arc<Promises> {
    Arc::new(Promises::new(config.promise()))
}

/// An empty record of the other members.
pub fn followers(config: &Config) -> Arc<Peers> {
    Arc::new(Peers::new(config))
}

/// The openraft settings that the node uses, including its protections against the hazards.
pub fn protected(config: &Config) -> openraft::Config {
    settings(config).expect("valid settings")
}

/// An entry without a payload.
pub fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: RaftLogId::new_term_index(term, index), payload: EntryPayload::Blank }
}

/// The first entry of every log, which holds the membership.
pub fn bootstrap(config: &Config) -> Entry {
    let voters = config.members.keys().copied().collect();
    let membership = Membership::new(vec![voters], peers(config)).expect("a valid membership");
    Entry { log_id: RaftLogId::new_term_index(0, 0), payload: EntryPayload::Membership(membership) }
}

/// Returns a disk with a durable vote and two durable entries. The second entry is from the vote's term.
pub async fn disk_with(config: &Config, vote: log::Vote) -> Disk {
    let disk = Disk::default();
    let (log, driver) = disk.open();
    log.save_vote(vote, Box::new(|_| ())).expect("a vote");
    let mut store = LogStore::new(log, CACHE_BYTES);
    let entries = [bootstrap(config), blank(vote.term, 1)];
    store.append(entries, IOFlushed::noop()).await.expect("entries");
    driver.pump(usize::MAX);
    disk
}

pub fn log_store(log: Arc<dyn log::RaftLog>) -> LogStore {
    LogStore::new(log, CACHE_BYTES)
}

pub fn empty_log() -> LogStore {
    log_store(Disk::default().open().0)
}

/// Ignores all commits.
struct IgnoreCommits;

impl CommitSink for IgnoreCommits {
    fn committed(&self, _: Committed, _: &View, _: tokio::time::Instant) {}

    fn replaced(&self, _: &View) {}
}

/// A member's state machine and snapshots.
pub struct Machine {
    pub applier: Applier,
    pub state: StateReader,
    pub snapshots: Arc<SnapshotStore>,
    pub dir: TempDir,
}

impl Machine {
    /// An empty state machine. Its applier waits until `log` is durable.
    pub fn new(log: &LogStore) -> Machine {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let home = Arc::new(MemoryGenerations::default());
        let machine = StateMachine::open(home.open_current().expect("an engine")).expect("an empty state");
        let snapshots = Arc::new(SnapshotStore::open(dir.path().join("snapshots")).expect("a directory"));
        let state = machine.reader();
        let applier = Applier::new(machine, home, log.clone(), snapshots.clone(), Box::new(IgnoreCommits));
        Machine { applier, state, snapshots, dir }
    }
}

/// Runs `work` while syncing the disk continuously.
pub async fn while_syncing<T>(disk: &Queue, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        disk.pump(usize::MAX);
        if let Ok(done) = tokio::time::timeout(Duration::from_millis(1), &mut work).await {
            return done;
        }
    }
}

/// Peers that grant every vote and acknowledge every append immediately. They form a quorum on their own, so
/// entries commit before this member has synced them. `S` is the state machine's snapshot type; no snapshot
/// is ever sent.
pub struct AgreeingPeers<S>(PhantomData<fn() -> S>);

impl<S> AgreeingPeers<S> {
    pub fn new() -> Self {
        AgreeingPeers(PhantomData)
    }
}

impl<S: OptionalSend + 'static> RaftNetworkFactory<TypeConfig> for AgreeingPeers<S> {
    type Network = Self;

    async fn new_client(&mut self, _target: u64, _peer: &Peer) -> Self {
        AgreeingPeers::new()
    }
}

impl<S: OptionalSend + 'static> RaftNetworkV2<TypeConfig> for AgreeingPeers<S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        Ok(Ok(rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(VoteResponse::new(rpc.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _vote: Vote,
        _snapshot: Snapshot<S>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(StreamingError::Unreachable(Unreachable::from_string("these peers accept no snapshots")))
    }
}
