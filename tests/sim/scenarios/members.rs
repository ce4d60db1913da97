//! Scenarios with members that are new, have lost their data, or are listed under a wrong address.

use std::{sync::Arc, time::Duration};

use quorate_lab::torture::locker::{LockApi, Locker};
use quorate_types::{CallOptions, Error, Level, MemberChange, mutant::Mutant};
use tokio::time::{sleep, timeout};

use super::{
    Scenario, Stage,
    locks::{report_error, session},
};
use crate::world::{Loss, Stray, client_addr, ms, now};

const TIMEOUT: Duration = Duration::from_secs(5);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("the_founder_of_a_grown_cluster_is_wiped", 1, |s| Box::pin(wiped_founder(s)))
            .growing_by(2)
            .with_spare()
            .catches(Mutant::WipedFounderServes, "one cluster: "),
        Scenario::new("old_data_under_a_new_member_list", 3, |s| Box::pin(old_data(s)))
            .catches(Mutant::MemberListIgnored, "one cluster: "),
        Scenario::new("a_read_from_a_member_that_has_just_joined", 3, |s| Box::pin(new_member(s)))
            .with_spare()
            .on_slow_links()
            .catches(Mutant::ReadBeforeCatchUp, "new member: "),
        Scenario::new("a_wrong_address_for_the_leader", 3, |s| {
            Box::pin(async move { report_error(&s, wrong_address(&s).await) })
        })
        .catches(Mutant::WrongAddressAccepted, "addresses: "),
    ]
}

/// Restarts a member on a disk that does not belong to its cluster, and waits until it has stopped.
async fn restart_as_stray(stage: &Stage, id: u64, stray: Stray) {
    stage.put_until_acked(&stage.client_for(&[1, 2, 3], TIMEOUT), "k").await;
    stage.crash(id, Loss::All, false).await;
    stage.member(id).make_stray(stray);
    stage.start(id).await;
    while !stage.member(id).is_retired() {
        sleep(ms(5)).await;
    }
    stage.crash(id, Loss::All, false).await;
}

/// The founder, which is also the leader, loses its disk and restarts at once. Then it is replaced.
async fn wiped_founder(stage: Arc<Stage>) {
    restart_as_stray(&stage, 1, Stray::Wiped).await;
    stage.add_voter(4, 1).await;
}

/// A member's directory holds the data of an earlier cluster in which it was alone.
async fn old_data(stage: Arc<Stage>) {
    restart_as_stray(&stage, 3, Stray::RanAlone).await;
}

/// A member joins, and needs a while to receive the data. A client reads from it from its start.
async fn new_member(stage: Arc<Stage>) {
    let client = stage.client_for(&[1, 2, 3], TIMEOUT);
    stage.put_until_acked(&client, "k").await;
    stage.put(&client, "large", 200_000).await;
    let read = async {
        // A new client does not avoid the member after a refused connection.
        while !stage.read(&stage.client_of(&[4]), Level::Eventual, 4).await {
            sleep(ms(5)).await;
        }
    };
    tokio::join!(stage.add_voter(4, 0), read);
}

/// An operator mistypes the leader's peer address. The followers must keep reaching the leader.
async fn wrong_address(stage: &Stage) -> Result<(), Error> {
    let id = stage.leader(None).await;
    let client = stage.client_for(&[1, 2, 3], TIMEOUT);
    stage.put_until_acked(&client, "k").await;
    // A member that has just started still announces its address, which would undo the change.
    sleep(ms(2000)).await;
    let change = MemberChange::Update { id, peer_addr: format!("n{id}:7599"), client_addr: client_addr(id) };
    let changed = client.change_members(change, false, CallOptions::default()).await.map(drop);
    stage.world().trace.event("script", format!("changes the address of n{id}: {changed:?}"));
    sleep(ms(500)).await;
    // The Rust client would send a write to the leader itself. The follower has to forward that of a lock.
    let (follower, deadline) = (stage.others(id)[0], now() + TIMEOUT);
    let locker = Locker::new(client.clone(), stage.world().client_env().net(), LockApi::Etcd, "lock");
    let lease = session(&client).await?;
    while !matches!(timeout(ms(1000), locker.acquire(&client_addr(follower), lease)).await, Ok(Ok(_))) {
        if now() > deadline {
            stage.world().trace.violation(format!("addresses: n{follower} cannot reach the leader"));
            break;
        }
        sleep(ms(100)).await;
    }
    Ok(())
}
