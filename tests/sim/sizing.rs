//! Measures the latency of each level and of writes in three networks, for the table in docs/performance.md.
//!
//! Calls are made on the members' own hosts, as by a program that embeds them. The simulator counts whole
//! milliseconds, so it runs the faster networks in slow motion.

use std::{ops::ControlFlow, process::ExitCode, sync::Arc, time::Duration};

use quorate::Node;
use quorate_types::{Error, Level, MemberChange};
use tokio::time::{Instant, sleep};

use crate::{
    nemesis::CLIENTS,
    run::{Ending, build_with_tick, drive, simulating},
    world::{Layout, LocalReads, World, ms},
};

/// An even seed, which selects the timeouts for a wide-area network.
const SEED: u64 = 2;
/// The calls of which each cell is the median.
const SAMPLES: usize = 15;
/// How long a disk takes to sync, in microseconds.
const SYNC_US: u64 = 1000;

/// The member that leads, and the nearer of its followers.
pub const LEADER: u64 = 1;
pub const FOLLOWER: u64 = 2;

struct Network {
    name: &'static str,
    /// The round trips between members 1 and 2, 1 and 3, and 2 and 3, in microseconds.
    round_trips_us: [u64; 3],
    /// How many times slower than in reality everything runs.
    slowdown: u64,
}

const NETWORKS: [Network; 3] = [
    Network { name: "one zone", round_trips_us: [200, 200, 200], slowdown: 40 },
    Network { name: "three zones", round_trips_us: [1000, 1500, 1500], slowdown: 20 },
    Network { name: "three regions", round_trips_us: [30_000, 70_000, 80_000], slowdown: 1 },
];

#[derive(Clone, Copy)]
enum Call {
    Put,
    Get(Level),
}

/// The calls in the table, and whether all members have local reads on.
const ROWS: [(Call, bool); 9] = [
    (Call::Put, false),
    (Call::Get(Level::Log), false),
    (Call::Get(Level::Linearizable), false),
    (Call::Get(Level::Lease), false),
    (Call::Get(Level::Bounded { max_age: Duration::from_secs(1) }), false),
    (Call::Get(Level::Session { min_revision: 1 }), false),
    (Call::Get(Level::Eventual), false),
    (Call::Put, true),
    (Call::Get(Level::Lease), true),
];

/// The latency at the leader and at the follower.
type Cell = [Duration; 2];

/// Prints the table.
pub fn show() -> ExitCode {
    let column = |network| Ok([measure(network, false)?, measure(network, true)?].concat());
    let columns: Vec<Vec<Cell>> = match NETWORKS.iter().map(column).collect::<Result<_, String>>() {
        Ok(columns) => columns,
        Err(why) => {
            eprintln!("sim: {why}");
            return ExitCode::from(1);
        }
    };
    println!(
        "| request | member | {} |\n|---|---|---|---|---|",
        NETWORKS.map(|network| network.name).join(" | ")
    );
    for (row, (call, is_local)) in ROWS.into_iter().enumerate() {
        let name = match call {
            Call::Put => "put".to_owned(),
            Call::Get(level) => format!("`{}` read", level.name()),
        };
        let local = if is_local { " with local reads on" } else { "" };
        for (index, member) in ["leader", "nearer follower"].into_iter().enumerate() {
            let cells: Vec<_> = columns.iter().map(|column| millis(column[row][index])).collect();
            println!("| {name}{local} | {member} | {} |", cells.join(" | "));
        }
    }
    ExitCode::SUCCESS
}

fn millis(time: Duration) -> String {
    let millis = time.as_secs_f64() * 1e3;
    format!("{millis:.*}", usize::from(millis > 0.0 && millis < 10.0))
}

/// Measures the rows with or without local reads.
fn measure(network: &'static Network, is_local: bool) -> Result<Vec<Cell>, String> {
    simulating(SEED, None, || {
        let local_reads = if is_local { LocalReads::All } else { LocalReads::None };
        let world = World::new(SEED, Layout { founders: 3, joiners: 0, bandwidth: None, local_reads }, false);
        let slowed = |micros| Duration::from_micros(micros * network.slowdown);
        world.members.iter().for_each(|member| member.disk.fix_sync_time(slowed(SYNC_US)));
        let mut sim = build_with_tick(&world, SEED, ms(1));
        for ((a, b), round_trip) in [(1, 2), (1, 3), (2, 3)].into_iter().zip(network.round_trips_us) {
            sim.set_link_latency(world.member(a).name(), world.member(b).name(), slowed(round_trip / 2));
        }
        let (sender, cells) = std::sync::mpsc::sync_channel(ROWS.len());
        sim.client(CLIENTS, async move {
            lead(&world).await;
            for (call, _) in ROWS.into_iter().filter(|row| row.1 == is_local) {
                let cell = [median(&world, LEADER, call).await?, median(&world, FOLLOWER, call).await?];
                sender.send(cell.map(|time| time / network.slowdown as u32))?;
            }
            Ok(())
        });
        match drive(&mut sim, |_| ControlFlow::Continue(())) {
            Ending::Failed(why) => Err(format!("{}: {why}", network.name)),
            Ending::Finished | Ending::Stopped => Ok(cells.try_iter().collect()),
        }
    })
}

/// Waits until [`LEADER`] leads, and all members are ready.
pub async fn lead(world: &Arc<World>) {
    loop {
        sleep(Duration::from_secs(2)).await;
        let nodes: Option<Vec<Node>> = world.members.iter().map(|member| member.node()).collect();
        let Some(nodes) = nodes.filter(|nodes| nodes.iter().all(|node| *node.readiness().borrow())) else {
            continue;
        };
        match nodes[0].status().await.leader_id {
            Some(LEADER) => return,
            _ => world.member(LEADER).change(MemberChange::Lead(LEADER), false),
        }
    }
}

async fn median(world: &World, id: u64, call: Call) -> turmoil::Result<Duration> {
    let measuring = world.member(id).spawn(move |node| async move {
        let mut times = Vec::new();
        for _ in 0..SAMPLES {
            // The calls do not overlap with each other's replication, or keep step with the heartbeats.
            sleep(ms(173)).await;
            let began = Instant::now();
            match call {
                Call::Put => drop(node.put("k", "v").await?),
                Call::Get(level) => drop(node.get("k").at(level).await?),
            }
            times.push(began.elapsed());
        }
        times.sort();
        Ok::<_, Error>(times[SAMPLES / 2])
    });
    Ok(measuring.ok_or("the member is down")?.await??)
}
