//! Hazards H1, H4 and H14 in `docs/adr/0002-openraft.md`: a restarted leader must not campaign at once,
//! an isolated member must not raise its term, and a follower must keep its promise.

use std::{future::Future, sync::Arc};

use openraft::{
    OptionalSend, ServerState,
    async_runtime::WatchReceiver,
    errors::{RPCError, ReplicationClosed, StreamingError},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use quorate_common::env::Env;
use quorate_config::Config;
use quorate_raft::{
    network::{Network, PeerNetwork},
    peer_clients::PeerClients,
    snapshots::{SnapshotFile, SnapshotStore},
    state_machine::Applier,
    types::{Peer, Raft, Snapshot, TypeConfig, Vote},
};
use quorate_store::log;
use tempfile::TempDir;

use super::fixture::{
    AgreeingPeers, Machine, config, disk_with, followers, log_store, promises, protected, read_leases,
    while_syncing,
};
use super::unsynced::{Follower, TERM};
use crate::{
    raft::openraft_suite::Machine as Toy,
    support::{SOON, eventually},
};

/// Restarts a member whose log shows that it was elected in term 3, and returns its Raft state.
async fn state_after_restart(config: &Config, settings: openraft::Config) -> ServerState {
    let elected = log::Vote { term: 3, node_id: 1, committed: true };
    let log = log_store(disk_with(config, elected).await.open_threaded().expect("a log"));
    let settings = Arc::new(openraft::Config { enable_elect: false, ..settings });
    let raft = Raft::<Toy>::new(1, settings, AgreeingPeers::new(), log, Toy::default()).await.expect("raft");
    raft.with_raft_state(|state| state.server_state).await.expect("a state")
}

#[tokio::test]
async fn h1_a_leader_that_restarts_does_not_campaign_at_once() {
    let config = config();
    assert_eq!(state_after_restart(&config, protected(&config)).await, ServerState::Follower);

    let unprotected = openraft::Config { enable_leader_restore: None, ..protected(&config) };
    let control = state_after_restart(&config, unprotected).await;
    assert_ne!(control, ServerState::Follower, "control: openraft's default campaigns");
}

/// Quorate's network, but with openraft's default pre-vote implementation, which counts a pre-vote as granted
/// even if the peer is unreachable.
struct DefaultPreVote<N>(N);

impl RaftNetworkFactory<TypeConfig> for DefaultPreVote<Network> {
    type Network = DefaultPreVote<PeerNetwork>;

    async fn new_client(&mut self, target: u64, peer: &Peer) -> DefaultPreVote<PeerNetwork> {
        DefaultPreVote(self.0.new_client(target, peer).await)
    }
}

impl RaftNetworkV2<TypeConfig> for DefaultPreVote<PeerNetwork> {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        RaftNetworkV2::append_entries(&mut self.0, rpc, option).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        RaftNetworkV2::vote(&mut self.0, rpc, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        RaftNetworkV2::full_snapshot(&mut self.0, vote, snapshot, cancel, option).await
    }
}

/// Starts a member that followed member 2 in term 3, and can no longer reach any peer.
async fn start_isolated<N: RaftNetworkFactory<TypeConfig>>(
    config: &Config,
    network: N,
) -> (Raft<Applier>, TempDir)
where
    N::Network: openraft::network::NetSnapshot<TypeConfig, SnapshotData = SnapshotFile>,
{
    let followed = log::Vote { term: 3, node_id: 2, committed: true };
    let log = log_store(disk_with(config, followed).await.open_threaded().expect("a log"));
    let Machine { applier, dir, .. } = Machine::new(&log);
    let raft = Raft::new(1, Arc::new(protected(config)), network, log, applier).await.expect("raft");
    (raft, dir)
}

fn term(raft: &Raft<Applier>) -> u64 {
    raft.server_metrics().borrow_watched().vote.leader_id.term
}

#[tokio::test]
async fn h4_an_isolated_member_does_not_raise_its_term() {
    let config = config();
    let dir = tempfile::tempdir().expect("a directory");
    let snapshots = Arc::new(SnapshotStore::open(dir.path().join("none")).expect("a directory"));
    let network = || {
        let peer_clients = PeerClients::new(1, 7, Env::real().net(), config.peer_dial.clone());
        let (snapshots, promises) = (snapshots.clone(), promises(&config));
        let (peer_clients, followers) = (Arc::new(peer_clients), followers(&config));
        let read_leases = read_leases(&config);
        Network {
            peer_clients,
            me: 1,
            log: super::fixture::empty_log(),
            snapshots,
            promises,
            read_leases,
            peers: followers,
            health: super::fixture::health(&config),
            answer_timeout: SOON,
        }
    };
    let (protected, _dir) = start_isolated(&config, network()).await;
    let (unprotected, _other) = start_isolated(&config, DefaultPreVote(network())).await;
    eventually("control: with openraft's default, the term rises", SOON, async || match term(&unprotected) {
        raised if raised >= 6 => Ok(()),
        term => Err(format!("term {term}")),
    })
    .await;
    assert_eq!(term(&protected), 3, "the isolated member raised its term despite pre-vote");
    // An election that skips the pre-vote does raise the term. This shows that the member was able to
    // campaign, and that only its failed pre-votes held it back.
    protected.trigger().elect(false).await.expect("Raft is running");
    protected
        .wait(Some(SOON))
        .metrics(|m| m.vote.leader_id.term > 3, "a vote without pre-vote")
        .await
        .expect("a vote");
}

#[tokio::test]
async fn h14_only_a_transfer_by_its_own_leader_frees_a_follower_from_its_promise() {
    let follower = Follower::start().await;
    let is_granted = async |candidate, term, is_transfer| {
        let caller = follower.peer(candidate);
        let asking = caller.ask_for_vote_in(term, false, is_transfer);
        while_syncing(&follower.disk, asking).await.expect("an answer").granted
    };
    assert!(!is_granted(2, TERM + 1, false).await, "the leader's new campaign has ended the promise");
    assert!(!is_granted(3, TERM + 2, false).await, "another candidate has ended the promise");
    assert!(!is_granted(3, TERM + 2, true).await, "another leader's transfer has ended the promise");
    assert!(is_granted(3, TERM + 1, true).await, "the leader's successor was refused");
}
