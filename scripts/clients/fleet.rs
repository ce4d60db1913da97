//! Simulates many programs. Each has its own client, a lease of 10 s with one key, and a watch on the key `news`.
//!
//! Usage: `fleet ENDPOINTS PROGRAMS`. For each line of input, it prints how many programs have registered, how many
//! have lost their lease, and how many events have arrived.

use std::{
    io::{Write, stdin, stdout},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures::TryStreamExt;
use quorate_client::{
    CallOptions, ClientBuilder, Error, KeyRange, Watch, WatchUpdate, api::WatchApi, recipes::KeptLease,
};
use tokio::sync::Semaphore;

static STARTING: Semaphore = Semaphore::const_new(64);
static REGISTERED: AtomicUsize = AtomicUsize::new(0);
static LOST: AtomicUsize = AtomicUsize::new(0);
static EVENTS: AtomicUsize = AtomicUsize::new(0);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |index| std::env::args().nth(index).ok_or("usage: fleet ENDPOINTS PROGRAMS");
    for number in 0..argument(2)?.parse()? {
        let client = ClientBuilder::new([argument(1)?]);
        tokio::spawn(async move { run(client, number).await.inspect_err(|error| eprintln!("{error}")) });
    }
    for _ in stdin().lines() {
        let [registered, lost, events] = [&REGISTERED, &LOST, &EVENTS].map(|count| count.load(Relaxed));
        writeln!(stdout(), "{registered} {lost} {events}")?;
    }
    Ok(())
}

async fn run(client: ClientBuilder, number: u32) -> Result<(), Error> {
    let (starting, client) = (STARTING.acquire().await, client.build()?);
    let lease = KeptLease::grant(&client, Duration::from_secs(10), CallOptions::default()).await?;
    client.put(format!("fleet/{number}"), "up").lease(lease.id()).await?;
    let mut updates = client.watch_with(Watch::new(KeyRange::key("news"))).await?;
    drop(starting);
    REGISTERED.fetch_add(1, Relaxed);
    while let Some(update) = lease.lost().run_until_cancelled(updates.try_next()).await {
        if let Some(WatchUpdate::Events { events, .. }) = update? {
            EVENTS.fetch_add(events.len(), Relaxed);
        }
    }
    LOST.fetch_add(1, Relaxed);
    Ok(())
}
