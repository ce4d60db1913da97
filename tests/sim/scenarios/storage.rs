//! Scenarios in which crashes lose unsynced writes, or lying disks lose synced ones.

use std::{sync::Arc, time::Duration};

use quorate_client::api::KvApi;
use quorate_types::{CallOptions, Level, mutant::Mutant};

use super::{Scenario, Stage};
use crate::world::{Loss, ms, now};

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("h1_leader_loses_its_end", 3, |s| Box::pin(leader_loses_its_end(s))),
        Scenario::new("acknowledged_before_durable", 5, |s| Box::pin(acknowledged_before_durable(s)))
            .catches(Mutant::AcknowledgedBeforeDurable, "durable quorum"),
        Scenario::new("h3_applied_before_durable", 3, |s| Box::pin(applied_before_durable(s)))
            .catches(Mutant::ApplyBeforeDurable, "does not start"),
        Scenario::new("h9_shown_unrecovered", 3, |s| Box::pin(shown_unrecovered(s)))
            .catches(Mutant::CommittedPositionForgotten, "monotonic member"),
        Scenario::new("a_vote_that_is_forgotten", 3, |s| Box::pin(vote_is_forgotten(s)))
            .catches(Mutant::VoteNotPersisted, "election safety"),
        Scenario::new("read_at_the_compact_revision", 3, |s| Box::pin(at_the_compact_revision(s)))
            .catches(Mutant::CompactionTooFar, "linearizable: "),
        Scenario::new("synced_entries_are_lost", 3, |s| Box::pin(synced_entries_are_lost(s)))
            .catches(Mutant::LostLogRebuilt, "leader completeness"),
        Scenario::new("all_traces_are_lost", 3, |s| Box::pin(all_traces_are_lost(s))),
    ]
}

/// The leader's disk is slow, so the others commit entries that it has not synced. The leader crashes, loses
/// those entries, and restarts before the others have noticed.
async fn leader_loses_its_end(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    stage.member(leader).disk.stall(Duration::from_secs(2));
    for _ in 0..3 {
        stage.put(&client, "k", 0).await;
    }
    stage.crash(leader, Loss::All, true).await;
    stage.member(leader).disk.stall(Duration::ZERO);
    let all_members = stage.client_of(&[1, 2, 3]);
    for _ in 0..10 {
        stage.put(&all_members, "k", 0).await;
        stage.read(&all_members, Level::Eventual, leader).await;
        tokio::time::sleep(ms(50)).await;
    }
    stage.put_until_acked(&all_members, "k").await;
}

/// Three of five members, including the leader, have slow disks. The two with fast disks do not form a
/// quorum. The slow members crash and lose what they had in memory.
async fn acknowledged_before_durable(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    let slow = [vec![leader], stage.others(leader)[..2].to_vec()].concat();
    slow.iter().for_each(|id| stage.member(*id).disk.stall(Duration::from_secs(3)));
    for _ in 0..3 {
        stage.put(&client, "k", 0).await;
    }
    for id in &slow {
        stage.crash(*id, Loss::All, true).await;
        stage.member(*id).disk.stall(Duration::ZERO);
    }
    let all_members = stage.client_of(&[1, 2, 3, 4, 5]);
    stage.put_until_acked(&all_members, "k").await;
}

/// A follower with a stalled disk learns that entries are committed before it has synced them. It
/// serves a read, loses the entries in a crash, and serves reads again after its restart.
async fn applied_before_durable(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    let reader = stage.client_of(&[follower]);
    stage.put_until_acked(&client, "k").await;
    stage.read(&reader, Level::Linearizable, follower).await;
    stage.member(follower).disk.stall(Duration::from_secs(20));
    for _ in 0..5 {
        stage.put(&client, "k", 0).await;
    }
    // The leader retries unanswered appends, which is how the follower learns the commit index.
    tokio::time::sleep(ms(5000)).await;
    stage.read(&reader, Level::Eventual, follower).await;
    stage.crash(follower, Loss::Log, true).await;
    stage.isolate(follower).await;
    stage.member(follower).disk.stall(Duration::ZERO);
    read_isolated(&stage, follower).await;
}

/// Reads from an isolated member for a few seconds.
async fn read_isolated(stage: &Stage, id: u64) {
    let reader = stage.client_of(&[id]);
    let until = now() + Duration::from_secs(3);
    while now() < until {
        stage.read(&reader, Level::Eventual, id).await;
        tokio::time::sleep(ms(100)).await;
    }
}

/// A follower serves a read that reflects all writes, then loses its unsynced state in a crash. It
/// restarts isolated, and does not learn which entries are committed.
async fn shown_unrecovered(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    let reader = stage.client_of(&[follower]);
    for _ in 0..5 {
        stage.put(&client, "k", 0).await;
    }
    stage.read(&reader, Level::Linearizable, follower).await;
    stage.isolate(follower).await;
    stage.crash(follower, Loss::All, true).await;
    read_isolated(&stage, follower).await;
}

/// The leader is isolated, and a successor asks for the vote of the third member, whose disk is
/// stalled. That voter then crashes and is reconnected to the old leader. If it has forgotten its vote,
/// it can vote twice in the same term.
async fn vote_is_forgotten(stage: Arc<Stage>) {
    let old = stage.leader(None).await;
    let [successor, voter] = stage.others(old)[..] else { return };
    let client = stage.client_of(&[old]);
    stage.put_until_acked(&client, "k").await;
    stage.member(voter).disk.stall(Duration::from_secs(60));
    let elections = stage.world().ledger.elections();
    stage.isolate(old).await;
    // Make this member's election timeout fire first.
    stage.member(successor).leap(Duration::from_secs(3));
    stage.until(|| stage.world().ledger.elections() > elections).await;
    let names = [old, successor, voter].map(|id| stage.member(id).name());
    stage
        .order(move |sim| {
            let [old, successor, voter] = names.each_ref().map(String::as_str);
            sim.partition(successor, voter);
            sim.repair(old, voter);
        })
        .await;
    for id in [voter, old] {
        stage.crash(id, Loss::All, true).await;
        stage.member(id).disk.stall(Duration::ZERO);
    }
    stage.put_until_acked(&stage.client_of(&[old, voter]), "k").await;
}

/// A follower's disk lies about its syncs, and a crash loses an entry that only this follower and
/// the leader have. With the leader isolated, the follower is then reconnected to the third member,
/// which never had the entry.
async fn synced_entries_are_lost(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let [liar, other] = stage.others(leader)[..] else { return };
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    stage.isolate(other).await;
    stage.member(liar).disk.lie();
    stage.put_until_acked(&client, "k").await;
    stage.read(&stage.client_of(&[liar]), Level::Linearizable, liar).await;
    stage.isolate(leader).await;
    stage.crash(liar, Loss::All, true).await;
    let names = [liar, other].map(|id| stage.member(id).name());
    stage.order(move |sim| sim.repair(names[0].as_str(), names[1].as_str())).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    if stage.world().ledger.elections() > 1 {
        // The new leader may lack entries that the old leader committed. Keep the old leader down, because
        // openraft would panic if the two reconnected.
        stage.crash(leader, Loss::Some, false).await;
    }
}

/// A follower's disk lies about its syncs, and a crash rolls back both the log and the state. Only
/// the leader can tell that entries are missing.
async fn all_traces_are_lost(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let liar = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    stage.member(liar).disk.lie();
    for _ in 0..3 {
        stage.put_until_acked(&client, "k").await;
    }
    stage.read(&stage.client_of(&[liar]), Level::Linearizable, liar).await;
    stage.crash(liar, Loss::Synced, true).await;
    for _ in 0..20 {
        stage.put(&client, "k", 200).await;
        tokio::time::sleep(ms(50)).await;
    }
    if stage.member(liar).node().is_some() {
        stage
            .world()
            .trace
            .violation(format!("lost entries: n{liar} is still running after losing acknowledged entries"));
    }
    stage.crash(liar, Loss::Some, true).await;
}

/// A key is overwritten right after the compact revision. A read at that revision must still return
/// the old value.
async fn at_the_compact_revision(stage: Arc<Stage>) {
    stage.leader(None).await;
    let client = stage.client_for(&[1, 2, 3], Duration::from_secs(2));
    stage.put_until_acked(&client, "k").await;
    let compact = stage.put_at(&client, "k").await;
    for _ in 0..3 {
        stage.put_until_acked(&client, "k").await;
    }
    while client.compact(compact, CallOptions::default()).await.is_err() {
        tokio::time::sleep(ms(10)).await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    for id in [1, 2, 3] {
        stage.read_at(&stage.client_of(&[id]), Level::Linearizable, id, compact).await;
    }
}
