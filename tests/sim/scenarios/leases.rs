//! Scenarios with leases: only the current leader may expire them, a successful keep-alive must
//! be honoured, a new leader does not extend them, and a revocation is answered when it is done.

use std::{sync::Arc, time::Duration};

use futures::future::try_join_all;
use quorate_client::{
    Client,
    api::{KvApi, LeaseApi},
};
use quorate_lab::torture::locker::{LockApi, Locker};
use quorate_store::state::LEASE_STEP_KEYS;
use quorate_types::{
    CallOptions, Error, Grant, KeyRange, LeaseId, Level, Limits, Op, Put, Range, Txn, mutant::Mutant,
};

use super::{
    Scenario, Stage,
    locks::{report_error, session},
};
use crate::{
    workload::Leased,
    world::{Loss, ms, now},
};

const TTL: Duration = Duration::from_secs(1);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("expired_by_an_old_leader", 3, |s| Box::pin(expired_by_an_old_leader(s)))
            .catches(Mutant::ExpiredByOldLeader, "leases: "),
        Scenario::new("keep_alive_and_the_end_of_its_lease", 3, |s| Box::pin(stalled_expiry(s)))
            .catches(Mutant::ExpiryOutcomeIgnored, "leases: "),
        Scenario::new("an_expiry_whose_retry_fails", 3, |s| Box::pin(refused_retry(s)))
            .catches(Mutant::ExpiryOutcomeIgnored, "leases: "),
        Scenario::new("leases_while_leaders_keep_changing", 3, |s| Box::pin(changing_leaders(s)))
            .catches(Mutant::LeaseRestartsWithLeader, "ended late"),
        Scenario::new("a_revocation_in_several_steps", 1, |s| {
            Box::pin(async move { report_error(&s, long_revocation(&s).await) })
        })
        .catches(Mutant::RevocationAnsweredEarly, "revocation: "),
    ]
}

async fn grant(stage: &Stage, client: &Client, ttl: Duration) -> Leased {
    loop {
        let alive_from = now();
        let grant = Grant { id: 0, ttl, session: false };
        if let Ok(granted) = client.grant(grant, CallOptions::default()).await {
            let id = granted.result.id;
            stage.world().trace.event("script", format!("is granted lease {id}"));
            return Leased { id, ttl, alive_from, left_at: now(), is_in_doubt: false };
        }
        tokio::time::sleep(ms(10)).await;
    }
}

/// Keeps a lease alive until `until`. Returns the time at which the last successful keep-alive was sent.
async fn keep(stage: &Stage, client: &Client, lease: u64, until: Duration) -> Option<Duration> {
    let mut alive_from = None;
    while now() < until {
        let sent = now();
        if client.keep_alive(lease, CallOptions::default()).await.is_ok() {
            stage.world().trace.event("script", format!("keeps lease {lease} alive, sent at {sent:?}"));
            alive_from = Some(sent);
        }
        tokio::time::sleep(ms(23)).await;
    }
    alive_from
}

/// Records that the holder has abandoned a lease that it kept alive.
fn leave(stage: &Stage, leased: Leased, alive_from: impl IntoIterator<Item = Duration>) {
    let alive_from = alive_from.into_iter().fold(leased.alive_from, Duration::max);
    stage.clients.history().leases.push(Leased { alive_from, left_at: now(), is_in_doubt: true, ..leased });
}

/// A lease runs out on an isolated leader's clock while the holder keeps it alive through the new leader.
/// Then the old leader is reconnected.
///
/// The leader stops its clock once it notices that it is isolated, so the lease must run out before that.
async fn expired_by_an_old_leader(stage: Arc<Stage>) {
    let old = stage.leader(None).await;
    let (here, there) = (stage.client_of(&[old]), stage.client_of(&stage.others(old)));
    let ttl = 12 * TTL;
    let leased = grant(&stage, &here, ttl).await;
    tokio::time::sleep(ttl - ms(500)).await;
    stage.isolate(old).await;
    let kept = keep(&stage, &there, leased.id, now() + Duration::from_millis(2500)).await;
    stage.join(old).await;
    let later = keep(&stage, &there, leased.id, now() + Duration::from_secs(2)).await;
    leave(&stage, leased, kept.into_iter().chain(later));
    // The run ends a few seconds after the script, and the lease must have expired by then.
    tokio::time::sleep(ttl / 2).await;
}

/// Stops a follower, and grants a lease. Returns the leader, that follower and the lease. The caller must then stall
/// the leader's disk.
///
/// The log would order a keep-alive after the expiry if the lease were marked as idle. To prevent the mark, the
/// leader is kept busy with that of an older lease.
async fn lease_that_stays_unmarked(stage: &Stage) -> (u64, u64, Leased) {
    let leader = stage.leader(None).await;
    let down = stage.others(leader)[0];
    let client = stage.client_of(&[leader]);
    stage.crash(down, Loss::Some, false).await;
    grant(stage, &client, TTL * 4).await;
    tokio::time::sleep(TTL * 2 - ms(430)).await;
    let leased = grant(stage, &client, TTL).await;
    tokio::time::sleep(ms(100)).await;
    (leader, down, leased)
}

/// One member is down, and the leader's disk is stalled. The expiry of a lease therefore reaches
/// only the third member, and is not committed for a long time. The holder continues to send
/// keep-alives.
async fn stalled_expiry(stage: Arc<Stage>) {
    let (leader, down, leased) = lease_that_stays_unmarked(&stage).await;
    let client = stage.client_of(&[leader]);
    // Just beyond the timeout of the expiry.
    stage.member(leader).disk.stall(ms(5750));
    tokio::time::sleep(TTL / 2).await;
    stage.member(leader).disk.stall(Duration::ZERO);
    tokio::time::sleep(TTL).await;
    let (lease, until) = (leased.id, now() + Duration::from_secs(8));
    let keeping = (0..8u64).map(|number| {
        let (stage, client) = (stage.clone(), client.clone());
        async move {
            tokio::time::sleep(ms(number * 7)).await;
            keep(&stage, &client, lease, until).await
        }
    });
    let kept = futures::future::join_all(keeping).await;
    stage.start(down).await;
    leave(&stage, leased, kept.into_iter().flatten());
}

/// As in [`stalled_expiry`], but the leader has no quorum for a moment when it proposes the expiry again. That retry
/// is refused, while the first proposal is still in the log.
async fn refused_retry(stage: Arc<Stage>) {
    let (leader, down, leased) = lease_that_stays_unmarked(&stage).await;
    let member = stage.member(leader);
    member.disk.hang(true);
    tokio::time::sleep(ms(5500)).await;
    stage.hold(leader).await;
    tokio::time::sleep(ms(570)).await;
    let node = member.node().expect("the leader runs");
    let keep_alive = async |number: u64| {
        tokio::time::sleep(ms(number * 10)).await;
        let (sent, options) = (now(), CallOptions { timeout: Some(ms(200)), ..CallOptions::default() });
        node.keep_alive(leased.id, options).await.ok().map(|_| sent)
    };
    let (kept, ()) = tokio::join!(biased; futures::future::join_all((0..20).map(keep_alive)), stage.heal());
    member.disk.hang(false);
    stage.start(down).await;
    leave(&stage, leased, kept.into_iter().flatten());
}

/// The leader changes several times per TTL, by transfer and by crash. One lease is abandoned at once, and must
/// expire meanwhile. Another is kept alive, and must not.
async fn changing_leaders(stage: Arc<Stage>) {
    stage.leader(None).await;
    let (client, ttl) = (stage.client_for(&[1, 2, 3], ms(500)), 4 * TTL);
    let (abandoned, kept) = (grant(&stage, &client, ttl).await, grant(&stage, &client, ttl).await);
    stage.clients.history().leases.push(abandoned);
    let mut alive_from = Vec::new();
    for round in 0..9 {
        let until = now() + ms(1500);
        while now() < until {
            // The commits show that the cluster is working.
            stage.put(&client, "k", 0).await;
            tokio::time::sleep(ms(150)).await;
        }
        alive_from.extend(keep(&stage, &client, kept.id, now() + ms(1)).await);
        match stage.leader(None).await {
            leader if round % 3 == 2 => stage.crash(leader, Loss::Some, true).await,
            leader => stage.member(leader).hand_over(),
        }
    }
    leave(&stage, kept, alive_from);
}

/// A lease holds a lock, and has more keys than one command deletes. When its revocation is answered, the keys
/// must be gone, and the lock's guard must fail.
async fn long_revocation(stage: &Stage) -> Result<(), Error> {
    let client = stage.client_for(&[1], Duration::from_secs(10));
    stage.put_until_acked(&client, "k").await;
    let lease = session(&client).await?;
    attach_keys(&client, lease, LEASE_STEP_KEYS as usize + 1).await?;
    // Keys are deleted in order, so the lock's entry is the last.
    let locker = Locker::new(client.clone(), stage.world().client_env().net(), LockApi::Recipe, "z");
    let guards = vec![locker.acquire("", lease).await?.guard()];
    client.revoke(lease, CallOptions::default()).await?;
    let put = Put { key: "guarded".into(), ..Put::default() };
    let count = Range { count_only: true, ..Range::new(KeyRange::prefix("a/")) };
    let (written, left) = tokio::join!(
        client.put_with(put, CallOptions { guards, ..CallOptions::default() }),
        client.range_with(count, Level::Linearizable.into(), CallOptions::default())
    );
    if written.is_ok() {
        stage.world().trace.violation("revocation: the guard of a revoked lease was accepted");
    }
    if left?.result.count > 0 {
        stage.world().trace.violation("revocation: keys of the lease were left after the answer");
    }
    Ok(())
}

async fn attach_keys(client: &Client, lease: LeaseId, count: usize) -> Result<(), Error> {
    let put = |number| Op::Put(Put { key: format!("a/{number}").into(), lease, ..Put::default() });
    let puts: Vec<Op> = (0..count).map(put).collect();
    let txn = |ops: &[Op]| {
        client.txn_with(Txn { then_ops: ops.to_vec(), ..Txn::default() }, CallOptions::default())
    };
    try_join_all(puts.chunks(Limits::default().txn_ops_max).map(txn)).await.map(drop)
}
