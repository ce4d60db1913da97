//! Clients that take a lock, increment a counter under its guard, and sometimes write after
//! releasing the lock.
//!
//! They take the same lock in every way: with a `LockGuard`, which has its own session, and through each
//! [`LockApi`] with a lease of their own. Calls of the second kind are sometimes abandoned, and retried on other
//! members with the same lease.

use std::{sync::Arc, time::Duration};

use quorate_client::{
    Client,
    api::{KvApi, LeaseApi},
};
use quorate_lab::torture::locker::{LockApi, Locker};
use quorate_types::{CallOptions, Consistency, Error, Grant, Guard, KeyRange, LeaseId, Put, Range};
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};
use tokio::{sync::watch, time::sleep};

use super::{Call, Clients, Op, Outcome, TTL_FRACTION_MIN, history::Token, pause};
use crate::world::{ms, now};

const NAME: &str = "lock";
/// Key of the counter.
pub const COUNTER: &str = "counter";

/// How long a client waits for one member before it asks the next.
const PATIENCE: Duration = Duration::from_secs(1);

const TIMEOUT: Duration = Duration::from_millis(1500);

/// The state of one lock client.
struct Worker {
    clients: Arc<Clients>,
    client: Client,
    number: u64,
    rng: SmallRng,
    sessions: bool,
    serial: u64,
}

/// Runs one client: it takes the lock, increments the counter, releases the lock, and sometimes tries
/// to write under the released lock.
pub async fn work(clients: Arc<Clients>, number: u64) {
    let (number, sessions) = (10 + number, number.is_multiple_of(2));
    let (client, rng) = (clients.client(sessions), clients.rng(number));
    let mut worker = Worker { clients, client, number, rng, sessions, serial: 0 };
    while worker.clients.is_running() {
        pause(&mut worker.rng, 200, 1500).await;
        let ttl = ms(worker.rng.random_range(1000..3000));
        let released = match worker.rng.random_ratio(1, 3) {
            true => worker.hold_with_guard(ttl).await,
            false => worker.hold_with_own_lease(ttl).await,
        };
        if let Some(stale) = released.filter(|_| worker.rng.random_bool(0.3)) {
            worker.write_after_release(stale).await;
        }
    }
}

/// Parses the count from a counter value, ignoring the writer's name that follows it.
pub fn parse_count(value: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(value);
    text.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn options() -> CallOptions {
    CallOptions { timeout: Some(TIMEOUT), ..CallOptions::default() }
}

/// Keeps a lease alive, and publishes the time until which it is certain to live.
async fn keep_alive(client: Client, lease: LeaseId, ttl: Duration, sure: watch::Sender<Duration>) -> ! {
    loop {
        sleep(ttl / 3).await;
        let sent = now();
        if client.keep_alive(lease, options()).await.is_ok() {
            sure.send_replace(sent + ttl.mul_f64(TTL_FRACTION_MIN));
        }
    }
}

impl Worker {
    /// Holds the lock once, with a `LockGuard`. Returns the guard if the lock was released.
    async fn hold_with_guard(&mut self, ttl: Duration) -> Option<Guard> {
        let held = self.count("lock", self.client.lock(NAME).ttl(ttl).wait(ms(4000)).await)?;
        let (granted, guard) = (now(), held.guard());
        self.add_some(&guard).await;
        self.record(&guard, granted, held.is_held().then(now));
        self.released(guard, held.release().await)
    }

    /// Holds the lock once, through a random API. Returns the guard if the lock was released.
    async fn hold_with_own_lease(&mut self, ttl: Duration) -> Option<Guard> {
        let (sure, sure_until) = watch::channel(now() + ttl.mul_f64(TTL_FRACTION_MIN));
        let lease = self.client.grant(Grant { id: 0, ttl, session: false }, options()).await.ok()?.result.id;
        let released = tokio::select! {
            never = keep_alive(self.client.clone(), lease, ttl, sure) => match never {},
            released = self.hold(lease, sure_until) => released,
        };
        // Ignore errors: the lease then expires.
        let _ = self.client.revoke(lease, options()).await;
        released
    }

    async fn hold(&mut self, lease: LeaseId, sure_until: watch::Receiver<Duration>) -> Option<Guard> {
        let (api, endpoints) = (LockApi::draw(&mut self.rng), self.clients.endpoints());
        let locker = Locker::new(self.client.clone(), self.clients.world.client_env().net(), api, NAME);
        let held = locker.acquire_anywhere(&endpoints, lease, PATIENCE, &mut self.rng).await;
        let guard = self.count(&format!("lock by {api:?}"), held)?.guard();
        let granted = now();
        let is_lost = self.add_some(&guard).await;
        // A grant that arrives after its lease may have ended says nothing about who holds the lock.
        let held_until = now().min(*sure_until.borrow());
        if self.clients.plan.clocks && granted < held_until {
            self.record(&guard, granted, Some(held_until));
            if is_lost && held_until == now() {
                let (number, token) = (self.number, guard.fencing_token);
                let what = format!("locks: c{number} lost token {token} ({api:?}) while its lease was alive");
                self.clients.world.trace.violation(what);
            }
        }
        let released = locker.release(endpoints.choose(&mut self.rng)?, guard.clone(), TIMEOUT).await;
        self.released(guard, released.map(drop))
    }

    /// Counts the outcome of a call.
    fn count<T>(&self, kind: &str, result: Result<T, Error>) -> Option<T> {
        let outcome = result.as_ref().map_or_else(|error| Outcome::of(error.clone()).name(), |_| "ok");
        self.clients.world.cover_call(kind, outcome);
        result.ok()
    }

    fn note(&self, what: String) {
        self.clients.world.trace.event(&format!("c{}", self.number), what);
    }

    fn record(&self, guard: &Guard, granted: Duration, held_until: Option<Duration>) {
        let (name, token, client) = (NAME.to_owned(), guard.fencing_token, self.number);
        self.clients.history().tokens.push(Token { name, token, client, granted, held_until });
    }

    fn released(&self, guard: Guard, released: Result<(), Error>) -> Option<Guard> {
        self.note(format!("releases the lock: {released:?}"));
        released.ok().map(|()| guard)
    }

    /// Increments the counter a few times. Returns whether a write was refused because the lock was lost.
    async fn add_some(&mut self, guard: &Guard) -> bool {
        self.note(format!("holds the lock with {guard:?}"));
        let mut is_lost = false;
        for _ in 0..self.rng.random_range(1..4) {
            let Some(op) = self.add(guard).await else { continue };
            is_lost |= matches!(op.outcome, Outcome::Failed(Error::LockLost { .. }));
            let is_unknown = matches!(op.outcome, Outcome::Unknown(_));
            self.clients.history().ops.push(op);
            // The write might be applied after the next read, so the client must give up the lock.
            if is_unknown {
                break;
            }
        }
        is_lost
    }

    /// Reads the counter, and writes the next number if the lock is still held. Returns the write, or `None` if
    /// the read failed.
    async fn add(&mut self, guard: &Guard) -> Option<Op> {
        self.serial += 1;
        let read =
            self.client.range_with(Range::new(KeyRange::key(COUNTER)), Consistency::default(), options());
        let count = read.await.ok()?.result.kvs.first().map_or(0, |kv| parse_count(&kv.value));
        let mark = format!("{} l{}.{}", count + 1, self.number, self.serial);
        let put = Put { key: COUNTER.into(), value: mark.clone().into(), ..Put::default() };
        let began = now();
        let guarded = CallOptions { guards: vec![guard.clone()], ..options() };
        let outcome = Outcome::written(self.client.put_with(put, guarded).await);
        self.note(format!("adds {mark}: {outcome}"));
        self.clients.world.cover_call("add", outcome.name());
        let call = Call::Write { mark, session: self.sessions };
        Some(Op { client: self.number, began, ended: now(), call, outcome })
    }

    /// Writes under the guard of a released lock. The write must be refused.
    async fn write_after_release(&self, stale: Guard) {
        let world = &self.clients.world;
        let put = Put { key: "late".into(), value: "late".into(), ..Put::default() };
        match self.client.put_with(put, CallOptions { guards: vec![stale], ..options() }).await {
            Ok(answer) => world.trace.violation(format!(
                "guards: a write under a released lock was applied at index {}",
                answer.write.log_index
            )),
            Err(Error::LockLost { .. }) => world.cover("late refused"),
            Err(_) => world.cover("late unanswered"),
        }
    }
}
