//! Tests that members do not wait forever for a peer that has moved or is gone.

use openraft::ChangeMembers;
use quorate_types::MemberChange;

use quorate_client::recipes::KeptLease;

use super::*;
use crate::{data_dir::identity::DataDir, identity::join::join_if_needed};

fn free_addr() -> String {
    ports::free_addr().expect("a port")
}

/// The configuration of a new member that joins through `peer`.
fn joining(cluster: &Cluster, name: &str, peer: &Node) -> Config {
    let (data_dir, join) = (cluster.dir.path().join(name), vec![peer.config().advertised().peer]);
    Config { data_dir, join, advertise_peer: free_addr(), ..patient() }
}

#[tokio::test]
async fn a_leader_campaigns_again_if_its_successor_does_not_take_over() {
    let cluster = Cluster::on_idle_time(short_timeouts).await;
    let (leader, others) = cluster.roles().await;
    let term = leader.inner.leadership.term();
    stop_silently(&others[0]).await;
    leader.inner.leadership.transfer_to(others[0].id(), tokio::time::Instant::now()).await.unwrap();
    let is_reelected = || {
        others[1].inner.leadership.postpone_campaign(SOON);
        leader.inner.leadership.leads() && leader.inner.leadership.term() > term
    };
    eventually("the old leader wins an election", || is_reelected().then_some(())).await;
    fill(&leader, 1).await;
}

/// Unlike a stopped successor, this one raises the term.
#[tokio::test]
async fn a_leader_campaigns_again_if_its_successors_vote_requests_are_lost() {
    let (_listener, silent) = silent_peer().await;
    let cluster = Cluster::on_idle_time(short_timeouts).await;
    let (leader, others) = cluster.roles().await;
    let (successor, term) = (&others[0].inner, leader.inner.leadership.term());
    stop_silently(&others[1]).await;
    successor.members.use_announced(leader.id(), silent.peer_addr.clone());
    leader.inner.leadership.transfer_to(others[0].id(), tokio::time::Instant::now()).await.unwrap();
    eventually("the successor campaigns", || (successor.leadership.term() > term).then_some(())).await;

    // The successor shows its new term before it sends its requests. This time passes only once it has nothing left to do.
    successor.leadership.postpone_campaign(SOON);
    tokio::time::sleep(leader.config().heartbeat).await;

    // A member votes only for a candidate that it can reach.
    successor.members.use_announced(leader.id(), leader.config().advertised().peer);
    let outcome = || {
        successor.leadership.postpone_campaign(SOON);
        let is_reelected = leader.inner.leadership.leads() && leader.inner.leadership.term() > term + 1;
        (is_reelected || successor.leadership.leads()).then_some(is_reelected)
    };
    assert!(eventually("a member wins an election", outcome).await, "the successor's requests were not lost");

    fill(&leader, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_membership_change_waits_for_a_short_one_and_is_refused_behind_a_long_one() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    let demote = |time| leader.change_members(MemberChange::Demote(others[0].id()), false, within(time));
    let in_progress = leader.inner.members.queue_change().await;
    let refused = demote(Duration::from_secs(2)).await;
    assert!(matches!(refused, Err(Error::ChangeRefused(_))), "{refused:?}");

    let mut demotion = std::pin::pin!(demote(SOON));
    tokio::time::timeout(Duration::from_millis(200), &mut demotion).await.expect_err("the demotion waits");
    drop(in_progress);
    demotion.await.expect("a demotion");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_completed_its_own_demotion_hands_over() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    let peer = Peer { peer_addr: leader.config().advertised().peer, is_replica: true, ..Peer::default() };
    let demotion = ChangeMembers::Batch(vec![
        ChangeMembers::SetNodes([(leader.id(), peer)].into()),
        ChangeMembers::RemoveVoters([leader.id()].into()),
    ]);
    for step in quorate_raft::membership_steps::steps(&leader.inner.leadership.membership(), demotion, true)
        .expect("a valid change")
    {
        leader.inner.raft.change_membership(step, true).await.expect("a demotion");
    }
    eventually("a voter is the leader", || others.iter().find(|node| node.inner.leadership.leads())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_that_has_an_id_starts_although_its_join_addresses_are_gone() {
    let cluster = Cluster::start(1, |_| ()).await;
    let config = joining(&cluster, "new", &cluster.nodes[0]);
    // The first run stops right after it has stored its id.
    let dir = DataDir::open(&config, Arc::new(Disks)).expect("a data directory");
    let id = join_if_needed(config.clone(), &dir, &Env::real(), &Default::default()).await.expect("an id").id;
    drop(dir);

    let node = start_ready(Arc::new(Disks), Config { join: vec![free_addr()], ..config }).await;
    assert_eq!(node.id(), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_member_whose_peers_were_all_replaced_uses_its_join_addresses() {
    let cluster = Cluster::start(1, |_| ()).await;
    let founder = &cluster.nodes[0];
    let replica = |peer| Config { learner: true, ..joining(&cluster, "replica", peer) };
    start_ready(Arc::new(Disks), replica(founder)).await.shutdown().await.expect("a shutdown");

    let successor = start_ready(Arc::new(Disks), joining(&cluster, "successor", founder)).await;
    let removing = async {
        // The removal is refused until the successor has been promoted.
        while successor.inner.leadership.voters() != [[successor.id()].into()] {
            let _ = successor.change_members(MemberChange::Remove(founder.id()), false, within(SOON)).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(SOON, removing).await.expect("the founder is removed");
    founder.inner.base.lifecycle.stop();

    let moved = start_ready(Arc::new(Disks), replica(&successor)).await;
    assert_eq!(moved.inner.leadership.leader_id(), Some(successor.id()));
}

#[tokio::test]
async fn a_shutdown_without_a_quorum_does_not_blame_the_program() {
    let cluster = Cluster::start(3, |config| config.shutdown_timeout = Duration::from_secs(1)).await;
    let (leader, others) = cluster.roles().await;
    let program = crate::Embedded::new(leader.clone());
    let lease = KeptLease::grant(&program, SOON, CallOptions::default()).await.expect("a lease");

    for node in &others {
        stop_silently(node).await;
    }
    eventually("the leader is cut off", || leader.inner.leadership.is_cut_off().then_some(())).await;
    drop(lease);

    let log = Captured::default();
    let _capturing = log.start();
    leader.inner.dismiss_holders().await;
    assert_eq!((log.count("cannot reach a quorum"), log.count("the program still has")), (1, 0));
}
