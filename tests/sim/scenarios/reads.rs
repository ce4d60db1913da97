//! Scenarios in which a deposed leader still receives reads.

use std::{sync::Arc, time::Duration};

use quorate_types::{Level, mutant::Mutant};

use super::{Scenario, Stage};
use crate::world::{Loss, ms, now};

const LINEARIZABLE: Level = Level::Linearizable;

/// Allowed difference between the rates of two clocks, as in the default configuration.
const DRIFT: f64 = 0.05;

/// How long a follower promises not to vote for another candidate. It is long enough for clocks to drift
/// apart by more than an election takes.
const LONG_PROMISE: Duration = Duration::from_secs(10);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("h2_voters_forget_a_lease", 3, |s| Box::pin(voters_forget(s)))
            .promising(Duration::from_secs(3))
            .catches(Mutant::VoteUnguarded, "lease: read lease"),
        Scenario::new("read_without_a_round", 3, |s| Box::pin(old_leader(s, Level::Linearizable)))
            .catches(Mutant::ReadWithoutRound, "linearizable: read linearizable"),
        Scenario::new("question_to_a_leader_in_a_minority_of_five", 5, |s| Box::pin(minority(s)))
            .catches(Mutant::RequestCountsAsQuorum, "linearizable: read linearizable"),
        Scenario::new("voters_of_a_grown_cluster_forget_a_lease", 1, |s| Box::pin(voters_forget(s)))
            .promising(Duration::from_secs(3))
            .growing_by(2)
            .catches(Mutant::FoundersCounted, "lease: read lease"),
        Scenario::new("question_to_a_leader_in_a_minority_of_a_grown_cluster", 3, |s| Box::pin(minority(s)))
            .growing_by(2)
            .catches(Mutant::FoundersCounted, "linearizable: read linearizable"),
        Scenario::new("read_before_the_first_commit_of_a_new_leader", 3, |s| {
            Box::pin(before_the_first_commit(s))
        })
        .catches(Mutant::FirstCommitUnawaited, "linearizable: read linearizable"),
        Scenario::new("staleness_from_receipt", 3, |s| Box::pin(late_proof(s)))
            .catches(Mutant::StalenessFromReceipt, "bounded: read bounded"),
        Scenario::new("round_shared_with_a_later_read", 3, |s| Box::pin(late_proof(s)))
            .catches(Mutant::RoundShared, "linearizable: read linearizable"),
        Scenario::new("answers_to_the_rounds_of_a_deposed_leader", 3, |s| Box::pin(earlier_answers(s)))
            .catches(Mutant::EarlierAnswerCounted, "linearizable: read linearizable"),
        Scenario::new("held_leader_and_late_answers", 3, |s| Box::pin(held(s)))
            .catches(Mutant::ReadWithoutRound, "linearizable: read linearizable"),
        Scenario::new("paused_leader_and_late_acknowledgements", 3, |s| Box::pin(paused(s)))
            .catches(Mutant::SuspensionIgnored, "lease: read lease"),
        Scenario::new("clocks_as_far_apart_as_they_may_be", 3, |s| Box::pin(apart(s)))
            .promising(LONG_PROMISE)
            .catches(Mutant::LeaseWithoutMargin, "lease: read lease"),
        Scenario::new("partial_partition_of_five", 5, |s| Box::pin(partial_partition(s)))
            .catches(Mutant::QuorumUnprobed, "liveness: the fully connected member is not the leader"),
    ]
}

/// The next leader has an entry, but does not know that the entry is committed. Once elected, it has a slow
/// disk, which delays the first commit of its term.
async fn before_the_first_commit(stage: Arc<Stage>) {
    let old = stage.leader(None).await;
    let [successor, other] = stage.others(old)[..] else { return };
    let (client, reader) = (stage.client_for(&[old], ms(600)), stage.client_of(&[successor]));
    stage.put_until_acked(&client, "k").await;
    // The third member cannot win an election, because its log is shorter.
    stage.cut(old, other).await;
    stage.member(successor).disk.stall(ms(50));
    let cut = async {
        tokio::time::sleep(ms(25)).await;
        stage.cut_one_way(old, successor).await;
    };
    tokio::join!(stage.put(&client, "k", 0), cut);
    stage.member(successor).disk.stall(ms(250));
    let until = now() + Duration::from_secs(4);
    while now() < until {
        stage.read(&reader, LINEARIZABLE, successor).await;
        stage.read(&reader, Level::Lease, successor).await;
        tokio::time::sleep(ms(7)).await;
    }
}

/// A leader's machine is suspended while the others elect a new leader. When the old leader wakes up,
/// it receives their old acknowledgements. These look recent, because its timers did not advance during
/// the suspension. turmoil cannot suspend a host, so the timers of the others leap ahead instead.
async fn paused(stage: Arc<Stage>) {
    const SLEEP: Duration = Duration::from_millis(1500);
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&others));
    stage.put_until_acked(&old, "k").await;
    stage.read(&old, Level::Lease, leader).await;
    stage.hold(leader).await;
    others.iter().for_each(|id| stage.member(*id).leap(SLEEP));
    stage.member(leader).clock.sleep_through(SLEEP);
    tokio::time::sleep(ms(30)).await;
    stage.release_and_isolate(leader).await;
    let until = now() + Duration::from_millis(1200);
    let read = |level: Level| {
        let (stage, old) = (stage.clone(), old.clone());
        async move {
            while now() < until {
                stage.read(&old, level, leader).await;
                tokio::time::sleep(ms(7)).await;
            }
        }
    };
    let write = async {
        while now() < until {
            stage.put(&new, "k", 0).await;
            tokio::time::sleep(ms(10)).await;
        }
    };
    tokio::join!(read(Level::Lease), read(LINEARIZABLE), write);
}

/// A voter's clock runs faster than its leader's, by as much as the configuration allows. Another
/// member campaigns just as the voter's promise expires.
async fn apart(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let [successor, voter] = stage.others(leader)[..] else { return };
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&[successor]));
    stage.put_until_acked(&old, "k").await;
    tokio::time::sleep(ms(200)).await;
    // The successor has all entries and loses contact with the leader long before the voter does.
    stage.cut(leader, successor).await;
    stage.member(successor).leap(LONG_PROMISE * 3);
    tokio::time::sleep(Duration::from_secs(4)).await;
    stage.isolate(leader).await;
    let ends = now() + LONG_PROMISE;
    stage.member(voter).leap(LONG_PROMISE.mul_f64(DRIFT));
    tokio::time::sleep(LONG_PROMISE.mul_f64(1.0 - 2.0 * DRIFT)).await;
    let elections = stage.world().ledger.elections();
    let campaign = async {
        while now() < ends && stage.world().ledger.elections() == elections {
            stage.member(successor).leap(ms(200));
            tokio::time::sleep(ms(20)).await;
        }
    };
    tokio::join!(campaign, contend(&stage, leader, Level::Lease, &old, &new));
}

/// The followers of an isolated leader restart immediately with shorter timeouts, and elect a new leader while the
/// old leader's lease is still valid.
async fn voters_forget(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&others));
    stage.put_until_acked(&old, "k").await;
    stage.isolate(leader).await;
    for id in &others {
        stage.member(*id).set_promise(None);
        stage.crash(*id, Loss::Some, true).await;
    }
    contend(&stage, leader, Level::Lease, &old, &new).await;
}

/// A leader is isolated, and another is elected. Clients use both.
async fn old_leader(stage: Arc<Stage>, level: Level) {
    let leader = stage.leader(None).await;
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&stage.others(leader)));
    stage.put_until_acked(&old, "k").await;
    stage.isolate(leader).await;
    contend(&stage, leader, level, &old, &new).await;
}

/// A leader whose rounds have been answered is isolated. The timers of the others leap ahead, so they elect a new
/// leader before the old one misses any answer.
async fn earlier_answers(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&stage.others(leader)));
    stage.put_until_acked(&old, "k").await;
    // The leader must have measured its distance from the others.
    tokio::time::sleep(Duration::from_secs(2)).await;
    stage.read(&old, LINEARIZABLE, leader).await;
    stage.isolate(leader).await;
    stage.others(leader).iter().for_each(|id| stage.member(*id).leap(Duration::from_millis(1500)));
    stage.put_until_acked(&new, "k").await;
    contend(&stage, leader, LINEARIZABLE, &old, &new).await;
}

/// A leader and one follower are isolated from the other three members. The timers of those three
/// leap ahead, so they elect a new leader immediately, while the old one believes that it has just
/// heard from a quorum. Clients read from the follower of the old leader.
async fn minority(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let [follower, ref rest @ ..] = stage.others(leader)[..] else { return };
    let (old, new) = (stage.client_of(&[follower]), stage.client_of(rest));
    stage.put_until_acked(&old, "k").await;
    for other in rest {
        stage.cut(leader, *other).await;
        stage.cut(follower, *other).await;
    }
    rest.iter().for_each(|id| stage.member(*id).leap(Duration::from_millis(1500)));
    contend(&stage, follower, LINEARIZABLE, &old, &new).await;
}

/// Writes to the new leader's side of the partition while reading from a member on the old leader's side.
pub async fn contend(
    stage: &Stage,
    member: u64,
    level: Level,
    old: &quorate_client::Client,
    new: &quorate_client::Client,
) {
    let until = now() + Duration::from_secs(4);
    let write = async {
        while now() < until {
            stage.put(new, "k", 0).await;
            tokio::time::sleep(ms(10)).await;
        }
    };
    let read = async {
        while now() < until {
            stage.read(old, level, member).await;
            tokio::time::sleep(ms(7)).await;
        }
    };
    tokio::join!(write, read);
}

/// A follower's read-index requests are delayed, so each response is already stale when it arrives.
async fn late_proof(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let follower = stage.others(leader)[0];
    let (client, reader) = (stage.client_of(&[leader]), stage.client_of(&[follower]));
    stage.put_until_acked(&client, "k").await;
    stage.slow_down(leader, follower).await;
    let until = now() + Duration::from_secs(5);
    let write = async {
        while now() < until {
            stage.put(&client, "k", 0).await;
            tokio::time::sleep(ms(5)).await;
        }
    };
    // Each reader has its own interval, so that they do not all join the same ReadIndex round.
    let read = |level: Level, pause: u64| {
        let (stage, reader) = (stage.clone(), reader.clone());
        async move {
            while now() < until {
                stage.read(&reader, level, follower).await;
                tokio::time::sleep(ms(pause)).await;
            }
        }
    };
    let bounded = read(Level::Bounded { max_age: ms(10) }, 3);
    let (one, two, three) = (read(LINEARIZABLE, 11), read(LINEARIZABLE, 29), read(LINEARIZABLE, 47));
    tokio::join!(write, bounded, one, two, three);
}

/// All messages between the leader and the others are delayed until a new leader exists. Then all
/// of them arrive.
async fn held(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    let (old, new) = (stage.client_of(&[leader]), stage.client_of(&others));
    stage.put_until_acked(&old, "k").await;
    stage.hold(leader).await;
    contend(&stage, leader, Level::Linearizable, &old, &new).await;
    stage.heal().await;
    for _ in 0..20 {
        stage.read(&old, Level::Linearizable, leader).await;
        stage.read(&old, Level::Lease, leader).await;
        stage.put(&new, "k", 0).await;
    }
}

/// One of five members can reach all the others, but they cannot reach each other. Writes must
/// resume once that member becomes leader.
async fn partial_partition(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let hub = stage.others(leader)[0];
    let ends = stage.others(hub);
    let client = stage.client_of(&[1, 2, 3, 4, 5]);
    stage.put_until_acked(&client, "k").await;

    // The leader gives way to no member with less space. So the hub must win an election, which needs the leader's silence.
    stage.member(hub).disk.fill_up(false);
    tokio::time::sleep(ms(3000)).await;

    for (at, a) in ends.iter().enumerate() {
        for b in &ends[at + 1..] {
            stage.cut(*a, *b).await;
        }
    }
    let until = now() + Duration::from_secs(15);
    let mut last = false;
    while now() < until {
        if stage.member(hub).leads() {
            stage.member(hub).disk.repair();
        }
        last = stage.put(&client, "k", 0).await;
        stage.read(&client, Level::Linearizable, hub).await;
        tokio::time::sleep(ms(50)).await;
    }

    stage.member(hub).disk.repair();
    if !last {
        stage.world().trace.violation("liveness: the fully connected member is not the leader after 15 s");
    }
}
