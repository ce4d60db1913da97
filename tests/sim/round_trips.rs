//! Bounds the round trips of each call while many are in progress. Simulated time is exact, so a call that waits for
//! another one fails these tests.

use std::{cell::RefCell, ops::ControlFlow, time::Duration};

use futures::future::{try_join, try_join_all};
use libtest_mimic::{Failed, Trial};
use quorate_client::{Client, ClientBuilder, api::LeaseApi};
use quorate_common::env::random;
use quorate_types::{CallOptions, Error, Grant, Route};
use tokio::time::{Instant, sleep};

use crate::{
    nemesis::CLIENTS,
    run::{Ending, build_with_tick, drive, simulating},
    sizing::{FOLLOWER, LEADER, lead},
    world::{Layout, LocalReads, World, client_addr, ms},
};

const SEED: u64 = 2;
/// The round trip between two members.
const BETWEEN_MEMBERS: Duration = Duration::from_millis(40);
/// The round trip between a client and any member.
const TO_MEMBER: Duration = Duration::from_millis(20);
/// The time for syncs, for the pace of overlapping requests, and for the simulator's ticks.
const SLACK: Duration = Duration::from_millis(12);

const CALLS_PER_CALLER: usize = 20;

#[derive(Clone, Copy, Debug)]
enum Call {
    /// A linearizable read at this member.
    Get(u64),
    Put,
    Renewal,
    Update,
    /// From the call that releases a lock until the next waiter holds it.
    Handover,
    /// A mirror catches up with a write outside its prefix, of which only a progress report tells it.
    Sync,
}

impl Call {
    /// The time that the messages of the call need.
    fn least(self, members: u64) -> Duration {
        match self {
            Call::Get(FOLLOWER) if members > 3 => TO_MEMBER + BETWEEN_MEMBERS * 2,
            Call::Update => TO_MEMBER * 2 + BETWEEN_MEMBERS,
            // The mirror reads the revision at any member, and then asks its watch for progress.
            Call::Sync => Call::Get(FOLLOWER).least(members) + TO_MEMBER,
            // The waiter's watch may be on a follower, which learns of the commit after the leader.
            Call::Handover => TO_MEMBER + BETWEEN_MEMBERS * 3 / 2,
            _ => TO_MEMBER + BETWEEN_MEMBERS,
        }
    }
}

/// Each call, with the number of callers that make it at the same time.
const CASES: [(Call, usize); 9] = [
    (Call::Get(LEADER), 1),
    (Call::Get(LEADER), 64),
    (Call::Get(FOLLOWER), 1),
    (Call::Get(FOLLOWER), 64),
    (Call::Put, 8),
    (Call::Renewal, 8),
    (Call::Update, 1),
    (Call::Handover, 8),
    (Call::Sync, 1),
];

pub fn tests() -> [Trial; 2] {
    [3, 5].map(|members| Trial::test(format!("round_trips::with_{members}_members"), move || check(members)))
}

fn check(members: u64) -> Result<(), Failed> {
    simulating(SEED, None, || {
        let layout = Layout { founders: members, joiners: 0, bandwidth: None, local_reads: LocalReads::None };
        let world = World::new(SEED, layout, false);
        world.members.iter().for_each(|member| member.disk.fix_sync_time(ms(1)));
        let mut sim = build_with_tick(&world, SEED, ms(1));
        let names: Vec<_> = world.members.iter().map(|member| member.name()).collect();
        sim.client(CLIENTS, async move {
            lead(&world).await;
            let client =
                ClientBuilder::new((1..=members).map(client_addr)).env(world.client_env()).build()?;
            let mut too_slow = Vec::new();
            for (call, callers) in CASES {
                let (took, least) = (ninth_decile(&client, call, callers).await?, call.least(members));
                println!("{call:?} by {callers}: {took:?}, at least {least:?}");
                too_slow
                    .extend((took > least + SLACK).then(|| format!("{call:?} by {callers} takes {took:?}")));
            }
            too_slow.extend(slow_openings(&world).await?);
            if too_slow.is_empty() { Ok(()) } else { Err(too_slow.join(", ").into()) }
        });
        for (at, one) in names.iter().enumerate() {
            sim.set_link_latency(one.as_str(), CLIENTS, TO_MEMBER / 2);
            for other in &names[at + 1..] {
                sim.set_link_latency(one.as_str(), other.as_str(), BETWEEN_MEMBERS / 2);
            }
        }
        match drive(&mut sim, |_| ControlFlow::Continue(())) {
            Ending::Failed(why) => Err(why.into()),
            Ending::Finished | Ending::Stopped => Ok(()),
        }
    })
}

/// Lists the calls that take longer because they open a pipeline: a client's first, and one after a pause.
async fn slow_openings(world: &World) -> Result<Vec<String>, Error> {
    let times = async |pipeline_above| {
        let builder = ClientBuilder::new([client_addr(LEADER)]).env(world.client_env());
        let client = builder.pipeline_above(pipeline_above).build()?;

        let mut times = Vec::new();
        for (is_put, pause) in [(false, 0), (true, 0), (false, 12_000), (true, 12_000)] {
            sleep(ms(pause)).await;
            let began = Instant::now();
            if is_put {
                client.put("k", "v").await?;
            } else {
                client.get("k").await?;
            }
            times.push(began.elapsed());
        }
        Ok::<_, Error>(times)
    };

    let (pipelined, separate) = try_join(times(0), times(usize::MAX)).await?;
    let slow = pipelined.into_iter().zip(separate).filter(|(took, least)| *took > *least + SLACK);
    Ok(slow
        .map(|(took, least)| format!("a call that opens a pipeline takes {took:?}, not {least:?}"))
        .collect())
}

/// Returns the time within which nine of ten calls end. The rest includes those that open a connection or a session.
async fn ninth_decile(client: &Client, call: Call, callers: usize) -> Result<Duration, Error> {
    let grant = Grant { id: 0, ttl: Duration::from_secs(60), session: false };
    let lease = client.grant(grant, CallOptions::default()).await?.result.id;
    let (times, released) = (RefCell::new(Vec::new()), RefCell::new(None));
    let mirror = match call {
        Call::Sync => Some(client.mirror("flags/").await?),
        _ => None,
    };
    let caller = async || {
        for _ in 0..CALLS_PER_CALLER {
            sleep(ms(random() % 60)).await;
            if mirror.is_some() {
                client.put("k", "v").await?;
            }
            let began = Instant::now();
            match call {
                Call::Get(id) => drop(client.get("k").route(Route::Member(id)).await?),
                Call::Put => drop(client.put("k", "v").await?),
                Call::Renewal => drop(client.keep_alive(lease, CallOptions::default()).await?),
                Call::Update => drop(client.update("k", |_| "v").await?),
                Call::Sync => drop(mirror.as_ref().expect("a mirror").sync().await?),
                Call::Handover => {
                    let lock = client.lock("job").await?;
                    times.borrow_mut().extend(released.replace(Some(Instant::now())).map(|at| at.elapsed()));
                    lock.release().await?;
                    continue;
                }
            }
            times.borrow_mut().push(began.elapsed());
        }
        Ok::<_, Error>(())
    };
    try_join_all((0..callers).map(|_| caller())).await?;
    let mut times = times.into_inner();
    times.sort();
    Ok(times[times.len() * 9 / 10])
}
