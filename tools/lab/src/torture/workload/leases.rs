//! Leases that are kept alive for a while and then expire, and the keys attached to them.

use std::time::Duration;

use quorate_types::Level;
use rand::RngExt;

use super::{
    ActorList,
    actor::Actor,
    locks::{grant, keep_alive},
};

const KEYS_PER_LEASE: u32 = 2;

pub fn add_actors(actors: &mut ActorList) {
    for _ in 0..3 {
        actors.add(use_leases);
    }
}

async fn use_leases(mut actor: Actor) {
    while actor.next_turn().await {
        let ttl = Duration::from_millis(actor.rng.random_range(800..2500));
        let Some(lease) = grant(&mut actor, ttl).await else { continue };
        let keys: Vec<String> =
            (0..KEYS_PER_LEASE).map(|key| actor.key(format_args!("{lease:x}/{key}"))).collect();
        for key in &keys {
            actor.attach(lease, key).await;
        }
        for _ in 0..actor.rng.random_range(0..6) {
            if !actor.sleep(ttl / 3).await || !keep_alive(&mut actor, lease).await {
                break;
            }
        }
        read_until_expired(&mut actor, &keys).await;
    }
}

/// Reads the first key until it is gone, and then the second, which must be gone too.
async fn read_until_expired(actor: &mut Actor, keys: &[String]) {
    while actor.sleep(Duration::from_millis(100)).await {
        let Some(found) = actor.read(Level::Linearizable.into(), &keys[0]).await else { continue };
        if found.is_none() {
            actor.read(Level::Linearizable.into(), &keys[1]).await;
            return;
        }
    }
}
