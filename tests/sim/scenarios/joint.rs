//! Scenarios with reads during joint consensus, when a quorum needs a majority of the old voters and a
//! majority of the new ones.

use std::{sync::Arc, time::Duration};

use quorate_types::{Level, MemberChange, mutant::Mutant};
use tokio::time::sleep;

use super::{Scenario, Script, Stage, reads::contend};
use crate::world::{Loss, ms, now};

/// The member that joins the three founders.
const NEW: u64 = 4;

pub fn scenarios() -> Vec<Scenario> {
    let joint = |name, script: Script| Scenario::new(name, 3, script).with_spare();
    vec![
        joint("joint_read_shortcut", |s| Box::pin(read_shortcut(s)))
            .catches(Mutant::OldVotersIgnored, "linearizable: read linearizable"),
        joint("joint_lease_promises", |s| Box::pin(lease_promises(s)))
            .catches(Mutant::PromisesIgnored, "lease: read lease"),
        joint("joint_vote_guard", |s| Box::pin(vote_guard(s)))
            .promising(Duration::from_secs(3))
            .catches(Mutant::VoteUnguarded, "lease: read lease"),
        joint("joint_shared_round", |s| Box::pin(shared_round(s)))
            .catches(Mutant::RoundShared, "linearizable: read linearizable"),
    ]
}

/// The leader and a new member, which replaces a follower, form a majority of the new voters. The other two
/// members never learn of the change, and elect another leader. Clients read from the replacement.
async fn read_shortcut(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let rest = &stage.others(leader)[..2];
    let (old, new) = (stage.client_of(&[NEW]), stage.client_of(rest));
    stage.put_until_acked(&new, "k").await;
    stage.member(NEW).admit(false, rest[0]);
    stage.start(NEW).await;
    // The partition has to begin before the leader promotes the new member on its own.
    stage.until(|| stage.member(NEW).has_started()).await;
    for other in rest {
        stage.cut(leader, *other).await;
        stage.cut(NEW, *other).await;
    }
    stage.member(leader).change(MemberChange::Promote(NEW), true);
    expect_joint(&stage, &[leader]).await;
    rest.iter().for_each(|id| stage.member(*id).leap(ms(1500)));
    contend(&stage, NEW, Level::Linearizable, &old, &new).await;
}

/// A promise is the time for which a follower refuses to vote for another candidate. The leader is configured
/// with a much longer promise than the other voters, but its lease must not outlast theirs.
async fn lease_promises(stage: Arc<Stage>) {
    let first = add_replica(&stage).await;
    let leader = stage.others(first)[0];
    stage.member(leader).set_promise(Some(Duration::from_secs(4)));
    stage.crash(leader, Loss::Some, true).await;
    // A restarted member stays out of elections until its earlier promises have expired.
    sleep(Duration::from_secs(5)).await;
    stage.member(first).change(MemberChange::Lead(leader), false);
    let leader = stage.leader(Some(first)).await;
    isolate_in_joint_consensus(&stage, leader).await;
    read_from_lease(&stage, leader).await;
}

/// The leader is isolated during joint consensus. All other voters, old and new, restart immediately with
/// shorter timeouts, and elect a new leader while the old leader's lease is still valid.
async fn vote_guard(stage: Arc<Stage>) {
    let leader = add_replica(&stage).await;
    isolate_in_joint_consensus(&stage, leader).await;
    for id in stage.others(leader) {
        stage.member(id).set_promise(None);
        stage.crash(id, Loss::Some, true).await;
    }
    read_from_lease(&stage, leader).await;
}

/// A member is repeatedly promoted and demoted while its read-index requests are delayed. Reads start only
/// during joint consensus.
async fn shared_round(stage: Arc<Stage>) {
    let leader = add_replica(&stage).await;
    let (writer, reader) = (stage.client_of(&[leader]), stage.client_of(&[NEW]));
    stage.slow_down(leader, NEW).await;
    let until = now() + Duration::from_secs(5);
    let write = async {
        while now() < until {
            stage.put(&writer, "k", 0).await;
            sleep(ms(5)).await;
        }
    };
    let change = async {
        while now() < until {
            stage.member(leader).change(MemberChange::Promote(NEW), true);
            stage.member(leader).change(MemberChange::Demote(NEW), true);
            sleep(ms(150)).await;
        }
    };
    let read = async |pause: u64| {
        while now() < until {
            if is_joint(&stage, leader) {
                stage.read(&reader, Level::Linearizable, NEW).await;
            }
            sleep(ms(pause)).await;
        }
    };
    tokio::join!(write, change, read(3), read(11), read(29));
}

/// Adds the new member as a read replica. Returns the leader.
async fn add_replica(stage: &Stage) -> u64 {
    stage.leader(None).await;
    stage.member(NEW).admit(true, 0);
    stage.start(NEW).await;
    stage.until(|| stage.member(NEW).node().is_some_and(|node| *node.readiness().borrow())).await;
    stage.leader(None).await
}

/// Promotes the new member. All members receive the joint configuration, but the leader is isolated
/// before they acknowledge it, so it cannot move on to the final configuration.
async fn isolate_in_joint_consensus(stage: &Stage, leader: u64) {
    stage.put_until_acked(&stage.client_of(&[leader]), "k").await;
    // Let the followers acknowledge the last append.
    sleep(ms(200)).await;
    let others = stage.others(leader);
    stage.member(leader).change(MemberChange::Promote(NEW), true);
    // Slow disks delay the followers' acknowledgements, which leaves time to isolate the leader.
    others.iter().for_each(|id| stage.member(*id).disk.stall(ms(60)));
    expect_joint(stage, &others).await;
    stage.isolate(leader).await;
    others.iter().for_each(|id| stage.member(*id).disk.stall(Duration::ZERO));
    sleep(ms(70)).await;
    expect_joint(stage, &[leader]).await;
}

async fn read_from_lease(stage: &Stage, leader: u64) {
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&stage.others(leader)));
    contend(stage, leader, Level::Lease, &old, &new).await;
}

fn is_joint(stage: &Stage, id: u64) -> bool {
    stage.member(id).node().is_some_and(|node| node.is_in_joint_consensus())
}

/// Waits until these members are in joint consensus. Reports a violation on timeout, because the
/// scenario would otherwise pass without testing anything.
async fn expect_joint(stage: &Stage, ids: &[u64]) {
    let are_joint = || ids.iter().all(|id| is_joint(stage, *id));
    stage.until(are_joint).await;
    if !are_joint() {
        stage.world().trace.violation(format!("script: members {ids:?} are not in joint consensus"));
    }
}
