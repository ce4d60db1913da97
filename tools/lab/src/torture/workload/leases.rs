//! Leases that are kept alive for a while and then expire or are revoked, and the keys attached to them.

use std::time::Duration;

use quorate_types::Level;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{
    ActorList, Connection,
    actor::Actor,
    locks::{grant, keep_alive, revoke},
    services,
};

const KEYS_PER_LEASE: u32 = 2;

/// One in this many leases is revoked.
const LEASES_PER_REVOCATION: u32 = 5;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A lease that has outlived its TTL by this much is overdue. The end of the run waits only for overdue leases.
const OVERDUE: Duration = Duration::from_secs(3);

/// How long the end of the run waits for them. The checker needs up to 15 s to call a lease late.
const OVERTIME_MAX: Duration = Duration::from_secs(20);

pub fn add_actors(actors: &mut ActorList) {
    for _ in 0..3 {
        actors.add(use_leases);
    }
    for ttl in services::LEASE_TTLS {
        actors.add_with(Connection::Shared, move |actor| services::keep_lease(actor, ttl));
    }
    actors.add_with(Connection::Shared, services::stay_registered);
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
        let is_revoked = actor.rng.random_ratio(1, LEASES_PER_REVOCATION);
        if is_revoked {
            revoke(&mut actor, lease).await;
        }

        // The second key must have gone with the first, and an expired lease must stay expired.
        if read_until_gone(&mut actor, &keys[0], ttl).await {
            actor.read(Level::Linearizable.into(), &keys[1]).await;
            if !is_revoked {
                keep_alive(&mut actor, lease).await;
            }
        }
    }
}

/// Reads a key of a lease that is no longer renewed. Returns false if the run ends before the key is gone.
async fn read_until_gone(actor: &mut Actor, key: &str, ttl: Duration) -> bool {
    let overdue = Instant::now() + ttl + OVERDUE;
    while !actor.is_stopped() {
        if is_gone(actor, key).await {
            return true;
        }
    }

    let stopped = Instant::now();
    while stopped > overdue && stopped.elapsed() < OVERTIME_MAX {
        if is_gone(actor, key).await {
            return true;
        }
    }
    false
}

/// Reads a key, and pauses unless it is gone.
async fn is_gone(actor: &mut Actor, key: &str) -> bool {
    let is_gone = actor.read(Level::Linearizable.into(), key).await == Some(None);
    if !is_gone {
        sleep(POLL_INTERVAL).await;
    }
    is_gone
}
