//! A client that writes large values, in the seeds whose links have a limited bandwidth. The limit outlasts
//! the faults, so the healed cluster must make progress under it.

use std::sync::Arc;

use quorate_client::{Client, api::KvApi};
use quorate_types::{CallOptions, Limits, Put};
use rand::RngExt;
use tokio::time::sleep;

use super::{Call, Clients, LIVENESS, Op, Outcome, padded, pause};
use crate::world::{ms, now};

const NUMBER: u64 = 50;

/// The number of values that are written while faults are active. Each one slows down the simulation.
const VALUES: u64 = 2;

const VALUE_BYTES_MIN: usize = 200_000;

/// Writes a few large values under faults, and one of the largest size afterwards.
pub async fn work(clients: Arc<Clients>) {
    let (client, mut rng) = (clients.client(true), clients.rng(NUMBER));
    let (bytes_max, length) = (Limits::default().value_bytes_max, clients.plan.length);
    for serial in 0..VALUES {
        pause(&mut rng, 0, 1 + length.as_millis() as u64 / (VALUES + 1)).await;
        put(&clients, &client, serial, rng.random_range(VALUE_BYTES_MIN..bytes_max)).await;
    }
    sleep(length.saturating_sub(now())).await;
    let deadline = now() + LIVENESS;
    for serial in VALUES.. {
        if put(&clients, &client, serial, bytes_max).await {
            return;
        }
        if now() > deadline {
            return clients.world.trace.violation("progress: no large value is written after healing");
        }
        sleep(ms(1000)).await;
    }
}

/// Returns whether the write was acknowledged.
async fn put(clients: &Clients, client: &Client, serial: u64, bytes: usize) -> bool {
    let mark = format!("w{NUMBER}.{serial}");
    let put = Put { key: "large".into(), value: padded(&mark, bytes - mark.len()), ..Put::default() };
    let began = now();
    let options = CallOptions { timeout: Some(ms(10_000)), ..CallOptions::default() };
    let outcome = Outcome::written(client.put_with(put, options).await);
    clients.world.trace.event(&format!("c{NUMBER}"), format!("write {mark} of {bytes} bytes: {outcome}"));
    clients.world.cover_call("large put", outcome.name());
    let is_written = matches!(outcome, Outcome::Written { .. });
    let call = Call::Write { mark, session: true };
    clients.history().ops.push(Op { client: NUMBER, began, ended: now(), call, outcome });
    is_written
}
