//! Hazard H3 in `docs/adr/0002-openraft.md`: entries that are committed in memory are neither
//! served nor acknowledged before they are on this member's disk.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
};

use openraft::{
    raft::AppendEntriesRequest,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
};
use quorate_client::pb::v1::{ChangeMembersRequest, ChangeMembersResponse};
use quorate_common::env::Env;
use quorate_raft::{
    envelope::Envelope,
    log_store::LogStore,
    network::Network,
    peer_clients::LeaseTime,
    peer_clients::PeerClients,
    service::{BootstrapHandler, LeaderHandler, PeerContext, PeerService, ReadIndexHandler, Refusals},
    snapshots::SnapshotFile,
    space::{DiskSpace, FreeSpace},
    state_machine::Applier,
    types::{Peer, Proposal, Raft, RaftLogId, Vote},
    wire::{
        CompareRequest, Fingerprint, IdentifyReply, JoinReply, JoinRequest, LeaseRequest, ProposeRequest,
        ReadIndexRequest, peer_server::PeerServer,
    },
};
use quorate_store::{
    log::{Disk, Queue},
    state::{Applied, Caller, Operation},
};
use quorate_types::{CallOptions, Error, LogId, NodeId, Put};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{
    fixture::{
        AgreeingPeers, Machine, QUIET_PERIOD, blank, bootstrap, config, followers, log_store, peers,
        promises, protected, read_leases, while_syncing,
    },
    snapshots::{Image, PeerCaller},
};
use crate::{raft::openraft_suite::Machine as Toy, support::SOON};

/// A write that the other members have committed, while the leader's own disk has not synced it.
struct UnsyncedWrite {
    answer: JoinHandle<bool>,
    disk: Arc<Queue>,
    log: LogStore,
}

impl UnsyncedWrite {
    async fn on<M>(log: LogStore, disk: Arc<Queue>, machine: M) -> UnsyncedWrite
    where
        M: RaftStateMachine<quorate_raft::types::TypeConfig>,
    {
        let config = config();
        let settings = Arc::new(protected(&config));
        let network = AgreeingPeers::<M::SnapshotData>::new();
        let raft = Raft::<M>::new(1, settings, network, log.clone(), machine).await.expect("raft");
        while_syncing(&disk, async {
            raft.initialize(peers(&config)).await.expect("a new cluster");
            raft.wait(Some(SOON)).applied_index_at_least(Some(1), "elected").await.expect("a leader");
        })
        .await;
        let put = Put { key: "k".into(), value: "v".into(), ..Put::default() };
        let write = Proposal::new(Operation::Put(put).into()).expect("a write");
        let writer = raft.clone();
        let answer = tokio::spawn(async move { writer.client_write(write).await.is_ok() });
        raft.wait(Some(SOON)).committed_index_at_least(Some(2), "peers commit").await.expect("a commit");
        UnsyncedWrite { answer, disk, log }
    }

    fn is_durable(&self) -> bool {
        let waiting = self.log.wait_durable(RaftLogId::new_term_index(1, 2));
        futures::FutureExt::now_or_never(waiting).is_some()
    }
}

#[tokio::test]
async fn h3_a_committed_write_is_neither_served_nor_answered_before_the_log_is_durable() {
    let (log, disk) = Disk::default().open();
    let log = log_store(log);
    let Machine { applier, state, dir: _dir, .. } = Machine::new(&log);
    let applied = || state.view().applied.map(|at| at.index);
    let mut write = UnsyncedWrite::on(log, disk, applier).await;
    assert!(!write.is_durable(), "the write must not be durable yet");
    tokio::time::timeout(QUIET_PERIOD, &mut write.answer).await.expect_err("answered before it was durable");
    assert_eq!(applied(), Some(1), "served before it was durable");

    write.disk.pump(usize::MAX);
    assert!(tokio::time::timeout(SOON, write.answer).await.expect("an answer").expect("no panic"));
    assert_eq!(applied(), Some(2));
}

#[tokio::test]
async fn h3_control_a_state_machine_that_does_not_wait_answers_before_the_log_is_durable() {
    let (log, disk) = Disk::default().open();
    let mut write = UnsyncedWrite::on(log_store(log), disk, Toy::default()).await;
    let answered = tokio::time::timeout(SOON, &mut write.answer).await.expect("an answer").expect("no panic");
    assert!(answered && !write.is_durable(), "expected an answer before the leader's disk synced");
}

/// openraft refuses to start on a snapshot that contradicts the log. A crash between publishing the
/// snapshot and truncating the log would cause such a contradiction.
#[tokio::test]
async fn a_snapshot_is_published_only_after_the_conflicting_entries_are_off_the_disk() {
    let (log, disk) = Disk::default().open();
    let mut log = log_store(log);
    let Machine { mut applier, snapshots, dir, .. } = Machine::new(&log);
    let image = Image::of(&config(), TERM, 4);
    let entries = [bootstrap(&config()), blank(1, 1), blank(1, 2)];
    log.append(entries, IOFlushed::noop()).await.expect("entries");
    disk.pump(usize::MAX);
    log.truncate_after(Some(RaftLogId::new_term_index(0, 0))).await.expect("a truncation");

    let path = dir.path().join("received");
    std::fs::write(&path, &image.bytes).expect("a file");
    let (meta, file) = (image.meta(), SnapshotFile::open(path).expect("a snapshot file"));
    let mut installing = std::pin::pin!(applier.install_snapshot(&meta, file));
    tokio::time::timeout(QUIET_PERIOD, &mut installing)
        .await
        .expect_err("the conflicting entries are still on the disk");
    assert_eq!(snapshots.newest().expect("a directory"), None, "published before the truncation was durable");
    while_syncing(&disk, installing).await.expect("an installation");
    assert!(snapshots.newest().expect("a directory").is_some());
}

/// A stub for the node's handlers, which the peer service requires.
struct UnusedNode;

impl BootstrapHandler for UnusedNode {
    fn identify(&self) -> IdentifyReply {
        IdentifyReply::default()
    }

    fn found(&self, _cluster_id: u64, _members: BTreeMap<u64, Peer>) -> Result<(), Error> {
        Err(Error::ShuttingDown)
    }

    fn called_by_stranger(&self, _call: quorate_identity::Call, _dialled: &str) {}
}

impl ReadIndexHandler for UnusedNode {
    async fn confirm_read_index(&self, _from: u64, _request: ReadIndexRequest) -> Result<LogId, Error> {
        Err(Error::NoLeader)
    }
}

impl LeaderHandler for UnusedNode {
    fn expect_successor(&self) {}

    async fn expect_snapshot(&self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    async fn propose(&self, _: NodeId, _: ProposeRequest, _: CallOptions) -> Result<Applied, Error> {
        Err(Error::NoLeader)
    }

    fn has_forgotten(&self, acknowledged: RaftLogId) -> Error {
        panic!("entry {acknowledged} was wrongly reported as lost")
    }

    async fn compare_log(&self, _: NodeId, _: &str) -> Result<(), Error> {
        Ok(())
    }

    fn note_contradiction(&self, _: NodeId, _: &str, _: u64) {
        panic!("the leader was wrongly said to lack committed entries")
    }

    fn milestones(&self) -> Vec<LogId> {
        Vec::new()
    }

    fn note_member_ahead(&self, _: NodeId, _: u64) {}

    fn check_leader(&self, from: NodeId, _: &str) -> Result<(), Error> {
        if from == UNLISTED_LEADER { Err(Error::Invalid(format!("{from} is not listed"))) } else { Ok(()) }
    }

    async fn compare_state(&self, _: NodeId, _: CompareRequest) -> Result<Fingerprint, Error> {
        Err(Error::NoLeader)
    }

    async fn join(&self, _: JoinRequest) -> Result<JoinReply, Error> {
        Err(Error::NoLeader)
    }

    async fn change_members(
        &self,
        _: NodeId,
        _: Caller,
        _: ChangeMembersRequest,
        _: CallOptions,
    ) -> Result<ChangeMembersResponse, Error> {
        Err(Error::NoLeader)
    }

    async fn lease(&self, _: NodeId, _: Caller, _: LeaseRequest, _: CallOptions) -> Result<LeaseTime, Error> {
        Err(Error::NoLeader)
    }
}

const CLUSTER: u64 = 7;
pub const TERM: u64 = 5;
/// The process of each other member.
const PROCESS: u64 = 11;
/// A member that the follower does not accept as its leader.
pub const UNLISTED_LEADER: NodeId = 9;

/// Member 1, following member 2 through the peer service. Its disk syncs only when the test triggers it.
pub struct Follower {
    pub raft: Raft<Applier>,
    _machine_dir: tempfile::TempDir,
    pub disk: Arc<Queue>,
    config: quorate::Config,
}

async fn append(raft: &Raft<Applier>, config: &quorate::Config, upto: u64) {
    let entries = (1..=upto).map(|index| blank(TERM, index));
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(TERM, 2),
        prev_log_id: None,
        leader_commit: (upto > 0).then(|| RaftLogId::new_term_index(TERM, upto)),
        entries: std::iter::once(bootstrap(config)).chain(entries).collect(),
    };
    let answer = raft.append_entries(request).await;
    assert!(answer.expect("Raft is running").is_ok());
}

impl Follower {
    /// A follower that has the first entry on its disk.
    pub async fn start() -> Follower {
        // Its promise to the leader outlasts any test.
        let config = quorate::Config { election_timeout_max: SOON * 10, ..config() };
        let (log, disk) = Disk::default().open();
        let log = log_store(log);
        let Machine { applier, snapshots, dir: _machine_dir, .. } = Machine::new(&log);
        let members = applier.members().expect("an empty state");
        let peer_clients = PeerClients::new(1, CLUSTER, Env::real().net(), BTreeMap::new());
        let network = Network {
            health: super::fixture::health(&config),
            peer_clients: Arc::new(peer_clients),
            me: 1,
            log: log.clone(),
            snapshots: snapshots.clone(),
            promises: promises(&config),
            read_leases: read_leases(&config),
            peers: followers(&config),
            answer_timeout: SOON,
        };
        let settings = openraft::Config { enable_elect: false, ..protected(&config) };
        let raft = Raft::new(1, Arc::new(settings), network, log.clone(), applier).await.expect("raft");
        while_syncing(&disk, append(&raft, &config, 0)).await;

        // The other members do not run, so pretend that they have identified themselves.
        let peer_clients = PeerClients::new(1, CLUSTER, Env::real().net(), BTreeMap::new());
        for (id, addr) in &config.members {
            peer_clients.to(*id, &addr.peer).expect("an address").link.process.store(PROCESS, Relaxed);
        }

        let context = PeerContext {
            health: super::fixture::health(&config),
            peers: followers(&config),
            raft: raft.clone(),
            log,
            snapshots,
            space: Arc::new(DiskSpace::new(0, 0, || Ok(FreeSpace::UNLIMITED))),
            members,
            peer_clients: Arc::new(peer_clients),
            read_leases: read_leases(&config),
            promise: config.promise(),
            vote_guard_until: Env::real().now(),
            leader_contact: Box::new(|| ()),
            leader: UnusedNode,
        };
        serve(context, &config.members[&1].peer);
        Follower { raft, _machine_dir, disk, config }
    }

    /// Starts a follower that has committed entries 1 to 4 in memory, but has not synced them to disk.
    async fn start_unsynced() -> Follower {
        let follower = Follower::start().await;
        // Append in a separate task, because the call returns only once the entries are durable.
        let (raft, config) = (follower.raft.clone(), follower.config.clone());
        tokio::spawn(async move { append(&raft, &config, 4).await });
        let wait = follower.raft.wait(Some(SOON));
        wait.metrics(|m| m.last_log_index == Some(4), "entries in memory").await.expect("entries");
        follower
    }

    /// Sends requests to the follower as the member `from`.
    pub fn peer(&self, from: u64) -> PeerCaller {
        PeerCaller::new(&self.config, Envelope { cluster_id: CLUSTER, from, to: 1 }, PROCESS)
    }
}

/// A snapshot of the entries that the unsynced follower has committed.
fn image() -> Image {
    Image::of(&config(), TERM, 4)
}

/// Starts one member's peer service.
fn serve(context: PeerContext<UnusedNode>, addr: &str) {
    let service = PeerService {
        me: 1,
        cluster_id: Arc::new(OnceLock::from(CLUSTER)),
        env: Env::real(),
        bootstrap: Arc::new(UnusedNode),
        context: Arc::new(OnceLock::from(context)),
        tls: None,
        refusals: Refusals::default(),
        stop: CancellationToken::new(),
    };
    let server = tonic::transport::Server::builder().add_service(PeerServer::new(service));
    tokio::spawn(server.serve(addr.parse().expect("an address")));
}

#[tokio::test]
async fn a_snapshot_is_acknowledged_only_when_the_log_is_durable() {
    let follower = Follower::start_unsynced().await;
    let peer = follower.peer(2);
    let mut sending = tokio::spawn(async move { peer.send(&image(), |_| ()).await });
    tokio::time::timeout(QUIET_PERIOD, &mut sending)
        .await
        .expect_err("answered while the log was only in memory");
    let answer = while_syncing(&follower.disk, &mut sending).await.expect("no panic");
    assert!(answer.expect("an answer").vote.is_some_and(|vote| vote.term == TERM));
}
