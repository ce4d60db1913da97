//! Scenarios in which the remedies meet members of different sizes. None may do harm: no history goes without need, and
//! leadership settles.

use std::sync::Arc;

use quorate_types::Level;
use tokio::time::sleep;

use super::{Scenario, Stage};
use crate::world::{Loss, ms, now};

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("a_failover_to_a_small_member", 3, |s| Box::pin(small_member(s))),
        Scenario::new("a_full_disk_beside_a_slow_one", 3, |s| Box::pin(full_and_slow(s))),
        Scenario::new("a_broken_link_between_the_leader_and_a_voter", 3, |s| Box::pin(broken_link(s))),
        Scenario::new("a_broken_link_among_five", 5, |s| Box::pin(broken_link(s))),
        Scenario::new("a_silent_voter_is_no_broken_link", 3, |s| Box::pin(silent_voter(s))),
    ]
}

/// The large leader must refuse what the small member could not hold, so that a failover changes nothing.
async fn small_member(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (small, client) = (stage.others(leader)[0], stage.client_for(&[1, 2, 3], ms(2000)));
    stage.member(small).set_index_bytes_max(8 << 10);
    stage.crash(small, Loss::Some, true).await;
    sleep(ms(4000)).await;
    let mut accepted = 0;
    while accepted < 20 && stage.put(&client, &format!("k{accepted:01000}"), 0).await {
        accepted += 1;
    }
    assert_eq!(accepted, 8, "remedies: the leader ignores the limit of n{small}");
    // The run must end with a cluster that accepts writes.
    stage.member(small).set_index_bytes_max(1 << 28);
    stage.crash(small, Loss::Some, true).await;
    stage.put_until_acked(&client, "k").await;
}

/// One member's disk is full, and another's is slow. Leadership must end up with the third, and the history must stay.
async fn full_and_slow(stage: Arc<Stage>) {
    let full = stage.leader(None).await;
    let [slow, fit] = stage.others(full)[..] else { unreachable!("there are three members") };
    let client = stage.client_for(&[1, 2, 3], ms(2000));
    let first = stage.put_at(&client, "k").await;
    for _ in 0..24 {
        stage.put_until_acked(&client, "k").await;
        sleep(ms(500)).await;
    }
    stage.member(slow).disk.stall(ms(300));
    stage.member(full).disk.fill_up(false);
    for _ in 0..20 {
        stage.put(&client, "k", 0).await;
        sleep(ms(500)).await;
    }
    let elections = stage.world().ledger.elections();
    sleep(ms(10_000)).await;
    assert!(stage.member(fit).leads(), "remedies: n{fit} is the fittest member, but does not lead");
    assert_eq!(stage.world().ledger.elections(), elections, "remedies: leadership does not settle");
    assert!(stage.read_at(&client, Level::Linearizable, fit, first).await, "remedies: the history is gone");
    stage.member(full).disk.repair();
}

/// A client that cannot move must be served at every member soon, and leadership must then stay where it is.
async fn broken_link(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let cut_off = stage.others(leader)[0];
    stage.put_until_acked(&stage.client_of(&[leader]), "k").await;
    sleep(ms(2000)).await;

    // The leader's waits grow with the election timeout, which is twice as long for a wide-area network.
    let limit = if stage.member(leader).wide { ms(6000) } else { ms(3000) };
    stage.cut(leader, cut_off).await;
    let deadline = now() + limit;
    for id in [cut_off, leader] {
        let client = stage.client_for(&[id], ms(200));
        while !stage.read(&client, Level::Linearizable, id).await {
            assert!(now() < deadline, "remedies: n{id} does not serve behind a broken link");
            sleep(ms(20)).await;
        }
    }

    let elections = stage.world().ledger.elections();
    sleep(ms(8000)).await;
    assert_eq!(stage.world().ledger.elections(), elections, "remedies: leadership does not settle");
}

/// No other leader would do better for a voter that is cut off from everybody, hangs on its disk, or restarts.
async fn silent_voter(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let voter = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    stage.put_until_acked(&client, "k").await;
    let elections = stage.world().ledger.elections();

    stage.member(voter).disk.hang(true);
    stage.put_until_acked(&client, "k").await;
    sleep(ms(4000)).await;
    stage.member(voter).disk.hang(false);

    stage.isolate(voter).await;
    sleep(ms(4000)).await;
    stage.heal().await;
    sleep(ms(4000)).await;

    stage.crash(voter, Loss::Some, true).await;
    sleep(ms(4000)).await;
    assert_eq!(stage.world().ledger.elections(), elections, "remedies: the leader has given way in vain");
}
