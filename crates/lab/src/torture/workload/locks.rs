//! Counters protected by locks. Holders sometimes sleep until after their lease expires, like a
//! paused process, and then write as if they still held the lock.
//!
//! One counter is written with a guard, the other without. The unguarded counter is expected to lose
//! increments. That is not a violation, but the summary shows how many were lost.

use std::time::Duration;

use quorate_check::history::{Action, Nanos, Seen, Text, nanos};
use quorate_client::api::LeaseApi;
use quorate_client::recipes::lock;
use quorate_types::{
    Acquire, CallOptions, Error, Grant, Guard, Held, LeaseId, Level, LockMode, LockProgress,
};
use rand::RngExt;

use super::{
    ActorList,
    actor::{Actor, bytes},
    options,
};
use crate::torture::CLOCK_BOUND;

/// The time to live of a holder's lease.
const TTL: Duration = Duration::from_millis(1500);

/// How long an actor waits for the lock.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

pub fn add_actors(actors: &mut ActorList) {
    for _ in 0..2 {
        actors.add(|actor| use_lock(actor, true));
        actors.add(|actor| use_lock(actor, false));
    }
}

async fn use_lock(mut actor: Actor, is_fenced: bool) {
    let name = actor.key(if is_fenced { "fenced" } else { "unfenced" });
    while actor.next_turn().await {
        let start = actor.recorder.now();
        let Some(lease) = grant(&mut actor, TTL).await else { continue };
        if let Some(guard) = acquire(&mut actor, &name, lease, lease_end(start, TTL)).await {
            increment(&mut actor, &name, lease, &guard, is_fenced).await;
            release(&mut actor, &name, guard).await;
        }
        revoke(&mut actor, lease).await;
    }
}

/// Returns the time until which a lease is guaranteed to be valid, if the client sent the grant or
/// keep-alive at `sent`. The leader's clock may run faster than the client's, by at most
/// [`CLOCK_BOUND`].
fn lease_end(sent: Nanos, ttl: Duration) -> Nanos {
    sent + nanos(ttl.mul_f64(1.0 - CLOCK_BOUND))
}

/// Grants a lease and records the operation.
pub async fn grant(actor: &mut Actor, ttl: Duration) -> Option<LeaseId> {
    let grant = Grant { id: 0, ttl, session: false };
    let (client, action) = (actor.client.clone(), Action::Grant { ttl: nanos(ttl), lease: None });
    let granted = actor.record(action, None, client.grant(grant, options()), |answer, action| {
        if let Action::Grant { lease, .. } = action {
            *lease = Some(answer.result.id);
        }
        Seen::from(&answer.header)
    });
    granted.await.map(|answer| answer.result.id)
}

async fn revoke(actor: &mut Actor, lease: LeaseId) {
    let client = actor.client.clone();
    let call = client.revoke(lease, options());
    actor.record(Action::Revoke { lease }, None, call, |answer, _| Seen::from(&answer.header)).await;
}

/// Renews a lease. Returns whether it succeeded.
pub async fn keep_alive(actor: &mut Actor, lease: LeaseId) -> bool {
    let client = actor.client.clone();
    let call = async move {
        match client.keep_alive(lease, options()).await {
            Ok(kept) => Ok(Some(kept)),
            Err(Error::LeaseNotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    };
    let kept = actor.record(Action::KeepAlive { lease, ttl: None }, None, call, |kept, action| {
        if let Action::KeepAlive { ttl, .. } = action {
            *ttl = Some(kept.as_ref().map_or(0, |kept| nanos(kept.ttl)));
        }
        kept.as_ref().map_or_else(Seen::default, |kept| Seen::from(&kept.header))
    });
    kept.await.flatten().is_some()
}

/// Acquires the lock with a lease that is guaranteed to be valid until `lease_end`.
async fn acquire(actor: &mut Actor, name: &str, session: LeaseId, lease_end: Nanos) -> Option<Guard> {
    let client = actor.client.clone();
    let value = bytes(&actor.session().to_string());
    let acquire = Acquire { name: bytes(name), session, mode: LockMode::Exclusive, value };
    let granted = async move {
        let mut waiter = lock::acquire(&client, acquire, CallOptions::default()).await?;
        loop {
            match waiter.next().await {
                Ok(LockProgress::Granted(held)) => return Ok(held),
                Ok(LockProgress::Queued { .. }) => {}
                // The actor is still in the queue and may get the lock later.
                Err(error) => return Err(Error::UnknownOutcome(error.to_string())),
            }
        }
    };
    let granted = async {
        let late = |_| Error::Deadline { waiting_for: lock::THE_LOCK.into(), maybe_committed: true };
        tokio::time::timeout(ACQUIRE_TIMEOUT, granted).await.map_err(late)?
    };
    let action = Action::Acquire { lock: name.into(), token: None, sure_until: None };
    let held = actor.record(action, None, granted, |held: &Held, action| {
        if let Action::Acquire { token, sure_until, .. } = action {
            (*token, *sure_until) = (Some(held.fencing_token), Some(lease_end));
        }
        Seen::from(&held.header)
    });
    held.await.map(|held| held.guard())
}

/// Reads the counter and writes back the incremented value. In between, the actor either renews the
/// lease or sleeps until after it expires.
async fn increment(actor: &mut Actor, name: &str, lease: LeaseId, guard: &Guard, is_fenced: bool) {
    let key = format!("{name}-counter");
    let Some(found) = actor.read(Level::Linearizable.into(), &key).await else { return };
    if actor.rng.random_ratio(1, 8) {
        let time = TTL.mul_f64(actor.rng.random_range(1.0..2.5));
        actor.sleep(time).await;
    } else {
        let start = actor.recorder.now();
        if keep_alive(actor, lease).await {
            record_renewal(actor, name, guard, lease_end(start, TTL)).await;
        }
    }
    let count = found.and_then(|found| count_in(&found.value)).unwrap_or(0);
    let value = Text::from(format!("{} {}", count + 1, actor.unique_value()));
    if is_fenced {
        actor.write_guarded(name, guard, &key, value).await;
    } else {
        actor.write(&key, value).await;
    }
}

/// Parses the count from a counter's value, which consists of the count and a unique suffix.
pub fn count_in(value: &str) -> Option<u64> {
    value.split(' ').next()?.parse().ok()
}

/// Records that a holder may rely on its lock until `sure_until`. The underlying keep-alive is
/// recorded separately.
pub async fn record_renewal(actor: &mut Actor, name: &str, guard: &Guard, sure_until: Nanos) {
    let (lock, token) = (name.into(), guard.fencing_token);
    let action = Action::Renew { lock, token, sure_until: Some(sure_until) };
    actor.record(action, None, async { Ok(()) }, |(), _| Seen::default()).await;
}

async fn release(actor: &mut Actor, name: &str, guard: Guard) {
    let client = actor.client.clone();
    let action = Action::Release { lock: name.into(), token: guard.fencing_token };
    let call = lock::release(&client, guard, options());
    actor.record(action, None, call, |answer, _| Seen::from(&answer.header)).await;
}
