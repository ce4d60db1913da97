//! Keeps the tiny limits full, as other users of a cluster would. Each hog begins at a random time, takes whatever becomes
//! free, and finally frees everything.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::join_all};
use quorate::Node;
use quorate_client::{
    Client,
    api::{LeaseApi, WatchStream},
};
use quorate_types::{CallOptions, Error, Grant, KeyRange};
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{CLIENT_TIMEOUT, Run, refusals};
use crate::{
    workload::pause,
    world::{client_addr, ms, now},
};

/// A hog begins before this time, in milliseconds.
const START_MS_MAX: u64 = 10_000;

/// The most watches that a hog keeps at one member. They exceed every tiny limit on watches, streams and connections.
const WATCHES_MAX: usize = 70;

/// The number of writes or watches that a hog makes at a time.
const BATCH: usize = 16;

/// The most batches that a hog writes. They exceed every tiny limit on the cluster's state.
const BATCHES_MAX: usize = 40;

/// Identifies the hogs' leases and sessions, and outlasts every run.
const TTL: Duration = Duration::from_secs(7200);

const PREFIX: &str = "hog/";

/// How long a calm cluster may take to delete all that the hogs have stored.
const FREEING_TIME_MAX: Duration = Duration::from_secs(20);

/// What a hog stores in the cluster.
#[derive(Clone, Copy)]
enum Stored {
    Leases,
    Sessions,
    Keys,
}

pub async fn work(run: Arc<Run>) {
    let (_, mut rng) = run.enroll();
    let tiny = run.settings.tiny;

    let limits_watchers = tiny.watches || tiny.connections || tiny.client_bytes;
    let members = run.world().members.iter().filter(|_| limits_watchers && rng.random_bool(0.75));
    let watchers: Vec<_> = members.map(|member| fill_member(&run, member.id)).collect();

    let mut fills_memory = || tiny.index && rng.random_bool(0.25);
    let stored = [
        (Stored::Leases, tiny.leases || fills_memory()),
        (Stored::Sessions, tiny.sessions || fills_memory()),
        (Stored::Keys, fills_memory()),
    ];
    let writers = stored.into_iter().filter(|(_, is_on)| *is_on).map(|(what, _)| fill_cluster(&run, what));
    let writers: Vec<_> = writers.collect();
    tokio::join!(biased; join_all(watchers), join_all(writers));

    sleep(run.full_time_left()).await;
    free_cluster(&run, &mut rng).await;
    run.world().trace.event("hogs", "have freed everything");
    run.room.cancel();
}

/// Adds watches to a member, until it refuses them.
async fn fill_member(run: &Run, id: u64) {
    let (_, mut rng) = run.enroll();
    pause(&mut rng, 0, START_MS_MAX).await;

    // Connections and streams run out only if each watch has its own client.
    let tiny = run.settings.tiny;
    let watches_per_client = if tiny.connections || tiny.client_bytes { 1 } else { BATCH };

    let mut watches = JoinSet::new();
    while !run.full_time_left().is_zero() {
        while watches.try_join_next().is_some() {}

        let is_full = watches.len() >= WATCHES_MAX
            || add_client(run, id, watches_per_client, &mut watches).await.is_err();
        if is_full {
            pause(&mut rng, 200, 1500).await;
        }
    }
}

/// Opens `count` watches at a member with a new client.
async fn add_client(run: &Run, id: u64, count: usize, watches: &mut JoinSet<()>) -> Result<(), Error> {
    let client = run.client_of(vec![client_addr(id)]).confined().timeout(ms(500)).build()?;
    for _ in 0..count {
        let updates = client.watch("never").await.inspect_err(|error| refusals::count(run.world(), error))?;
        watches.spawn(keep_watching(client.clone(), updates));
    }
    Ok(())
}

async fn keep_watching(_client: Client, mut updates: WatchStream) {
    while let Some(Ok(_)) = updates.next().await {}
}

/// Stores more and more in the cluster, until it refuses that.
async fn fill_cluster(run: &Run, what: Stored) {
    let (_, mut rng) = run.enroll();
    pause(&mut rng, 0, START_MS_MAX).await;

    let mut batches = 0;
    while !run.full_time_left().is_zero() && batches < BATCHES_MAX {
        match on_a_member(run, &mut rng, |node| store_batch(node, what, batches)).await {
            Ok(()) => batches += 1,
            Err(error) => {
                refusals::count(run.world(), &error);
                pause(&mut rng, 500, 3000).await;
            }
        }
    }
}

async fn store_batch(node: Node, what: Stored, batch: usize) -> Result<(), Error> {
    // The first write goes alone, so that a full cluster gets only one.
    store(&node, what, batch * BATCH).await?;
    let rest: Vec<_> = (1..BATCH).map(|index| store(&node, what, batch * BATCH + index)).collect();
    join_all(rest).await.into_iter().collect()
}

async fn store(node: &Node, what: Stored, serial: usize) -> Result<(), Error> {
    let grant = |session| Grant { id: 0, ttl: TTL, session };
    match what {
        Stored::Leases => node.grant(grant(false), CallOptions::default()).await.map(drop),
        Stored::Sessions => node.grant(grant(true), CallOptions::default()).await.map(drop),
        Stored::Keys => node.put(format!("{PREFIX}{serial:0>400}"), "").await.map(drop),
    }
}

async fn free_cluster(run: &Run, rng: &mut SmallRng) {
    let deadline = now() + FREEING_TIME_MAX;
    loop {
        match on_a_member(run, rng, free_batch).await {
            Ok(true) => return,
            result if now() > deadline => {
                let what = format!("room: what fills the cluster cannot be deleted: {result:?}");
                return run.world().trace.violation(what);
            }
            Ok(false) => {}
            Err(_) => sleep(ms(100)).await,
        }
    }
}

/// Revokes some of the hogs' leases, or else deletes their keys. Returns whether all is gone.
async fn free_batch(node: Node) -> Result<bool, Error> {
    let mut leases = node.leases(0, 1000, CallOptions::default()).await?.leases;
    leases.retain(|lease| lease.ttl == TTL);
    if leases.is_empty() {
        node.delete(KeyRange::prefix(PREFIX)).await?;
        return Ok(true);
    }

    let mut revocations = Vec::new();
    for lease in leases.into_iter().take(4 * BATCH) {
        revocations.push(node.revoke(lease.id, CallOptions::default()).boxed());
    }
    join_all(revocations).await.into_iter().try_for_each(|revoked| revoked.map(drop))?;
    Ok(false)
}

/// Runs a task in the process of a random member. Only an embedded node can open sessions at will.
async fn on_a_member<T, F>(run: &Run, rng: &mut SmallRng, task: impl FnOnce(Node) -> F) -> Result<T, Error>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let members: Vec<_> = run.healthy_members().collect();
    let running = members.choose(rng).and_then(|member| member.spawn(task)).ok_or(Error::ShuttingDown)?;
    match timeout(CLIENT_TIMEOUT, running).await {
        Ok(Ok(result)) => result,
        // The member has crashed or stopped.
        _ => Err(Error::ShuttingDown),
    }
}
