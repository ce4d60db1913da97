//! Leases and a lock that live through failovers, as those of a service do. Their holders keep renewing after errors,
//! through any member, until the store says that the lease has ended.

use std::time::Duration;

use quorate_types::{Guard, LeaseId, Level};

use super::{
    actor::Actor,
    locks::{Routes, grant, lease_end, record_renewal, revoke, try_keep_alive},
};

/// Many faults outlast the shorter leases, while the longest survives even a slow failover.
pub const LEASE_TTLS: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(3), Duration::from_secs(8)];

/// The time to live of a lease that has a key or a lock.
const TTL: Duration = Duration::from_secs(5);

const RENEWAL_INTERVAL: Duration = Duration::from_millis(300);

/// Keeps a lease without keys.
pub async fn keep_lease(mut actor: Actor, ttl: Duration) {
    while let Some(lease) = next_lease(&mut actor, ttl).await {
        while renew_later(&mut actor, lease).await {}
    }
}

/// Keeps a lease with a key, and looks for the key after each renewal.
pub async fn stay_registered(mut actor: Actor) {
    while let Some(lease) = next_lease(&mut actor, TTL).await {
        let key = actor.key(format_args!("{lease:x}/service"));
        let mut is_kept = actor.attach(lease, &key).await.is_some();
        while is_kept {
            actor.read(Level::Linearizable.into(), &key).await;
            is_kept = renew_later(&mut actor, lease).await;
        }
        revoke(&mut actor, lease).await;
    }
}

/// Holds a lock until it is lost, or keeps asking for it while another actor holds it.
pub async fn lead_or_stand_by(mut actor: Actor, routes: Routes) {
    let name = actor.key("service");
    while actor.sleep(RENEWAL_INTERVAL).await {
        let lock = routes.draw(&mut actor, &name);
        let end = lease_end(actor.recorder.now(), TTL);
        let Some(lease) = grant(&mut actor, TTL).await else { continue };

        if let Some(guard) = lock.acquire(&mut actor, lease, end).await {
            lead(&mut actor, &name, lease, &guard).await;
            lock.release(&mut actor, guard).await;
        }
        revoke(&mut actor, lease).await;
    }
}

/// Renews a lock and writes with its guard, until a write is refused or the run ends.
async fn lead(actor: &mut Actor, name: &str, lease: LeaseId, guard: &Guard) {
    let key = format!("{name}-state");
    while actor.sleep(RENEWAL_INTERVAL).await {
        let end = lease_end(actor.recorder.now(), TTL);
        let Some(is_alive) = try_keep_alive(actor, lease).await else { continue };
        if is_alive {
            record_renewal(actor, name, guard, end).await;
        }

        let value = actor.unique_value();
        if actor.write_guarded(name, guard, &key, value).await == Some(false) {
            return;
        }
    }
}

/// Asks for a lease until one is granted. Returns `None` at the end of the run.
async fn next_lease(actor: &mut Actor, ttl: Duration) -> Option<LeaseId> {
    while actor.sleep(RENEWAL_INTERVAL).await {
        if let Some(lease) = grant(actor, ttl).await {
            return Some(lease);
        }
    }
    None
}

/// Tries to renew a lease after a pause. Returns false once the lease or the run has ended.
async fn renew_later(actor: &mut Actor, lease: LeaseId) -> bool {
    actor.sleep(RENEWAL_INTERVAL).await && try_keep_alive(actor, lease).await != Some(false)
}
