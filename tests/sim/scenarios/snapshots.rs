//! Scenarios in which a member needs a snapshot, because the leader has purged the entries that it
//! lacks.

use std::{sync::Arc, time::Duration};

use quorate_client::Client;
use quorate_types::{Level, mutant::Mutant};

use super::{Scenario, Stage, watches::Watcher};
use crate::world::{Loss, ms, now};

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("snapshot_over_a_log_that_is_lost", 3, |s| Box::pin(over_a_lost_log(s))),
        Scenario::new("snapshot_over_a_longer_log", 3, |s| Box::pin(over_a_longer_log(s))),
        Scenario::new("follower_behind_a_purged_log", 3, |s| Box::pin(behind_a_purged_log(s)))
            .catches(Mutant::SessionsForgotten, "states differ"),
        Scenario::new("two_snapshots_in_short_order", 3, |s| Box::pin(two_snapshots(s)))
            .catches(Mutant::SnapshotWithoutWatchEvent, "watch of"),
        Scenario::new("new_leaders_during_installations", 3, |s| Box::pin(new_leaders(s))),
    ]
}

/// A sync latency that exceeds the leader's append timeout.
const SLOW: Duration = Duration::from_millis(900);

/// Number of opportunities that a script gives the leader to take and send a snapshot. The leader
/// checks once a second whether a snapshot is due.
const ROUNDS: u32 = 7;

/// A follower with a slow disk receives entries, learns that they are committed, and then gets a
/// snapshot that covers them. The follower need not install the snapshot, but must sync its log before
/// acknowledging the snapshot. Otherwise the leader would count the entries as replicated although a crash
/// could still lose them.
async fn over_a_lost_log(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    stage.member(follower).disk.stall(SLOW);
    for round in 1..=ROUNDS {
        let next_check = Duration::from_secs((2 * round).into());
        while now() + ms(450) < next_check {
            tokio::time::sleep(ms(4)).await;
        }
        while now() + ms(110) < next_check {
            stage.put(&client, "k", 500).await;
        }
        while now() < next_check + ms(800) && !counts_too_much(&stage, leader, follower).await {
            tokio::time::sleep(ms(4)).await;
        }
        if counts_too_much(&stage, leader, follower).await {
            let what = format!(
                "durable quorum: n{leader} counts an entry as replicated before n{follower} has synced it"
            );
            return stage.world().trace.violation(what);
        }
    }
    stage.crash(follower, Loss::All, true).await;
    stage.member(follower).disk.stall(Duration::ZERO);
    for _ in 0..10 {
        stage.put(&client, "k", 400).await;
        tokio::time::sleep(ms(50)).await;
    }
}

/// One follower has a very slow disk and the other a slightly slow one, so commits are delayed. The
/// slower follower gets a snapshot that covers only a prefix of its log, before it learns that the
/// prefix is committed.
async fn over_a_longer_log(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    stage.member(others[0]).disk.stall(SLOW);
    stage.member(others[1]).disk.stall(ms(50));
    let until = Duration::from_secs(ROUNDS.into());
    let write = async |pause: u64| {
        while now() < until {
            stage.put(&client, "k", 200).await;
            tokio::time::sleep(ms(pause)).await;
        }
    };
    tokio::join!(write(1), write(2), write(3), write(5));
}

/// Whether the leader counts an entry as replicated to the follower before the follower has synced it.
async fn counts_too_much(stage: &Stage, leader: u64, follower: u64) -> bool {
    let Some(node) = stage.member(leader).node() else { return false };
    let lag = node.status().await.lag;
    let matched = lag.iter().find(|lag| lag.id == follower).and_then(|lag| lag.matched_index);
    let entries = stage.world().ledger.entries();
    let last = matched.and_then(|matched| entries.iter().find(|entry| entry.at.index == matched));
    last.is_some_and(|last| !stage.member(follower).disk.holds(last.at))
}

/// Writes until the leader has purged entries that an unreachable follower needs.
async fn leave_behind(stage: &Stage, leader: u64, client: &Client) {
    let Some(node) = stage.member(leader).node() else { return };
    let behind = node.status().await.last_log_index;
    let until = now() + Duration::from_secs(8);
    while now() < until && node.status().await.first_log_index <= behind + 1 {
        stage.put(client, "k", 300).await;
    }
}

/// A follower is down while the leader purges the entries that it needs. The snapshot must include
/// the sessions' stored responses.
async fn behind_a_purged_log(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let (client, numbered) = (stage.client_of(&[leader]), stage.clients.client(true));
    stage.put_until_acked(&numbered, "k").await;
    stage.crash(follower, Loss::Some, false).await;
    stage.put_until_acked(&numbered, "k").await;
    leave_behind(&stage, leader, &client).await;
    stage.start(follower).await;
    for _ in 0..20 {
        stage.put(&client, "k", 300).await;
        stage.read(&stage.client_of(&[follower]), Level::Eventual, follower).await;
    }
}

/// A follower that is serving a watch needs a snapshot. It is then isolated again and needs a second
/// snapshot, possibly while it is still installing the first.
async fn two_snapshots(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    let watcher = Watcher::begin(&stage, &stage.client_of(&[follower])).await;
    // A client's watch may move to another member, but the embedding program's must stay.
    let embedded = Watcher::begin(&stage, &stage.member(follower).node().expect("the follower runs")).await;
    let installed = || stage.world().coverage().get("snapshot installed").copied().unwrap_or(0);
    for pause in [20, 60, 120] {
        stage.isolate(follower).await;
        leave_behind(&stage, leader, &client).await;
        stage.join(follower).await;
        tokio::time::sleep(ms(pause)).await;
    }
    stage.until(|| installed() > 0).await;
    for _ in 0..20 {
        stage.put(&client, "k", 300).await;
    }
    watcher.wait_caught_up(&stage, &client).await;
    embedded.wait_caught_up(&stage, &client).await;
}

/// While a follower with a slow disk is still installing a snapshot, a new leader sends it entries and the
/// next snapshot. All the while, clients write as fast as they can.
async fn new_leaders(stage: Arc<Stage>) {
    for _ in 0..4 {
        let leader = stage.leader(None).await;
        let follower = stage.others(leader)[0];
        let client = stage.client_of(&[leader]);
        stage.isolate(follower).await;
        leave_behind(&stage, leader, &client).await;
        stage.member(follower).disk.stall(SLOW);
        stage.join(follower).await;
        let until = now() + 3 * SLOW;
        let write = async |pause: u64| {
            let client = stage.client_of(&stage.others(follower));
            while now() < until {
                stage.put(&client, "k", 200).await;
                tokio::time::sleep(ms(pause)).await;
            }
        };
        let hand_over = async {
            while now() < until {
                tokio::time::sleep(ms(350)).await;
                stage.others(follower).into_iter().for_each(|id| stage.member(id).hand_over());
            }
        };
        tokio::join!(write(1), write(2), write(3), write(5), hand_over);
        stage.member(follower).disk.stall(Duration::ZERO);
    }
}
