//! Counters protected by locks. Holders sometimes sleep until after their lease expires, like a
//! paused process, and then write as if they still held the lock.
//!
//! Each acquisition uses one of the APIs for locks, all on the same names. Some calls are abandoned, and
//! retried on another member with the same lease.
//!
//! On etcd, each lease makes one call to `Lock`. etcd withdraws the lease's entry when a call is abandoned, even if a
//! retry has been granted the lock since.
//!
//! One counter is written with a guard, the other without. The unguarded counter is expected to lose
//! increments. That is not a violation, but the summary shows how many were lost.

use std::{sync::Arc, time::Duration};

use quorate_check::history::{Action, Nanos, Seen, Text, nanos};
use quorate_common::env::Net;
use quorate_types::{Error, Guard, Header, Held, LeaseId, Level};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::{ActorList, Connection, actor::Actor, client::StoreClient, queue, services};
use crate::torture::{
    CLOCK_BOUND,
    etcd::EtcdClient,
    locker::{LockApi, Locker},
};

/// The time to live of a holder's lease.
const TTL: Duration = Duration::from_millis(1500);

/// How long an actor waits for one member before it hangs up. It is shorter than [`TTL`], so that a retry can
/// get the lock while a paused member still has the first call.
const PATIENCE: Duration = Duration::from_millis(700);

const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of actors that compete for each lock.
const ACTORS_PER_LOCK: usize = 3;

pub fn add_actors(actors: &mut ActorList) {
    let routes = Routes { net: actors.net.clone(), endpoints: actors.endpoints.clone() };
    for is_fenced in [true, false].repeat(ACTORS_PER_LOCK) {
        let routes = routes.clone();
        actors.add(move |actor| use_lock(actor, routes, is_fenced));
    }
    for routes in [routes.clone(), routes.clone()] {
        actors.add_with(Connection::Shared, move |actor| services::lead_or_stand_by(actor, routes));
    }
    actors.add_with(Connection::Shared, move |actor| queue::check_order(actor, routes));
}

async fn use_lock(mut actor: Actor, routes: Routes, is_fenced: bool) {
    let name = actor.key(if is_fenced { "fenced" } else { "unfenced" });
    while actor.next_turn().await {
        let lock = routes.draw(&mut actor, &name);

        // The time is taken before the grant is sent, because the lease may begin right then.
        let start = actor.recorder.now();
        let Some(lease) = grant(&mut actor, TTL).await else { continue };

        if let Some(guard) = lock.acquire(&mut actor, lease, lease_end(start, TTL)).await {
            increment(&mut actor, &name, lease, &guard, is_fenced).await;
            lock.release(&mut actor, guard).await;
        }
        revoke(&mut actor, lease).await;
    }
}

/// How actors reach the services for locks.
#[derive(Clone)]
pub struct Routes {
    net: Arc<dyn Net>,
    endpoints: Vec<String>,
}

impl Routes {
    /// Chooses an API for the lock `name`.
    pub fn draw<'a>(&'a self, actor: &mut Actor, name: &'a str) -> Lock<'a> {
        let way = match actor.client.clone() {
            StoreClient::Quorate(client) => {
                Way::Locker(Locker::new(client, self.net.clone(), LockApi::draw(&mut actor.rng), name))
            }
            StoreClient::Etcd(etcd) => Way::Etcd(etcd),
        };
        Lock { name, way, endpoints: &self.endpoints }
    }
}

/// A lock, and the API through which an actor uses it this time.
pub struct Lock<'a> {
    name: &'a str,
    way: Way,
    endpoints: &'a [String],
}

enum Way {
    Locker(Locker),
    Etcd(EtcdClient),
}

impl Lock<'_> {
    /// Acquires the lock with a lease that is guaranteed to be valid until `lease_end`. The history has one
    /// operation for all attempts.
    pub async fn acquire(&self, actor: &mut Actor, lease: LeaseId, lease_end: Nanos) -> Option<Guard> {
        // `record` borrows the actor, so the call needs a generator of its own.
        let mut rng = SmallRng::from_rng(&mut actor.rng);
        let granted = async {
            match &self.way {
                Way::Locker(locker) => {
                    locker.acquire_anywhere(self.endpoints, lease, PATIENCE, &mut rng).await
                }
                Way::Etcd(etcd) => etcd.lock(self.name, lease).await,
            }
        };

        let action = Action::Acquire { lock: self.name.into(), token: None, sure_until: None };
        let held = actor.record(action, None, granted, |held: &Held, action| {
            if let Action::Acquire { token, sure_until, .. } = action {
                *token = Some(held.fencing_token);
                *sure_until = Some(lease_end);
            }
            Seen::from(&held.header)
        });
        held.await.map(|held| held.guard())
    }

    /// Waits for the lock in a single call, which is not recorded.
    pub async fn ask_once(&self, lease: LeaseId) -> Result<Held, Error> {
        match &self.way {
            Way::Locker(locker) => {
                locker.acquire(&self.endpoints[lease as usize % self.endpoints.len()], lease).await
            }
            Way::Etcd(etcd) => etcd.lock(self.name, lease).await,
        }
    }

    pub async fn release(&self, actor: &mut Actor, guard: Guard) {
        let endpoint = &self.endpoints[actor.rng.random_range(0..self.endpoints.len())];
        let action = Action::Release { lock: self.name.into(), token: guard.fencing_token };
        let call = async {
            match &self.way {
                Way::Locker(locker) => locker.release(endpoint, guard, RELEASE_TIMEOUT).await,
                Way::Etcd(etcd) => etcd.unlock(guard).await.map(|()| None),
            }
        };

        let complete =
            |header: &Option<Header>, _: &mut Action| header.as_ref().map(Seen::from).unwrap_or_default();
        actor.record(action, None, call, complete).await;
    }
}

/// Returns the time until which a lease is guaranteed to be valid, if the client sent the grant or
/// keep-alive at `sent`. The leader's clock may run faster than the client's, by at most
/// [`CLOCK_BOUND`].
pub fn lease_end(sent: Nanos, ttl: Duration) -> Nanos {
    sent + nanos(ttl.mul_f64(1.0 - CLOCK_BOUND))
}

/// Grants a lease and records the operation.
pub async fn grant(actor: &mut Actor, ttl: Duration) -> Option<LeaseId> {
    let client = actor.client.clone();
    let action = Action::Grant { ttl: nanos(ttl), lease: None };

    let granted = actor.record(action, None, client.grant(ttl), |answer, action| {
        if let Action::Grant { lease, ttl } = action {
            // etcd grants whole seconds, and has a minimum.
            *lease = Some(answer.result.id);
            *ttl = nanos(answer.result.ttl);
        }
        Seen::from(&answer.header)
    });
    granted.await.map(|answer| answer.result.id)
}

pub async fn revoke(actor: &mut Actor, lease: LeaseId) {
    let client = actor.client.clone();
    let call = client.revoke(lease);
    actor.record(Action::Revoke { lease }, None, call, |header, _| Seen::from(header)).await;
}

/// Renews a lease. Returns whether it succeeded.
pub async fn keep_alive(actor: &mut Actor, lease: LeaseId) -> bool {
    try_keep_alive(actor, lease).await == Some(true)
}

/// Renews a lease. Returns whether it is alive, or `None` without an answer.
pub async fn try_keep_alive(actor: &mut Actor, lease: LeaseId) -> Option<bool> {
    // A lease that has ended is a definite answer, so it is not recorded as an error.
    let client = actor.client.clone();
    let call = async move {
        match client.keep_alive(lease).await {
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
    kept.await.map(|kept| kept.is_some())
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

    // The actor writes even if its lease has expired, as a paused process would. Only a guard can stop it.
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
