//! Bounds the slowest call of a client while one member of three has a fault, and the requests that a healthy cluster
//! gets beyond the calls. The members have the default timeouts.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use futures::{TryStreamExt, future::try_join_all};
use libtest_mimic::{Failed, Trial};
use quorate_client::{
    Client, ClientBuilder,
    api::LeaseApi,
    env::{Net, Tcp, random},
};
use quorate_types::{CallOptions, Error, Grant, KeyRange, Level, WatchUpdate};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, sleep_until},
};
use turmoil::net::TcpStream;

use crate::{
    nemesis::CLIENTS,
    run::{Ending, build_with_tick, drive, simulating},
    sizing::{FOLLOWER, LEADER, lead},
    world::{Layout, LocalReads, World, client_addr, ms, set_keepalive},
};

/// Odd seeds have the default timeouts.
const SEEDS: [u64; 2] = [1, 3];
const MEMBERS: [u64; 3] = [1, 2, 3];

const WARM_UP: Duration = Duration::from_secs(1);
/// Long enough for the client to try the faulty member again.
const FAULT_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Vanishes(u64),
    /// The messages to and from the member wait, and arrive halfway through the run.
    IsPaused(u64),
    IsCutOff(u64),
    LinkBreaks,
    /// turmoil does not retransmit, so each loss is modelled as the stall that TCP would cause.
    LosesPackets,
}

const FAULTS: [(&str, Fault); 7] = [
    ("a_follower_vanishes", Fault::Vanishes(FOLLOWER)),
    ("a_follower_is_cut_off", Fault::IsCutOff(FOLLOWER)),
    ("a_follower_loses_packets", Fault::LosesPackets),
    ("a_link_breaks", Fault::LinkBreaks),
    ("the_leader_vanishes", Fault::Vanishes(LEADER)),
    ("the_leader_is_paused", Fault::IsPaused(LEADER)),
    ("the_leader_is_cut_off", Fault::IsCutOff(LEADER)),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Put,
    Get,
    EventualGet,
    Renewal,
    LockAndRelease,
    /// A put and its event, in a client that also reads.
    Event,
}

const CALLS: [Call; 6] =
    [Call::Put, Call::Get, Call::EventualGet, Call::Renewal, Call::LockAndRelease, Call::Event];

impl Fault {
    fn pause_max(self, call: Call) -> Duration {
        let needs_election =
            matches!(self, Fault::Vanishes(LEADER) | Fault::IsPaused(LEADER) | Fault::IsCutOff(LEADER));
        if needs_election && call != Call::EventualGet { ms(750) } else { ms(100) }
    }

    async fn inject(self, world: &World, until: Instant) {
        let name = |id| world.member(id).name();
        let change_peers = |id, change: fn(String, String)| {
            for other in MEMBERS.into_iter().filter(|other| *other != id) {
                change(name(id), name(other));
            }
        };
        let change_all = |id, change: fn(String, String)| {
            change_peers(id, change);
            change(name(id), CLIENTS.to_owned());
        };
        let stall = async |id, time| {
            change_all(id, turmoil::hold);
            sleep(time).await;
            change_all(id, turmoil::release);
        };

        // Messages are held and not dropped, because a partition in turmoil refuses new connections at once.
        match self {
            Fault::Vanishes(id) => change_all(id, turmoil::hold),
            Fault::IsPaused(id) => stall(id, FAULT_TIME / 2).await,
            Fault::IsCutOff(id) => change_peers(id, turmoil::hold),
            Fault::LinkBreaks => turmoil::hold(name(LEADER), name(FOLLOWER)),
            Fault::LosesPackets => {
                while Instant::now() < until {
                    stall(FOLLOWER, ms(200)).await;
                    sleep(ms(random() % 400)).await;
                }
            }
        }
    }
}

pub fn tests() -> impl Iterator<Item = Trial> {
    let faults = FAULTS.map(|(name, fault)| {
        let play = move |seed| simulate(seed, ms(2), move |world| check_pauses(world, fault));
        Trial::test(format!("failover::{name}"), move || SEEDS.into_iter().try_for_each(play))
    });
    let healthy = [2, 40].map(|distance| {
        let name = format!("failover::no_extra_requests_at_{distance}_ms");
        Trial::test(name, move || simulate(SEEDS[0], ms(distance), check_requests))
    });
    faults.into_iter().chain(healthy)
}

fn simulate<F>(
    seed: u64,
    between_members: Duration,
    script: impl FnOnce(Arc<World>) -> F + Send,
) -> Result<(), Failed>
where
    F: Future<Output = turmoil::Result> + 'static,
{
    simulating(seed, None, || {
        let layout = Layout { founders: 3, joiners: 0, bandwidth: None, local_reads: LocalReads::None };
        let world = World::new(seed, layout, false);
        set_keepalive(Some(Tcp.keepalive()));

        let mut sim = build_with_tick(&world, seed, ms(1));
        sim.client(CLIENTS, script(world.clone()));
        for (at, member) in world.members.iter().enumerate() {
            member.disk.fix_sync_time(ms(1));
            sim.set_link_latency(member.name(), CLIENTS, ms(1));
            for other in &world.members[at + 1..] {
                sim.set_link_latency(member.name(), other.name(), between_members / 2);
            }
        }

        match drive(&mut sim, |_| ControlFlow::Continue(())) {
            Ending::Failed(why) => Err(format!("seed {seed}: {why}").into()),
            Ending::Finished | Ending::Stopped => Ok(()),
        }
    })
}

fn client(world: &World, timeout_s: u64) -> Result<Client, Error> {
    ClientBuilder::new(MEMBERS.map(client_addr))
        .timeout(Duration::from_secs(timeout_s))
        .env(world.client_env())
        .build()
}

async fn check_pauses(world: Arc<World>, fault: Fault) -> turmoil::Result {
    lead(&world).await;
    let begins = Instant::now() + WARM_UP;
    let until = begins + FAULT_TIME;

    let injecting = async {
        sleep_until(begins).await;
        fault.inject(&world, until).await;
    };
    let caller =
        async |call, timeout_s, member| slowest(&client(&world, timeout_s)?, call, member, until).await;
    let callers = CALLS.map(|call| try_join_all([caller(call, 5, LEADER), caller(call, 30, FOLLOWER)]));
    let ((), pauses) = tokio::join!(biased; injecting, try_join_all(callers));

    let pauses: Vec<_> = CALLS.into_iter().zip(pauses?).collect();
    println!("{fault:?}: {pauses:?}");
    match pauses.iter().find(|(call, pauses)| pauses.iter().any(|pause| *pause > fault.pause_max(*call))) {
        Some(too_slow) => Err(format!("too slow: {too_slow:?}").into()),
        None => Ok(()),
    }
}

/// Makes a call every 50 ms or so, and returns the longest time that one took. A watch begins at `member`.
async fn slowest(client: &Client, call: Call, member: u64, until: Instant) -> Result<Duration, Error> {
    let key = format!("{call:?}-{member}");
    let grant = Grant { id: 0, ttl: Duration::from_secs(60), session: false };
    let lease = client.grant(grant, CallOptions::default()).await?.result.id;

    // Reads and watches take the members in turn.
    while client.get(&key).await?.header.member_id % 3 + 1 != member {}
    let mut watch = None;
    if call == Call::Event {
        watch = Some(client.watch(KeyRange::key(key.clone())).await?);
    }

    let mut slowest = Duration::ZERO;
    while Instant::now() < until {
        let began = Instant::now();
        match call {
            Call::Put | Call::Event => drop(client.put(&key, "v").await?),
            Call::Get => drop(client.get(&key).await?),
            Call::EventualGet => drop(client.get(&key).at(Level::Eventual).await?),
            Call::Renewal => drop(client.keep_alive(lease, CallOptions::default()).await?),
            Call::LockAndRelease => _ = client.lock(&key).await?.release().await?,
        }
        if let Some(watch) = &mut watch {
            try_join_all(MEMBERS.map(|_| client.get(&key).into_future())).await?;
            while !matches!(watch.try_next().await?, Some(WatchUpdate::Events { .. })) {}
        }
        slowest = slowest.max(began.elapsed());
        sleep(ms(40 + random() % 20)).await;
    }
    Ok(slowest)
}

async fn check_requests(world: Arc<World>) -> turmoil::Result {
    const ROUNDS: u64 = 50;

    lead(&world).await;
    let client = client(&world, 5)?;
    let round = async || {
        let min_revision = client.put("k", "v").await?.header.revision;
        for level in
            [Level::Session { min_revision }, Level::Eventual, Level::Linearizable, Level::LeaseOrIndex]
        {
            client.get("k").at(level).await?;
        }
        client.range(KeyRange::all()).await.map(|_| 6)
    };

    // The first round opens the connections and the session.
    round().await?;
    let before = requests().await?;
    let mut calls = 0;
    for _ in 0..ROUNDS {
        calls += round().await?;
    }

    let requests = requests().await? - before;
    println!("{requests} requests for {calls} calls");
    assert!(requests >= calls && (requests - calls) * 100 < calls, "{requests} requests for {calls} calls");
    Ok(())
}

/// Returns the number of requests that all members have received.
async fn requests() -> turmoil::Result<u64> {
    let mut pages = String::new();
    for id in MEMBERS {
        let mut stream = TcpStream::connect(client_addr(id)).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;
        stream.read_to_string(&mut pages).await?;
    }

    let counters = pages.lines().filter(|line| line.starts_with("grpc_server_started_total"));
    Ok(counters.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}
