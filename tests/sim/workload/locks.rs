//! Clients that take a lock, increment a counter under its guard, and sometimes write after
//! releasing the lock.

use std::sync::Arc;

use quorate_client::{
    Client,
    api::KvApi,
    recipes::{LockGuard, LockOptions, Recipes},
};
use quorate_types::{CallOptions, Consistency, Error, Guard, KeyRange, Put, Range};
use rand::RngExt;

use super::{Call, Clients, Op, Outcome, history::Token, pause};
use crate::world::{ms, now};

const NAME: &str = "lock";
/// Key of the counter.
pub const COUNTER: &str = "counter";

/// Runs one client: it takes the lock, increments the counter, releases the lock, and sometimes tries
/// to write under the released lock.
pub async fn work(clients: Arc<Clients>, number: u64) {
    let number = 10 + number;
    let (client, mut rng) = (clients.client(number.is_multiple_of(2)), clients.rng(number));
    let mut serial = 0;
    while clients.is_running() {
        pause(&mut rng, 200, 1500).await;
        let ttl = ms(rng.random_range(1000..3000));
        let options = LockOptions { ttl, wait: Some(ms(4000)), ..LockOptions::new(NAME) };
        let guard = match client.lock_with(options).await {
            Ok(guard) => guard,
            Err(error) => {
                clients.world.cover_call("lock", Outcome::of(error).name());
                continue;
            }
        };
        clients.world.cover_call("lock", "ok");
        let granted = now();
        let stale = guard.guard();
        for _ in 0..rng.random_range(1..4) {
            serial += 1;
            if !add(&clients, &client, &guard, number, serial).await {
                break;
            }
        }
        let held_until = guard.is_held().then(now);
        clients.history().tokens.push(Token {
            name: NAME.to_owned(),
            token: guard.token(),
            client: number,
            granted,
            held_until,
        });
        let released = guard.release().await;
        clients.world.trace.event(&format!("c{number}"), format!("releases the lock: {released:?}"));
        if released.is_ok() && rng.random_bool(0.3) {
            write_after_release(&clients, &client, stale).await;
        }
    }
}

/// Parses the count from a counter value, ignoring the writer's name that follows it.
pub fn parse_count(value: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(value);
    text.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Reads the counter, and writes the next number if the lock is still held. Returns false if the write's
/// outcome is unknown. The client must then give up the lock, since that write might be applied after the
/// client's next read.
async fn add(
    clients: &Clients,
    client: &Client,
    guard: &LockGuard<Client>,
    number: u64,
    serial: u64,
) -> bool {
    let options = CallOptions { timeout: Some(ms(1500)), ..CallOptions::default() };
    let read =
        client.range_with(Range::new(KeyRange::key(COUNTER)), Consistency::default(), options.clone()).await;
    let Ok(read) = read else { return true };
    let count = read.result.kvs.first().map_or(0, |kv| parse_count(&kv.value));
    let mark = format!("{} l{number}.{serial}", count + 1);
    let put = Put { key: COUNTER.into(), value: mark.clone().into(), ..Put::default() };
    let began = now();
    let guarded = CallOptions { guards: vec![guard.guard()], ..options };
    let outcome = Outcome::written(client.put_with(put, guarded).await);
    clients.world.trace.event(&format!("c{number}"), format!("adds {mark}: {outcome}"));
    clients.world.cover_call("add", outcome.name());
    let session = number.is_multiple_of(2);
    let op = Op { client: number, began, ended: now(), call: Call::Write { mark, session }, outcome };
    let known = !matches!(op.outcome, Outcome::Unknown(_));
    clients.history().ops.push(op);
    known
}

/// Writes under the guard of a released lock. The write must be refused.
async fn write_after_release(clients: &Clients, client: &Client, stale: Guard) {
    let options = CallOptions { timeout: Some(ms(1500)), guards: vec![stale], ..CallOptions::default() };
    let put = Put { key: "late".into(), value: "late".into(), ..Put::default() };
    match client.put_with(put, options).await {
        Ok(answer) => clients.world.trace.violation(format!(
            "guards: a write under a released lock was applied at index {}",
            answer.write.log_index
        )),
        Err(Error::LockLost { .. }) => clients.world.cover("late refused"),
        Err(_) => clients.world.cover("late unanswered"),
    }
}
