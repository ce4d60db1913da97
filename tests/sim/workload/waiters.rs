//! Clients that wait for a lock which is never released. A waiter may lose its place in the queue only if its own member
//! has a fault.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_client::{Client, api::LeaseApi};
use quorate_lab::torture::locker::{LockApi, Locker};
use quorate_types::{CallOptions, Error, Grant, LeaseId};
use tokio::time::{sleep, timeout};

use super::Clients;
use crate::world::{client_addr, ms, now};

const NAME: &str = "queue";

/// The leases outlast every run, so that none of them needs a renewal.
const TTL: Duration = Duration::from_secs(3600);

/// A waiter that has lost its place learns of that within this time, once its member's fault has ended.
const NOTICE_MAX: Duration = Duration::from_secs(4);

const PAUSE: Duration = Duration::from_millis(500);

/// Takes the lock, and then keeps one waiter at each member until the run ends.
pub async fn work(clients: Arc<Clients>) {
    let client = clients.client(true);
    let locker = Locker::new(client.clone(), clients.world.client_env().net(), LockApi::Service, NAME);

    let queueing = async {
        let holder = lease(&client).await;
        while !matches!(timeout(ms(1000), locker.acquire(&client_addr(1), holder)).await, Ok(Ok(_))) {
            sleep(PAUSE).await;
        }

        let members = clients.world.members.iter();
        join_all(members.map(|member| keep_waiting(&clients, &client, &locker, member.id))).await;
    };
    let _ = timeout(clients.plan.length.saturating_sub(now()), queueing).await;
}

async fn lease(client: &Client) -> LeaseId {
    loop {
        match client.grant(Grant { id: 0, ttl: TTL, session: false }, CallOptions::default()).await {
            Ok(granted) => return granted.result.id,
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// Waits at member `id`, and queues again after each failure.
async fn keep_waiting(clients: &Clients, client: &Client, locker: &Locker, id: u64) {
    let world = &clients.world;
    let lease = lease(client).await;
    loop {
        match locker.acquire(&client_addr(id), lease).await {
            Ok(held) => world.trace.violation(format!("mutual exclusion: a waiter got {NAME}: {held:?}")),
            Err(Error::LockLost { .. }) if world.member(id).silenced_until() + NOTICE_MAX < now() => {
                world
                    .trace
                    .violation(format!("order of waiters: a waiter at the healthy n{id} lost its place"));
            }
            Err(Error::LockLost { .. }) => world.cover("waiter of a silent member withdrawn"),
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}
