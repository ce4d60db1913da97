//! The operations that the user's clients get.
//!
//! A client works either on keys or on one lock. It has one request at a time, so a holder that waited for a write
//! could not be asked about its lock just when it loses it.

use std::time::Duration;

use quorate_check::{coverage::Guarantee, history::nanos};
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::Instant;

use super::{driver::Driver, fencing, lists, protocol::Request, recovery};
use crate::torture::Part;

/// The workloads that `all` selects.
pub const PARTS: [Part; 4] = [Part::Register, Part::Cas, Part::Set, Part::Lock];

/// The workloads that run only if they are named, because a client need not know their requests.
pub const OPTIONAL_PARTS: [Part; 1] = [Part::Append];

/// How often a holder is asked whether it still holds its lock.
pub const POLLS_PER_SECOND: u64 = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(1000 / POLLS_PER_SECOND);

/// The least number of clients that work on keys.
const KEY_CLIENTS: usize = 4;
/// The number of keys that `register` and `cas` each use at a time.
const KEYS: u32 = 2;
/// How often keys are rotated, in seconds.
const KEY_PERIOD_S: u64 = 8;
/// One in this many turns only reads, as a cache would otherwise be cleared by its client's next write.
const TURNS_PER_BARE_READ: u32 = 3;
/// The longest hold, and the longest wait for a lock, as a multiple of its time to live.
const HOLD_TTLS_MAX: u32 = 6;

#[derive(Clone)]
pub enum Role {
    Keys(Vec<Part>),
    /// Competes with one other client for the lock of this number.
    Lock(u16),
}

impl Role {
    /// Returns the role of each client. Each of the `servers` is the first endpoint of a client that works on keys.
    pub fn all(parts: &[Part], holders: u16, servers: usize) -> Vec<Role> {
        let (on_locks, on_keys): (Vec<Part>, Vec<Part>) = parts.iter().partition(|part| **part == Part::Lock);
        let locks = (1..=holders).filter(|_| !on_locks.is_empty()).flat_map(|lock| [lock; 2].map(Role::Lock));
        let count = if on_keys.is_empty() { 0 } else { KEY_CLIENTS.max(servers) };
        let keys = (0..count).map(|_| Role::Keys(on_keys.clone()));
        locks.chain(keys).collect()
    }

    pub async fn play(self, mut driver: Driver) {
        match self {
            Role::Keys(parts) => {
                use_keys(&mut driver, &parts).await;
                let key = driver.key(parts[0], format_args!("recovery/{}", driver.control().number));
                recovery::require(&mut driver, parts[0], &key).await;
            }
            Role::Lock(number) => {
                while driver.next_turn(Instant::now() + POLL_INTERVAL).await {
                    use_lock(&mut driver, number).await;
                }

                // A new name would not show a lock that a dead holder keeps forever.
                let lock = driver.key(Part::Lock, number);
                recovery::require(&mut driver, Part::Lock, &lock).await;
            }
        }
        driver.finish().await;
    }
}

async fn use_keys(driver: &mut Driver, parts: &[Part]) {
    // A turn usually has two operations.
    let clients = driver.fleet.roles.iter().filter(|role| matches!(role, Role::Keys(_))).count() as u32;
    let interval = Duration::from_secs(2) * clients / driver.fleet.workload.rate.max(1);
    let mut turn = Instant::now();
    while driver.next_turn(turn).await {
        turn = Instant::now() + interval;
        let Some(&part) = parts.choose(&mut driver.rng) else { return };
        if part == Part::Append {
            // Only transactions that overlap can show an anomaly, so all clients begin them at the same moments.
            let since_beat = driver.recorder.now() % nanos(interval / 2);
            driver.sleep_until(Instant::now() + interval / 2 - Duration::from_nanos(since_beat)).await;
            lists::transact(driver).await;
            turn = Instant::now();
            continue;
        }

        let value = &driver.unique_value();
        let name =
            if part == Part::Set { value.clone() } else { driver.rng.random_range(0..KEYS).to_string() };
        let key = &driver.rotating_key(part, KEY_PERIOD_S, name);
        let (read, write) = (Request::Read { key }, Request::Write { key, value });
        if part == Part::Set {
            driver.run(part, write).await;
            driver.run(part, read).await;
        } else if driver.rng.random_ratio(1, TURNS_PER_BARE_READ) {
            turn -= interval / 2;
            driver.run(part, read).await;
        } else {
            let found = driver.run(part, read).await.and_then(|answer| answer.value?);
            let old = found.as_deref().filter(|_| part == Part::Cas);
            // No client writes "nothing", so that comparison must fail.
            let old = old.map(|old| if driver.rng.random_ratio(1, 10) { "nothing" } else { old });
            driver.run(part, old.map_or(write, |old| Request::Cas { key, old, new: value })).await;
        }
    }
}

/// Acquires a lock, holds it, writes with its guard, and releases it. A client that has lost the lock writes too.
async fn use_lock(driver: &mut Driver, number: u16) {
    let (lock, ttl) = (&driver.key(Part::Lock, number), driver.fleet.ttl().as_secs());
    let interruptions = driver.control().state.lock().interruptions;
    let acquire = Request::Acquire { lock, ttl, wait: ttl * u64::from(HOLD_TTLS_MAX) };
    let Some(token) = driver.run(Part::Lock, acquire).await.and_then(|answer| answer.token) else { return };

    driver.fleet.tokens.lock().insert(lock.clone(), token);
    driver.control().state.lock().lock = Some((lock.clone(), token));
    let is_lost = hold(driver, Request::Held { lock, token }).await;
    driver.control().state.lock().lock = None;
    driver.recorder.chances(Guarantee::DeadHolders, u64::from(driver.is_killed()));

    let (key, value) = (&driver.key(Part::Lock, format_args!("data/{number}")), &driver.unique_value());
    let write = Request::Guarded { lock, token, key, value };
    let is_undisturbed =
        !is_lost && !driver.is_killed() && driver.control().state.lock().paused_until.is_none();
    let can_move_lock = is_undisturbed && driver.fleet.store.is_some();
    let written = match driver.rng.random_range(0..5) {
        0 | 1 if can_move_lock => {
            fencing::write_late(driver, lock, token, write).await;
            None
        }
        2 | 3 if can_move_lock => {
            let key = format!("{key}-{token}");
            fencing::write_while_moving(driver, lock, token, &key).await;
            None
        }
        _ => driver.run(Part::Lock, write).await,
    };
    let is_lost = is_lost || written.is_some_and(|answer| answer.done == Some(false));
    let was_paused = driver.control().state.lock().interruptions != interruptions;
    driver.run(Part::Lock, Request::Release { lock, token }).await;

    driver.recorder.chances(Guarantee::PausedHolders, u64::from(is_lost && was_paused));
    let mut counts = driver.fleet.locks.lock();
    counts.acquired += 1;
    counts.lost_by_paused_holders += u64::from(is_lost && was_paused);
    counts.lost_by_healthy_holders += u64::from(is_lost && !was_paused);
}

/// Keeps asking a holder about its lock. Returns whether it has lost the lock.
async fn hold(driver: &mut Driver, held: Request<'_>) -> bool {
    // Short holds test handovers, and long ones renewals.
    let ttls = if driver.rng.random() { 0.2 } else { driver.rng.random_range(2.0..f64::from(HOLD_TTLS_MAX)) };
    let end = Instant::now() + driver.fleet.ttl().mul_f64(ttls);

    loop {
        // A paused holder finds a new request when it wakes, as if it were about to use its lock.
        until_about_to_wake(driver).await;
        let asked = Instant::now();
        if driver.run(Part::Lock, held).await.is_some_and(|answer| answer.held == Some(false)) {
            return true;
        }

        if asked >= end || driver.is_killed() || !driver.sleep_until(asked + POLL_INTERVAL).await {
            return false;
        }
    }
}

/// Returns shortly before a paused client wakes. That time can move while it sleeps.
async fn until_about_to_wake(driver: &Driver) {
    let sleeps_on = || driver.control().state.lock().paused_until > Some(Instant::now() + POLL_INTERVAL);
    while sleeps_on() && driver.sleep_until(Instant::now() + POLL_INTERVAL / 2).await {}
}
