//! Scenarios in which members read from their own leases, while those are about to become wrong.

use std::{sync::Arc, time::Duration};

use quorate_types::{Level, MemberChange, Route, mutant::Mutant};
use tokio::time::sleep;

use super::{Scenario, Script, Stage, reads::contend};
use crate::world::{LocalReads, Loss, ms, now};

/// Long enough for an election and a few writes within one lease.
const PROMISE: Duration = Duration::from_secs(3);

/// How long a script waits for a state that it needs.
const PATIENCE: Duration = Duration::from_secs(20);

const STALE: &str = "lease: read lease";
const STALLED: &str = "liveness: a member that stores nothing stalls all writes";

pub fn scenarios() -> Vec<Scenario> {
    let local = |name, nodes, script: Script| {
        Scenario { local_reads: LocalReads::All, ..Scenario::new(name, nodes, script) }.promising(PROMISE)
    };
    vec![
        local("local_leader_with_a_slow_disk", 3, |s| Box::pin(slow_leader(s)))
            .catches(Mutant::DisclosureIgnored, STALE),
        local("local_leader_that_misses_its_transfer", 3, |s| Box::pin(deaf_transfer(s)))
            .catches(Mutant::LeaseSurvivesTransfer, STALE),
        // With grants, the leader's vote would wait until its lease has ended.
        Scenario::new("local_leader_that_votes", 3, |s| Box::pin(leader_votes(s)))
            .promising(PROMISE)
            .catches(Mutant::LeaseSurvivesVote, STALE),
        local("local_follower_that_is_cut_off", 3, |s| Box::pin(cut_off(s))).catches(Mutant::GateOpen, STALE),
        local("local_follower_that_learns_of_commits_late", 3, |s| Box::pin(distant(s)))
            .catches(Mutant::ReceiptIgnored, STALE),
        local("local_follower_of_a_leader_that_votes", 3, |s| Box::pin(lender_votes(s)))
            .catches(Mutant::VoteDuringGrants, STALE),
        local("local_follower_of_a_leader_that_is_elected_again", 3, |s| Box::pin(lender_returns(s)))
            .catches(Mutant::GrantsForgotten, STALE),
        local("local_follower_of_a_leader_that_restarts", 3, |s| Box::pin(lender_restarts(s)))
            .catches(Mutant::LeaderRestored, STALE),
        local("local_follower_that_misses_a_transfer", 5, |s| Box::pin(missed_transfer(s)))
            .catches(Mutant::TransferWithoutRecall, STALE),
        local("local_follower_that_is_demoted", 2, |s| Box::pin(demoted(s)))
            .catches(Mutant::LeaseSurvivesMembership, STALE),
        local("local_replica_of_a_sole_voter", 1, |s| Box::pin(sole_voter(s)))
            .with_spare()
            .catches(Mutant::SoleVoterGrants, STALE),
        local("local_follower_that_stores_nothing", 3, |s| Box::pin(laggard(s)))
            .catches(Mutant::LaggardRenewed, STALLED),
    ]
}

/// Returns the leader and two followers, once those that can read locally do.
async fn settled(stage: &Stage) -> [u64; 3] {
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    stage.put_until_acked(&stage.client_of(&[leader]), "k").await;
    let members = [leader, others[0], others[1]];
    let has_lease = |id: &u64| *id == leader || stage.world().layout.local_reads == LocalReads::All;
    for id in members.into_iter().filter(has_lease) {
        expect_local_read(stage, id).await;
    }
    members
}

/// Waits until a member reads from its own lease. Reports a violation otherwise, because the scenario would pass
/// without testing anything.
async fn expect_local_read(stage: &Stage, id: u64) {
    let (client, deadline) = (stage.client_of(&[id]), now() + PATIENCE);
    while now() < deadline {
        let answer = client.get("k").at(Level::Lease).route(Route::Member(id)).await;
        if answer.is_ok_and(|answer| answer.evidence.is_from_own_lease()) {
            return;
        }
        sleep(ms(10)).await;
    }
    stage.world().trace.violation(format!("script: n{id} does not read locally"));
}

/// Reads from `reader` while writing to `writer`.
async fn read_and_write(stage: &Stage, reader: u64, writer: u64) {
    contend(stage, reader, Level::Lease, &stage.client_of(&[reader]), &stage.client_of(&[writer])).await;
}

/// The followers commit and show a write that the leader has not synced yet.
async fn slow_leader(stage: Arc<Stage>) {
    let [leader, follower, _] = settled(&stage).await;
    stage.member(leader).disk.stall(ms(400));
    let (client, until) = (stage.client_of(&[follower]), now() + Duration::from_secs(4));
    let show = async {
        while now() < until {
            stage.read(&client, Level::Linearizable, follower).await;
            sleep(ms(10)).await;
        }
    };
    tokio::join!(show, read_and_write(&stage, leader, leader));
}

/// The leader hands over leadership, and hears nothing of the election that follows.
async fn deaf_transfer(stage: Arc<Stage>) {
    let [leader, one, other] = settled(&stage).await;
    stage.member(leader).hand_over();
    // The successor's slow disk leaves time to isolate the leader before it is asked for its vote.
    for id in [one, other] {
        stage.member(id).disk.stall(ms(40));
    }
    let term = stage.member(leader).voted_term();
    stage.until(|| [one, other].iter().any(|id| stage.member(*id).voted_term() > term)).await;
    stage.isolate(leader).await;
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&[one, other]));
    contend(&stage, leader, Level::Lease, &old, &new).await;
}

/// The members of a cluster whose leader is about to learn of a higher term.
#[derive(Clone, Copy)]
struct Challenge {
    leader: u64,
    /// Has a higher term than the leader, and reaches no other member.
    candidate: u64,
    /// Follows the leader, whose lease is therefore fresh.
    follower: u64,
}

impl Challenge {
    async fn arrange(stage: &Stage) -> Challenge {
        let [leader, candidate, follower] = settled(stage).await;
        // A new cluster writes an entry of its own after a few seconds. The candidate must not miss it.
        sleep(Duration::from_secs(6)).await;
        stage.hold(candidate).await;
        campaign(stage, candidate);
        // The candidate gives up on these votes, so that it does not win when they arrive.
        sleep(PROMISE + Duration::from_secs(4)).await;
        Challenge { leader, candidate, follower }
    }

    /// Makes the leader step down, and then has `challenger` campaign without the follower. Returns when the former
    /// leader begins to store its vote.
    async fn elect(&self, stage: &Stage, challenger: u64) {
        let leader = stage.member(self.leader);
        let term = leader.voted_term();
        stage.release_link(self.leader, self.candidate).await;
        stage.until(|| leader.voted_term() > term).await;
        stage.cut(self.leader, self.follower).await;
        let term = leader.voted_term();
        campaign(stage, challenger);
        stage.until(|| leader.voted_term() > term).await;
    }
}

/// Starts an election at once. In a real cluster, that takes a pre-vote that was granted just before the leader was
/// heard from again.
fn campaign(stage: &Stage, id: u64) {
    stage.member(id).spawn(|node| async move { node.member().campaign_without_pre_vote().await });
}

/// The leader votes for its successor, and hears nothing from it afterwards.
async fn leader_votes(stage: Arc<Stage>) {
    let challenge @ Challenge { leader, candidate, follower } = Challenge::arrange(&stage).await;
    // The slow disk leaves time for the cut before the vote is answered.
    stage.member(leader).disk.stall(ms(20));
    challenge.elect(&stage, candidate).await;
    stage.cut_one_way(candidate, leader).await;
    stage.release_link(candidate, follower).await;
    read_and_write(&stage, leader, candidate).await;
}

async fn lender_votes(stage: Arc<Stage>) {
    let challenge = Challenge::arrange(&stage).await;
    challenge.elect(&stage, challenge.candidate).await;
    read_and_write(&stage, challenge.follower, challenge.candidate).await;
}

async fn lender_returns(stage: Arc<Stage>) {
    let challenge = Challenge::arrange(&stage).await;
    challenge.elect(&stage, challenge.leader).await;
    read_and_write(&stage, challenge.follower, challenge.leader).await;
}

/// The leader forgets its grants in a crash. A member whose promise has ended would elect it again at once.
async fn lender_restarts(stage: Arc<Stage>) {
    let [leader, voter, follower] = settled(&stage).await;
    stage.isolate(voter).await;
    sleep(PROMISE + ms(500)).await;
    stage.crash(leader, Loss::Some, false).await;
    stage.join(voter).await;
    stage.isolate(follower).await;
    stage.start(leader).await;
    read_and_write(&stage, follower, leader).await;
}

async fn cut_off(stage: Arc<Stage>) {
    let [leader, follower, _] = settled(&stage).await;
    stage.isolate(follower).await;
    read_and_write(&stage, follower, leader).await;
}

/// Clients learn of a commit sooner than the follower does.
async fn distant(stage: Arc<Stage>) {
    let [leader, follower, _] = settled(&stage).await;
    stage.slow_down(leader, follower).await;
    read_and_write(&stage, follower, leader).await;
}

/// Among five members, the successor needs the vote of neither the leader nor the follower that is cut off.
async fn missed_transfer(stage: Arc<Stage>) {
    let [leader, successor, follower] = settled(&stage).await;
    stage.isolate(follower).await;
    stage.member(leader).change(MemberChange::Lead(successor), true);
    read_and_write(&stage, follower, successor).await;
}

/// The leader becomes the only voter, whose commits pass no gate.
async fn demoted(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    expect_local_read(&stage, follower).await;
    stage.member(leader).change(MemberChange::Demote(follower), true);
    stage.until(|| !stage.member(follower).is_voter()).await;
    stage.isolate(follower).await;
    read_and_write(&stage, follower, leader).await;
}

async fn sole_voter(stage: Arc<Stage>) {
    let (leader, replica) = (stage.leader(None).await, 2);
    stage.member(replica).admit(true, 0);
    stage.start(replica).await;
    stage.until(|| stage.member(replica).node().is_some_and(|node| *node.readiness().borrow())).await;
    sleep(Duration::from_secs(1)).await;
    stage.isolate(replica).await;
    read_and_write(&stage, replica, leader).await;
}

/// A follower's disk hangs, but the follower keeps asking for grants. Writes may stall for one lease.
async fn laggard(stage: Arc<Stage>) {
    let [leader, follower, _] = settled(&stage).await;
    stage.member(follower).disk.stall(PROMISE * 3);
    if !stage.put(&stage.client_for(&[leader], PROMISE + ms(500)), "k", 0).await {
        stage.world().trace.violation(STALLED);
    }
}
