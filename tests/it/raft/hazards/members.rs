//! Hazards H2, H5 and H7 in `docs/adr/0002-openraft.md`: forgotten lease promises, lost data, and slow
//! shutdowns. The members in these tests run in the test process.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use futures::stream::{self, BoxStream};
use quorate::Config;
use quorate_client::pb::v1;
use quorate_common::env::Env;
use quorate_raft::{
    envelope::Envelope,
    peer_clients::PeerClients,
    wire::{
        self as pb,
        peer_server::{Peer, PeerServer},
    },
};
use quorate_types::NodeId;
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{read_index_stream::ReadIndexes, snapshots::PeerCaller};
use crate::support::{SOON, embedded, eventually, members::Members};

impl Members {
    /// Tries to restart a member that must refuse to start, and returns the error.
    async fn start_error(&mut self, id: NodeId) -> String {
        match self.restart(id, |_| ()).await {
            Ok(()) => panic!("member {id} started unexpectedly"),
            Err(error) => error.to_string(),
        }
    }

    /// Sends peer requests to member `to` as if from the running member `from`.
    pub async fn caller(&self, from: NodeId, to: NodeId) -> PeerCaller {
        let config = self.config(to);
        let clients = PeerClients::anonymous(Env::real().net(), BTreeMap::new());
        let mut sender = clients.to(0, &config.members[&from].peer).expect("an address");
        let sender = sender.identify(pb::IdentifyRequest::default()).await.expect("the sender runs");

        let cluster_id = self.node(to).header("").cluster_id;
        PeerCaller::new(config, Envelope { cluster_id, from, to }, sender.process)
    }
}

/// Makes the vote guard outlast any test. The vote guard is the period after a restart during which a member
/// neither votes nor campaigns.
fn long_vote_guard(config: &mut Config) {
    config.election_timeout_min = Duration::from_secs(50);
    config.election_timeout_max = Duration::from_secs(100);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h2_a_restarted_voter_votes_only_for_a_leadership_transfer() {
    let mut members = Members::start(|_| ()).await;
    members.stop(3).await;
    members.restart(3, long_vote_guard).await.expect("a restart");
    let caller = members.caller(2, 3).await;
    for pre in [true, false] {
        let refused = caller.ask_for_vote(pre, false).await.expect_err("the vote guard is active");
        assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
        assert!(refused.message().contains("cannot vote yet"), "{refused:?}");
    }
    let transferred =
        caller.ask_for_vote_in(members.node(3).header("").term + 1, false, true).await.expect("an answer");
    assert!(
        transferred.granted,
        "a transfer must be exempt, because the leader gave up its lease: {transferred:?}"
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h2_a_voter_that_cannot_have_promised_a_lease_is_not_delayed() {
    let unused = Members::bootstrap(Env::real(), 3, long_vote_guard).await;
    let vote = unused.caller(2, 3).await.ask_for_vote(true, false).await;
    vote.expect("control: a member that has never voted has no vote guard");

    let mut single = Members::start_ready(1, |_| ()).await;
    single.stop(1).await;
    single.restart(1, long_vote_guard).await.expect("a restart");
    single.ready(1).await;
    single.put(1, "k").await.expect("no other member could hold a lease");
}

/// A peer that records when it first receives a vote request. It answers only read-index requests.
#[derive(Default)]
pub struct Recorder {
    pub campaign: watch::Sender<Option<Instant>>,
    pub read_indexes: ReadIndexes,
}

impl Recorder {
    fn note<T>(&self) -> Result<Response<T>, Status> {
        self.campaign.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert_with(Instant::now);
            is_first
        });
        silent()
    }
}

fn silent<T>() -> Result<Response<T>, Status> {
    Err(Status::unavailable("this peer only records calls"))
}

#[tonic::async_trait]
impl Peer for Recorder {
    async fn vote(&self, _: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        self.note()
    }

    async fn pre_vote(&self, _: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        self.note()
    }

    type AppendStream = stream::Empty<Result<pb::AppendReply, Status>>;

    async fn append(
        &self,
        _: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        silent()
    }

    async fn snapshot(
        &self,
        _: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        silent()
    }

    async fn transfer_leader(
        &self,
        _: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        silent()
    }

    type ReadIndexStream = BoxStream<'static, Result<pb::ReadIndexReply, Status>>;

    async fn read_index(
        &self,
        request: Request<Streaming<pb::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        Ok(Response::new(self.read_indexes.answer(request.into_inner())))
    }

    type ConfirmStream = BoxStream<'static, Result<pb::ConfirmReply, Status>>;

    async fn confirm(
        &self,
        _: Request<Streaming<pb::ConfirmRequest>>,
    ) -> Result<Response<Self::ConfirmStream>, Status> {
        silent()
    }

    async fn locate(&self, _: Request<pb::LocateRequest>) -> Result<Response<pb::LocateReply>, Status> {
        silent()
    }

    async fn borrow_lease(&self, _: Request<pb::BorrowRequest>) -> Result<Response<pb::BorrowReply>, Status> {
        silent()
    }

    async fn recall_lease(&self, _: Request<pb::RecallRequest>) -> Result<Response<pb::RecallReply>, Status> {
        silent()
    }

    async fn propose(&self, _: Request<pb::ProposeRequest>) -> Result<Response<pb::ProposeReply>, Status> {
        silent()
    }

    async fn lease(&self, _: Request<pb::LeaseRequest>) -> Result<Response<pb::LeaseReply>, Status> {
        silent()
    }

    async fn compare_state(
        &self,
        _: Request<pb::CompareRequest>,
    ) -> Result<Response<pb::Fingerprint>, Status> {
        silent()
    }

    async fn join(&self, _: Request<pb::JoinRequest>) -> Result<Response<pb::JoinReply>, Status> {
        silent()
    }

    async fn change_members(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersResponse>, Status> {
        silent()
    }

    async fn identify(&self, _: Request<pb::IdentifyRequest>) -> Result<Response<pb::IdentifyReply>, Status> {
        silent()
    }

    async fn found(&self, _: Request<pb::FoundRequest>) -> Result<Response<pb::FoundReply>, Status> {
        silent()
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h2_a_restarted_voter_does_not_campaign_during_its_vote_guard() {
    let mut members = Members::start(|_| ()).await;
    members.stop_all().await;
    let (campaign, mut heard) = watch::channel(None);
    let recorder = Recorder { campaign, ..Recorder::default() };
    let service = tonic::transport::Server::builder().add_service(PeerServer::new(recorder));
    let addr = members.config(2).members[&2].peer.parse().expect("an address");
    let serving = tokio::spawn(service.serve(addr));

    let began = Instant::now();
    let quick = |config: &mut Config| {
        // Without the 1950 ms vote guard, the member would campaign within 30 to 1000 ms.
        config.heartbeat = Duration::from_millis(10);
        config.election_timeout_min = Duration::from_millis(30);
        config.election_timeout_max = Duration::from_secs(1);
        config.lease_margin = Duration::from_millis(900);
    };
    members.restart(1, quick).await.expect("a restart");
    let first = tokio::time::timeout(SOON, heard.wait_for(Option::is_some)).await;
    let first = first.expect("a vote request in time").expect("the recorder is alive").expect("a time");
    let config = members.node(1).config();
    let guard = config.vote_guard(config.promise());
    assert!(first - began >= guard, "campaigned after {:?}, the guard is {guard:?}", first - began);
    serving.abort();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h2_a_voter_that_restarts_with_shorter_timeouts_keeps_its_longer_promise() {
    let promise = Duration::from_secs(4);
    let mut members = Members::start(|config| config.election_timeout_max = promise).await;
    members.stop(3).await;
    let began = Instant::now();
    let short = |config: &mut Config| config.election_timeout_max = Duration::from_millis(600);
    members.restart(3, short).await.expect("a restart");
    let (caller, path) = (members.caller(2, 3).await, members.config(3).data_dir.join("identity.toml"));
    let votes = eventually("the vote guard is over", SOON, async || {
        let Err(refused) = caller.ask_for_vote(true, false).await else { return Ok(began.elapsed()) };
        assert!(refused.message().contains("cannot vote yet"), "{refused:?}");
        Err(refused.to_string())
    });
    let forgets = eventually("the old promise has expired", SOON, async || {
        let identity = fs::read_to_string(&path).map_err(|error| error.to_string())?;
        if identity.contains("promise_ms = 600") { Ok(began.elapsed()) } else { Err(identity) }
    });
    let (voted, forgot) = tokio::join!(votes, forgets);
    assert!(
        voted.min(forgot) >= promise,
        "it voted after {voted:?}, and forgot its promise after {forgot:?}"
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h5_a_voter_that_lost_its_data_does_not_start_and_the_others_continue() {
    let mut members = Members::start(embedded::no_elections).await;
    members.put(1, "before").await.expect("a write");
    members.stop(3).await;
    let dir = members.config(3).data_dir.clone();
    let kept = dir.with_extension("kept");
    fs::rename(&dir, &kept).expect("the directory is moved");
    let wiped = members.start_error(3).await;
    assert!(wiped.contains("has lost its data") && wiped.contains("must not come back"), "{wiped}");
    members.put(1, "meanwhile").await.expect("two of three members are a quorum");

    fs::remove_dir_all(&dir).expect("the files left by the failed start");
    fs::rename(&kept, &dir).expect("the directory is restored");
    members.restart(3, |_| ()).await.expect("control: it starts once its data is restored");
    members.ready(3).await;
}

/// The member's disk shows no damage, but its leader knows which entries the member had acknowledged.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h5_a_member_restored_from_an_old_copy_stops_and_does_not_start_again() {
    let mut members = Members::start(embedded::no_elections).await;
    // Pick a follower, because a restarted leader forgets which entries the others have acknowledged.
    let leader = members.leader().await;
    let id = if leader == 3 { 2 } else { 3 };
    members.put(leader, "before").await.expect("a write");
    members.stop(id).await;
    let dir = members.config(id).data_dir.clone();
    let older = dir.with_extension("older");
    let copied = std::process::Command::new("cp").arg("-r").arg(&dir).arg(&older).status();
    assert!(copied.expect("cp runs").success());
    members.restart(id, |_| ()).await.expect("a restart");
    members.ready(id).await;
    for _ in 0..20 {
        members.put(leader, "since").await.expect("a write");
    }
    let written = members.node(leader).header("").applied_index;
    eventually("the member has acknowledged the writes", SOON, async || {
        let applied = members.node(id).header("").applied_index;
        (applied >= written).then_some(()).ok_or(format!("{applied} of {written}"))
    })
    .await;
    members.stop(id).await;

    fs::remove_dir_all(&dir).expect("the directory is removed");
    fs::rename(&older, &dir).expect("the old copy replaces it");
    members.restart(id, |_| ()).await.expect("its disk shows no damage");
    let why = tokio::time::timeout(SOON, members.node(id).failed()).await.expect("it stops");
    assert!(why.contains("has lost entries") && why.contains("the leader reports"), "{why}");
    members.stop(id).await;
    let refused = members.start_error(id).await;
    assert!(refused.contains("this member had reached entry"), "it must not start again: {refused}");
    members.put(leader, "after").await.expect("the others continue");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h5_the_bootstrapping_member_does_not_bootstrap_again_after_losing_its_data() {
    let mut members = Members::start(embedded::no_elections).await;
    members.stop(1).await;
    fs::remove_dir_all(&members.config(1).data_dir).expect("the directory is removed");
    let wiped = members.start_error(1).await;
    assert!(wiped.contains("has lost its data"), "{wiped}");
    members.put(2, "meanwhile").await.expect("two of three members are a quorum");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h5_a_directory_missing_its_log_or_identity_is_refused() {
    let mut members = Members::start_ready(1, |_| ()).await;
    members.stop(1).await;
    let dir = members.config(1).data_dir.clone();
    fs::rename(dir.join("identity.toml"), dir.join("identity-away")).expect("the file is moved");
    let refused = members.start_error(1).await;
    assert!(refused.contains("identity.toml"), "{refused}");
    fs::rename(dir.join("log"), dir.join("log-away")).expect("the log is moved");
    let refused = members.start_error(1).await;
    assert!(refused.contains("contains state/ but no identity.toml"), "{refused}");
    fs::rename(dir.join("identity-away"), dir.join("identity.toml")).expect("the file is restored");
    let emptied = members.start_error(1).await;
    assert!(emptied.contains("log is empty"), "{emptied}");

    fs::remove_dir_all(dir.join("log")).expect("the log left by the failed start");
    fs::rename(dir.join("log-away"), dir.join("log")).expect("the log is restored");
    members.restart(1, |_| ()).await.expect("control: it starts when both are present");
    members.ready(1).await;
}

/// Simulates a member that crashed after bootstrapping Raft, but before recording the bootstrap in its
/// identity file. Its peers have already started Raft, which would normally mean that the member has lost its
/// data.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_before_the_bootstrap_is_recorded_is_not_mistaken_for_lost_data() {
    let mut members = Members::start(|_| ()).await;
    members.stop(1).await;
    let path = members.config(1).data_dir.join("identity.toml");
    let recorded = fs::read_to_string(&path).expect("an identity");
    let unrecorded = recorded.replace("initialized = true", "initialized = false");
    assert_ne!(recorded, unrecorded);
    fs::write(&path, &unrecorded).expect("a file");
    members.restart(1, |_| ()).await.expect("a restart");
    members.ready(1).await;

    members.stop(1).await;
    fs::write(&path, &unrecorded).expect("a file");
    fs::remove_dir_all(members.config(1).data_dir.join("log")).expect("the log is removed");
    let emptied = members.start_error(1).await;
    assert!(emptied.contains("log is empty"), "control: a missing log must be detected: {emptied}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn h7_a_leader_without_peers_shuts_down_within_its_timeout() {
    let mut members = Members::on_idle_time(|config| config.shutdown_timeout = Duration::from_secs(4)).await;
    let leader = members.leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        members.stop(id).await;
    }
    let node = members.node(leader).clone();
    let patient = async move { node.put("k", "v").timeout(Duration::from_secs(60)).await };
    let mut writing = Box::pin(patient);
    assert!(futures::poll!(writing.as_mut()).is_pending(), "the write finished before the shutdown began");
    let writing = tokio::spawn(writing);
    let took = members.stop(leader).await;
    assert!(took < Duration::from_secs(5), "took {took:?}, but the timeout is 4 s");
    let error = writing.await.expect("no panic").expect_err("no quorum could commit it");
    assert!(error.maybe_committed() || error == quorate::Error::ShuttingDown, "{error:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn h7_a_leader_transfers_leadership_before_it_stops() {
    let mut members = Members::start(embedded::no_elections).await;
    let leader = members.leader().await;
    let other = (1..=3).find(|id| *id != leader).expect("another member");
    members.put(leader, "before").await.expect("a write");
    members.stop(leader).await;
    members.put(other, "after").await.expect("a write through another member");
}
