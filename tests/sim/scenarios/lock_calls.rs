//! Scenarios with the APIs for locks: all of them on one name, and calls that are abandoned or fail.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, recipes::lock};
use quorate_lab::torture::locker::{LockApi, Locker};
use quorate_types::{CallOptions, Error, Held, LeaseId, mutant::Mutant};
use tokio::time::{sleep, timeout};

use super::{
    Scenario, Stage,
    locks::{client, report_error, session},
};
use crate::world::{Loss, SimNet, client_addr, ms};

/// The APIs in which a member waits on behalf of the client.
const SERVICES: [LockApi; 2] = [LockApi::Service, LockApi::Etcd];

/// Long enough to join a queue, or to get a lock that is free.
const MOMENT: Duration = Duration::from_millis(300);

/// Long enough for a member that was cut off to clean up after a call.
const CLEAN_UP: Duration = Duration::from_secs(2);

const TIMEOUT: Duration = Duration::from_secs(5);

/// Longer than a leader waits for a silent member, with any of the simulated timings.
const LONG_SILENCE: Duration = Duration::from_secs(10);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("one_lock_through_every_api", 3, |s| {
            Box::pin(async move { report_error(&s, every_api(&s).await) })
        })
        .catches(Mutant::EtcdEntriesIgnored, "mutual exclusion: "),
        Scenario::new("a_clean_up_that_comes_after_the_retry", 3, |s| {
            Box::pin(async move { report_error(&s, late_clean_ups(&s).await) })
        })
        .catches(Mutant::LateCleanupRemovesRetry, "mutual exclusion: "),
        Scenario::new("a_waiter_whose_member_shuts_down", 3, |s| {
            Box::pin(async move { report_error(&s, shutdowns(&s).await) })
        }),
        Scenario::new("a_waiter_that_calls_again_keeps_its_place", 3, |s| {
            Box::pin(async move { report_error(&s, returns(&s).await) })
        }),
        Scenario::new("waiters_while_the_leader_is_paused", 3, |s| {
            Box::pin(async move { report_error(&s, queue_during(&s, Paused::Leader).await) })
        })
        .with_real_keepalive()
        .catches(Mutant::ResumedLeaderEvicts, "order of waiters: "),
        Scenario::new("waiters_while_all_members_are_paused", 3, |s| {
            Box::pin(async move { report_error(&s, queue_during(&s, Paused::All).await) })
        })
        .with_real_keepalive()
        .catches(Mutant::ResumedLeaderEvicts, "order of waiters: "),
        Scenario::new("waiters_while_a_follower_is_paused", 3, |s| {
            Box::pin(async move { report_error(&s, queue_during(&s, Paused::Follower).await) })
        })
        .with_real_keepalive(),
    ]
}

/// A client of one lock, with a lease that outlasts its part of the script.
#[derive(Clone)]
struct Contender {
    locker: Locker,
    lease: LeaseId,
}

impl Contender {
    async fn new(stage: &Stage, client: &Client, api: LockApi, name: &str) -> Result<Contender, Error> {
        let locker = Locker::new(client.clone(), stage.world().client_env().net(), api, name);
        Ok(Contender { locker, lease: session(client).await? })
    }

    /// Waits for the lock at member `id`, and hangs up after `limit`.
    async fn acquire(&self, id: u64, limit: Duration) -> Result<Held, Error> {
        let granted = timeout(limit, self.locker.acquire(&client_addr(id), self.lease)).await;
        granted.unwrap_or_else(|_| Err(Error::deadline("the lock")))
    }

    async fn release(&self, id: u64, held: Held) -> Result<(), Error> {
        self.locker.release(&client_addr(id), held.guard(), TIMEOUT).await.map(drop)
    }
}

/// Checks that a lock, which is held, is not granted through `api`.
async fn expect_held(stage: &Stage, client: &Client, api: LockApi, name: &str) -> Result<(), Error> {
    let other = Contender::new(stage, client, api, name).await?;
    if other.acquire(stage.leader(None).await, MOMENT).await.is_ok() {
        stage.world().trace.violation(format!("mutual exclusion: {api:?} got {name}, which was held"));
    }
    Ok(())
}

/// For each API, a client holds a lock while clients of all APIs ask for it.
async fn every_api(stage: &Stage) -> Result<(), Error> {
    let client = client(stage).await;
    for holder in LockApi::ALL {
        for other in LockApi::ALL {
            let name = format!("{holder:?}-{other:?}");
            Contender::new(stage, &client, *holder, &name).await?.acquire(1, TIMEOUT).await?;
            expect_held(stage, &client, *other, &name).await?;
        }
    }
    Ok(())
}

async fn late_clean_ups(stage: &Stage) -> Result<(), Error> {
    let client = client(stage).await;
    for api in SERVICES {
        late_clean_up(stage, &client, api, true).await?;
        late_clean_up(stage, &client, api, false).await?;
    }
    Ok(())
}

/// A client waits at a follower that is then cut off. It hangs up, and retries at the leader. The follower's
/// clean-up arrives after the retry was granted, or while it still waits.
async fn late_clean_up(stage: &Stage, client: &Client, api: LockApi, is_granted: bool) -> Result<(), Error> {
    let name = format!("{api:?}-{is_granted}");
    let (leader, holder) = (stage.leader(None).await, Contender::new(stage, client, api, &name).await?);
    let (follower, waiter) = (stage.others(leader)[0], Contender::new(stage, client, api, &name).await?);
    let held = holder.acquire(leader, TIMEOUT).await?;
    let cut_off = async {
        sleep(MOMENT).await;
        stage.hold(follower).await;
    };
    let (abandoned, ()) = tokio::join!(waiter.acquire(follower, MOMENT + ms(50)), cut_off);
    stage.world().trace.event("script", format!("hangs up on n{follower}: {abandoned:?}"));
    let release = async {
        sleep(MOMENT).await;
        if !is_granted {
            stage.heal().await;
            sleep(CLEAN_UP).await;
        }
        holder.release(leader, held).await
    };
    tokio::try_join!(waiter.acquire(leader, TIMEOUT), release)?;
    if is_granted {
        stage.heal().await;
        sleep(CLEAN_UP).await;
    }
    expect_held(stage, client, api, &name).await
}

async fn shutdowns(stage: &Arc<Stage>) -> Result<(), Error> {
    let client = client(stage).await;
    for api in SERVICES {
        let leader = stage.leader(None).await;
        shutdown(stage, &client, api, stage.others(leader)[0]).await?;
        shutdown(stage, &client, api, leader).await?;
    }
    Ok(())
}

/// A call fails because member `id` shuts down. The client does not retry, and its lease stays alive. It must
/// not get the lock when the holder releases it.
async fn shutdown(stage: &Stage, client: &Client, api: LockApi, id: u64) -> Result<(), Error> {
    let (name, other) = (format!("{api:?}-{id}"), stage.others(id)[0]);
    let contender = || Contender::new(stage, client, api, &name);
    let (holder, waiter, next) = (contender().await?, contender().await?, contender().await?);
    let held = holder.acquire(other, TIMEOUT).await?;
    let (failed, ()) = tokio::join!(waiter.acquire(id, 3 * TIMEOUT), restart_soon(stage, id));
    stage.world().trace.event("script", format!("waited at n{id}: {failed:?}"));
    stage.until(|| stage.member(id).node().is_some_and(|node| *node.readiness().borrow())).await;
    holder.release(other, held).await?;
    if next.acquire(other, 2 * TIMEOUT).await.is_err() {
        stage.world().trace.violation(format!("locks: a call that failed holds {name}"));
    }
    Ok(())
}

/// Shuts member `id` down after a moment, and starts it again.
async fn restart_soon(stage: &Stage, id: u64) {
    sleep(MOMENT).await;
    stage.member(id).leave();
    while stage.member(id).node().is_some() {
        sleep(ms(5)).await;
    }
    stage.crash(id, Loss::All, true).await;
}

/// A waiter's stream ends, because it hangs up or its member restarts, and it calls again a second later. Only the native API
/// keeps its place, and no API keeps it for a client that stays away.
async fn returns(stage: &Stage) -> Result<(), Error> {
    let client = client(stage).await;
    for api in SERVICES {
        for restarts in [false, true] {
            let (name, leader) = (format!("{api:?}-{restarts}"), stage.leader(None).await);
            let (follower, contender) =
                (stage.others(leader)[0], || Contender::new(stage, &client, api, &name));
            let (holder, waiter) = (contender().await?, contender().await?);
            holder.acquire(leader, TIMEOUT).await?;

            if restarts {
                let _ = tokio::join!(waiter.acquire(follower, TIMEOUT), restart_soon(stage, follower));
            } else {
                let _ = waiter.acquire(follower, MOMENT).await;
            }
            sleep(ms(1000)).await;
            let kept =
                if api == LockApi::Service { vec![holder.lease, waiter.lease] } else { vec![holder.lease] };
            expect_order(stage, &client, &name, &kept).await?;

            // The entry outlasts the withdrawal of the first call's claim.
            let returned = async {
                sleep(TIMEOUT).await;
                expect_order(stage, &client, &name, &[holder.lease, waiter.lease]).await
            };
            tokio::join!(waiter.acquire(leader, TIMEOUT + MOMENT), returned).1?;

            sleep(TIMEOUT).await;
            expect_order(stage, &client, &name, &[holder.lease]).await?;
        }
    }
    Ok(())
}

async fn expect_order(stage: &Stage, client: &Client, name: &str, expected: &[LeaseId]) -> Result<(), Error> {
    let found = waiting_order(client, name).await?;
    if found != expected {
        stage
            .world()
            .trace
            .violation(format!("order of waiters: {found:?} instead of {expected:?} for {name}"));
    }
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Paused {
    Leader,
    Follower,
    All,
}

/// Clients wait at both followers, through each service. After the outage, only those at a paused follower may have
/// left the queue, and they must have.
async fn queue_during(stage: &Stage, paused: Paused) -> Result<(), Error> {
    let (client, name) = (client(stage).await, "queue");
    let leader = stage.leader(None).await;
    let followers = stage.others(leader);
    Contender::new(stage, &client, LockApi::Service, name).await?.acquire(leader, TIMEOUT).await?;

    let mut expected = waiting_order(&client, name).await?;
    for api in SERVICES {
        for id in followers.clone() {
            let locker = Locker::new(client.clone(), Arc::new(SimNet::without_pings()), api, name);
            let waiter = Contender { locker, lease: session(&client).await? };
            if paused != Paused::Follower || id != followers[0] {
                expected.push(waiter.lease);
            }
            tokio::spawn(async move { waiter.acquire(id, 3 * LONG_SILENCE).await });
            sleep(MOMENT).await;
        }
    }

    let paused = match paused {
        Paused::Leader => vec![leader],
        Paused::Follower => vec![followers[0]],
        Paused::All => vec![1, 2, 3],
    };
    paused.iter().for_each(|id| stage.member(*id).pause());
    sleep(LONG_SILENCE).await;
    paused.iter().for_each(|id| stage.member(*id).resume());
    sleep(TIMEOUT).await;

    expect_order(stage, &client, name, &expected).await
}

/// Returns the leases in a lock's queue, beginning with the holder's.
async fn waiting_order(client: &Client, name: &str) -> Result<Vec<LeaseId>, Error> {
    let queue = lock::inspect(client, &name.to_owned().into(), CallOptions::default()).await?;
    Ok(queue.entries.iter().map(|entry| entry.kv.lease).collect())
}
