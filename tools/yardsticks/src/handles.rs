//! Measures what a call costs through each kind of handle, with three members in this process.
//!
//! `handles [MILLISECONDS_FOR_EACH_ROW]`. The CPU time includes that of the members. It needs Linux.

use std::{
    error::Error,
    fs,
    time::{Duration, Instant},
};

use futures::future::try_join_all;
use quorate::{Bytes, Level, Store, testing::Cluster};

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Call {
    LeaseRead,
    Get,
    Put,
    Update,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let time = Duration::from_millis(std::env::args().nth(1).map_or(Ok(1000), |time| time.parse())?);
    let cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;

    println!("handle\tcall\tcallers\tcalls/s\tCPU µs/call");
    measure("node", leader, time).await?;
    measure("client", cluster.client(), time).await
}

async fn measure(name: &str, store: impl Store, time: Duration) -> Result<(), Box<dyn Error>> {
    for call in [Call::Put, Call::Update, Call::Get, Call::LeaseRead] {
        for callers in [1, 64] {
            let cpu_before = cpu_time()?;
            let until = Instant::now() + time;
            let tasks = (0..callers).map(|key| tokio::spawn(repeat(store.clone(), call, key, until)));
            let calls = try_join_all(tasks).await?.into_iter().sum::<Result<u32, _>>()?;

            let rate = f64::from(calls) / time.as_secs_f64();
            let cpu = (cpu_time()? - cpu_before).as_secs_f64() * 1e6 / f64::from(calls);
            println!("{name}\t{call:?}\t{callers}\t{rate:.0}\t{cpu:.3}");
        }
    }
    Ok(())
}

/// Repeats a call on a key that no other caller uses, and returns the number of calls.
async fn repeat(store: impl Store, call: Call, key: u32, until: Instant) -> Result<u32, quorate::Error> {
    let key = Bytes::from(key.to_string());
    let mut calls = 0;

    while Instant::now() < until {
        match call {
            Call::LeaseRead => drop(store.get(key.clone()).at(Level::LeaseOrIndex).await?),
            Call::Get => drop(store.get(key.clone()).await?),
            Call::Put => drop(store.put(key.clone(), "value").await?),
            Call::Update => drop(store.update(key.clone(), |_| "value").await?),
        }
        calls += 1;
    }
    Ok(calls)
}

/// Returns the user and system time of this process.
fn cpu_time() -> Result<Duration, Box<dyn Error>> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let ticks = stat.split(' ').skip(13).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?;
    Ok(TICK * ticks)
}
