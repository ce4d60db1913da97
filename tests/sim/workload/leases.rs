//! A client that grants leases with one key each, keeps them alive for a while, and abandons them.

use std::sync::Arc;

use quorate_client::{
    Client,
    api::{KvApi, LeaseApi},
};
use quorate_types::{CallOptions, Error, Grant, Put};
use rand::{RngExt, rngs::SmallRng};

use super::{Clients, Outcome, history::Leased, pause};
use crate::world::{ms, now};

/// Runs the client, with one lease at a time.
pub async fn work(clients: Arc<Clients>) {
    let (client, mut rng) = (clients.client(true), clients.rng(20));
    let mut serial = 0;
    while clients.is_running() {
        pause(&mut rng, 20, 300).await;
        serial += 1;
        match live(&client, &mut rng, serial).await {
            Ok(leased) => {
                clients.world.cover_call("lease", "ok");
                clients.world.trace.event("c20", format!("abandons lease {}", leased.id));
                clients.history().leases.push(leased);
            }
            Err(error) => clients.world.cover_call("lease", Outcome::of(error).name()),
        }
    }
}

async fn live(client: &Client, rng: &mut SmallRng, serial: u64) -> Result<Leased, Error> {
    let options = || CallOptions { timeout: Some(ms(1000)), ..CallOptions::default() };
    let ttl = ms(rng.random_range(600..2000));
    let mut alive_from = now();
    let granted = client.grant(Grant { id: 0, ttl, session: false }, options()).await?.result;
    let id = granted.id;
    let put = Put { key: format!("lease/{serial}").into(), value: "here".into(), lease: id, prev_kv: false };
    // Ignore errors: the invariants check the lease even if its key could not be written.
    let _ = client.put_with(put, options()).await;
    let mut is_in_doubt = false;
    for _ in 0..rng.random_range(0..4) {
        pause(rng, 10, ttl.as_millis() as u64 / 2).await;
        let sent = now();
        match client.keep_alive(id, options()).await {
            Ok(_) => alive_from = sent,
            Err(Error::LeaseNotFound(_)) => break,
            Err(_) => is_in_doubt = true,
        }
    }
    Ok(Leased { id, ttl, alive_from, left_at: now(), is_in_doubt })
}
