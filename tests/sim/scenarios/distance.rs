//! Scenarios in which all links are long, or all disks slow. Odd seeds have the default timeouts.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_types::{Level, MemberChange};
use tokio::time::sleep;

use super::{Scenario, Stage};
use crate::world::{Loss, ms, now};

const CALL_MAX: Duration = Duration::from_secs(5);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("three_continents", 3, |s| Box::pin(fail_over(s, ms(300), ms(0)))),
        Scenario::new("five_continents", 5, |s| Box::pin(fail_over(s, ms(300), ms(0)))),
        Scenario::new("three_slow_disks", 3, |s| Box::pin(fail_over(s, ms(2), ms(500)))),
        Scenario::new("five_slow_disks", 5, |s| Box::pin(fail_over(s, ms(2), ms(500)))),
        Scenario::new("slow_disks_on_three_continents", 3, |s| Box::pin(fail_over(s, ms(300), ms(500)))),
        Scenario::new("a_leader_that_moves_too_far", 3, |s| Box::pin(too_far(s))),
        Scenario::new("writes_to_distant_followers", 3, |s| Box::pin(steady_writes(s))),
        Scenario::new("followers_see_a_commit_before_the_next_heartbeat", 3, |s| Box::pin(prompt_commits(s))),
    ]
}

/// Slows all members down, and returns the leader once they have measured their distances.
async fn spread(stage: &Stage, round_trip: Duration, sync: Duration) -> u64 {
    stage.leader(None).await;
    for member in &stage.world().members {
        stage.move_away(member.id, round_trip).await;
        member.disk.stall(sync);
    }
    sleep(Duration::from_secs(8)).await;
    stage.leader(None).await
}

/// The cluster keeps its leader, hands leadership over, and replaces a leader that has crashed.
async fn fail_over(stage: Arc<Stage>, round_trip: Duration, sync: Duration) {
    let first = spread(&stage, round_trip, sync).await;
    let advice = stage.member(first).node().expect("the leader runs").status().await.timeout_advice;
    assert_eq!(advice.is_some(), round_trip > ms(120) && !stage.member(first).wide, "{advice:?}");
    let second = stage.others(first)[0];
    expect_stable_service(&stage, &[first, second]).await;

    stage.member(first).change(MemberChange::Lead(second), false);
    assert_eq!(stage.leader(Some(first)).await, second, "progress: another member has taken over");
    stage.put_until_acked(&stage.client_for(&[second], CALL_MAX), "k").await;

    stage.crash(second, Loss::Some, false).await;
    // This leaves time for a few split votes.
    let elections = CALL_MAX + (round_trip + sync) * 25;
    let (rest, crashed) = (stage.others(second), now());
    while !stage.put(&stage.client_for(&rest, CALL_MAX), "k", 0).await {
        assert!(now() < crashed + elections, "progress: the majority finds no leader");
    }
    expect_stable_service(&stage, &rest).await;
    stage.start(second).await;
    for member in &stage.world().members {
        stage.move_away(member.id, ms(2)).await;
    }
}

async fn expect_stable_service(stage: &Stage, members: &[u64]) {
    let elections = stage.world().ledger.elections();
    for id in members.iter().cycle().take(6) {
        let client = stage.client_for(&[*id], CALL_MAX);
        assert!(stage.put(&client, "k", 0).await, "progress: a put through n{id} has failed");
        assert!(stage.read(&client, Level::Linearizable, *id).await, "progress: a get from n{id} has failed");
    }
    assert_eq!(stage.world().ledger.elections(), elections, "progress: a healthy leader was replaced");
}

/// The followers still hear the leader, but their answers are too late for it to accept writes.
async fn too_far(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    for round_trip in [200, 360] {
        stage.move_away(leader, ms(round_trip)).await;
        sleep(CALL_MAX).await;
    }
    expect_stable_service(&stage, &stage.others(leader)).await;
    stage.move_away(leader, ms(2)).await;
}

/// A write does not wait for the answer to the previous one, nor for a sync of each earlier one.
async fn steady_writes(stage: Arc<Stage>) {
    let leader = spread(&stage, ms(100), ms(10)).await;
    let client = stage.client_for(&[leader], CALL_MAX);
    let median = async |count: u32, interval: Duration| {
        let put = async |nth| {
            sleep(interval * nth).await;
            let began = now();
            assert!(stage.put(&client, "k", 0).await);
            now() - began
        };
        let mut times = join_all((0..count).map(put)).await;
        times.sort();
        times[times.len() / 2]
    };
    let (lone, busy) = (median(9, ms(400)).await, median(200, ms(10)).await);
    assert!(busy < lone + ms(25), "progress: a put takes {lone:?} alone, and {busy:?} among others");
}

/// A commit is announced at once, although the announcement gets no reply.
async fn prompt_commits(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    for member in &stage.world().members {
        stage.move_away(member.id, ms(2)).await;
        member.disk.fix_sync_time(ms(1));
    }
    sleep(Duration::from_secs(3)).await;
    let node = |id| stage.member(id).node().expect("the member runs");
    let client = stage.client_for(&[leader], CALL_MAX);
    for _ in 0..20 {
        assert!(stage.put(&client, "k", 0).await);
        sleep(ms(10)).await;
        let revision = |id| node(id).header("").revision;
        assert!(
            stage.others(leader).into_iter().all(|id| revision(id) == revision(leader)),
            "progress: a follower lags"
        );
    }
}
