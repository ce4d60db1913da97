//! Scenarios in which a healthy majority must serve, and a holder that renews in time must keep its lease.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, ClientBuilder, api::LeaseApi};
use quorate_types::{CallOptions, Error, mutant::Mutant};
use tokio::time::sleep;

use super::{Scenario, Stage};
use crate::{
    nemesis::Lag,
    workload::progress::{RECOVERY_MAX, expect_service, grant, hold_a_lease},
    world::{LocalReads, Loss, client_addr, ms, now},
};

const TTL: Duration = Duration::from_secs(3);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("a_leader_whose_disk_hangs", 3, |s| Box::pin(sick_leader(s, Sick::Hung)))
            .catches(Mutant::SickLeaderStays, "progress: "),
        Scenario::new("a_leader_whose_disk_crawls", 3, |s| Box::pin(sick_leader(s, Sick::Slow)))
            .catches(Mutant::SickLeaderStays, "progress: "),
        Scenario::new("a_leader_that_is_starved", 5, |s| Box::pin(sick_leader(s, Sick::Starved)))
            .catches(Mutant::SickLeaderStays, "progress: "),
        Scenario::new("a_deaf_leader_of_five", 5, |s| Box::pin(deaf_leader(s)))
            .with_real_keepalive()
            .catches(Mutant::QuorumUnprobed, "progress: "),
        Scenario::new("all_disks_crawl", 3, |s| Box::pin(all_slow(s))),
        Scenario::new("a_stalled_leader_among_slow_disks", 3, |s| Box::pin(stall_among_slow(s))),
        Scenario::new("a_hung_leader_with_one_follower", 3, |s| Box::pin(hung_without_successor(s))),
        Scenario::new("a_hung_leader_between_divided_followers", 3, |s| Box::pin(hung_between(s))),
        Scenario {
            local_reads: LocalReads::All,
            ..Scenario::new("a_local_reader_whose_disk_crawls", 3, |s| Box::pin(slow_borrower(s)))
        }
        .catches(Mutant::SickMemberBorrows, "progress: "),
        Scenario::new("renewals_while_nothing_is_applied", 3, |s| Box::pin(apply_stands_still(s)))
            .catches(Mutant::RenewalAwaitsApply, "holder: "),
        Scenario::new("an_outage_under_the_same_leader", 3, |s| Box::pin(outage(s)))
            .catches(Mutant::OutageCounted, "holder: "),
        Scenario::new("a_new_leader_on_full_disks", 3, |s| Box::pin(full_disks(s)))
            .catches(Mutant::RenewalNeedsSpace, "holder: "),
    ]
}

#[derive(Clone, Copy)]
enum Sick {
    Hung,
    Slow,
    Starved,
}

/// A client of all members that retries its writes.
fn client(stage: &Stage) -> Client {
    let members = stage.world().members.iter().map(|member| client_addr(member.id));
    ClientBuilder::new(members)
        .timeout(TTL)
        .env(stage.world().client_env())
        .build()
        .expect("endpoints are valid")
}

/// Writes a few times per second, whatever the answers are.
async fn write_until(stage: &Stage, id: u64, until: Duration) {
    let client = stage.client_of(&[id]);
    while now() < until {
        stage.put(&client, "k", 0).await;
        sleep(ms(100)).await;
    }
}

async fn sick_leader(stage: Arc<Stage>, how: Sick) {
    let leader = stage.leader(None).await;
    let (member, client, until) = (stage.member(leader), client(&stage), now() + RECOVERY_MAX * 2);
    let falling_sick = async {
        sleep(ms(1000)).await;
        match how {
            Sick::Hung => member.disk.hang(true),
            Sick::Slow => member.disk.stall(ms(300)),
            Sick::Starved => member.node().expect("the leader runs").member().simulate_starvation(ms(100)),
        }
        write_until(&stage, leader, now() + RECOVERY_MAX / 2).await;
        expect_service(stage.world(), &client, Lag::default(), until).await;
    };
    tokio::join!(biased; hold_a_lease(stage.world(), &client, TTL, until), falling_sick);
    let status = member.node().expect("the member runs").status().await;
    if status.ready || status.sickness.is_none() || status.leader_id == Some(leader) {
        stage.world().trace.violation(format!("progress: n{leader} is sick, but reports {status:?}"));
    }
    member.disk.hang(false);
}

/// The leader repeats an append for as long as it hears no answer. An election needs all three healthy members.
async fn deaf_leader(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let others = stage.others(leader);
    stage.isolate(others[0]).await;
    for id in &others {
        stage.cut_one_way(*id, leader).await;
    }
    let term = stage.member(leader).voted_term();
    write_until(&stage, leader, now() + RECOVERY_MAX / 2).await;
    // A campaign needs the pre-votes of all three, so it shows that the leader has let them go.
    if others[1..].iter().all(|id| stage.member(*id).voted_term() <= term) {
        stage
            .world()
            .trace
            .violation("progress: a deaf leader prevents an election while its connections last");
    }
    expect_service(stage.world(), &stage.client_for(&others[1..], TTL), Lag::default(), now() + TTL).await;
}

/// No member is better than the leader.
async fn all_slow(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let elections = stage.world().ledger.elections();
    stage.world().members.iter().for_each(|member| member.disk.stall(ms(80)));
    write_until(&stage, leader, now() + RECOVERY_MAX * 2).await;
    if stage.world().ledger.elections() != elections {
        stage
            .world()
            .trace
            .violation("progress: leadership has moved between equally slow members".to_owned());
    }
}

/// The followers are much faster than the stalled leader, but their election takes several timeouts.
async fn stall_among_slow(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    stage.world().members.iter().for_each(|member| member.disk.stall(ms(170)));
    let client = stage.client_for(&[1, 2, 3], TTL);
    stage.put(&client, "k", 0).await;
    stage.member(leader).disk.hang(true);
    stage.put(&client, "k", 0).await;
    stage.member(leader).disk.hang(false);
    sleep(TTL).await;
    if !stage.put(&client, "k", 0).await {
        stage.world().trace.violation("progress: no write succeeds after the leader's stall");
    }
}

/// No election can succeed without the leader's disk, but renewals do not need it.
async fn hung_without_successor(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let client = stage.client_for(&[leader], TTL);
    let down = stage.others(leader)[0];
    stage.crash(down, Loss::Some, false).await;
    let hanging = async {
        sleep(ms(500)).await;
        stage.member(leader).disk.hang(true);
        stage.put(&stage.client_of(&[leader]), "k", 0).await;
    };
    tokio::join!(biased; hold_a_lease(stage.world(), &client, TTL, now() + TTL * 4), hanging);
    stage.start(down).await;
    stage.member(leader).disk.hang(false);
}

/// Both followers are healthy, but neither can get the other's vote.
async fn hung_between(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (client, others) = (stage.client_for(&[leader], TTL), stage.others(leader));
    stage.cut(others[0], others[1]).await;
    let hanging = async {
        sleep(TTL * 2).await;
        stage.member(leader).disk.hang(true);
        stage.put(&stage.client_of(&[leader]), "k", 0).await;
    };
    tokio::join!(biased; hold_a_lease(stage.world(), &client, TTL, now() + TTL * 5), hanging);
    stage.member(leader).disk.hang(false);
}

/// Between two writes, a slow follower catches up, and could borrow a lease for which the next write would wait.
async fn slow_borrower(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    stage.member(stage.others(leader)[0]).disk.stall(ms(300));
    write_until(&stage, leader, now() + RECOVERY_MAX).await;
    let (client, mut slow_writes) = (stage.client_of(&[leader]), 0);
    for _ in 0..8 {
        sleep(ms(450)).await;
        slow_writes += usize::from(!stage.put(&client, "k", 0).await);
    }
    if slow_writes > 0 {
        stage
            .world()
            .trace
            .violation(format!("progress: {slow_writes} writes have waited for a sick follower"));
    }
}

/// Computing takes no simulated time, so short stalls of the leader's disk stand in for large commands. The lease is
/// shorter than a stall, and its first renewal needs a log entry.
async fn apply_stands_still(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (client, until) = (client(&stage), now() + Duration::from_secs(3));
    let idle = grant(&client, TTL).await;
    let stalling = async {
        sleep(TTL / 2 + ms(200)).await;
        stage.member(leader).disk.hang(true);
        stage.put(&stage.client_of(&[leader]), "k", 0).await;
        let options = CallOptions { timeout: Some(ms(400)), ..CallOptions::default() };
        if let Err(error) = client.keep_alive(idle, options).await {
            stage.world().trace.violation(format!("holder: an idle lease cannot be renewed: {error}"));
        }
        sleep(ms(300)).await;
        stage.member(leader).disk.hang(false);
    };
    tokio::join!(biased; hold_a_lease(stage.world(), &client, ms(700), until), stalling);
}

/// The leader stays up and keeps its term, while its followers are down for longer than the time to live.
async fn outage(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let client = stage.client_of(&[leader]);
    let lease = grant(&client, TTL).await;
    for id in stage.others(leader) {
        stage.crash(id, Loss::Some, false).await;
    }
    sleep(TTL * 2).await;
    for id in stage.others(leader) {
        stage.start(id).await;
    }
    loop {
        match client.keep_alive(lease, CallOptions::default()).await {
            Ok(_) => return,
            Err(Error::LeaseNotFound(_)) => {
                return stage
                    .world()
                    .trace
                    .violation("holder: a lease has ended during an outage".to_owned());
            }
            Err(_) => sleep(ms(200)).await,
        }
    }
}

async fn full_disks(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (client, members) = (client(&stage), &stage.world().members);
    let filling = async {
        sleep(ms(500)).await;
        members.iter().for_each(|member| member.disk.fill_up(false));
        sleep(ms(2000)).await;
        stage.member(leader).hand_over();
    };
    tokio::join!(biased; hold_a_lease(stage.world(), &client, TTL, now() + TTL * 3), filling);
    members.iter().for_each(|member| member.disk.repair());
}
