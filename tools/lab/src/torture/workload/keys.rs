//! Actors that work on plain keys: compare-and-set, transactions over several keys, a set and a
//! counter.

use quorate_check::history::{Condition, Expected, Step, Text};
use quorate_types::{Consistency, KeyRange, Level, Op};
use rand::RngExt;

use super::{
    ActorList,
    actor::{Actor, bytes},
    shapes,
};

/// How often keys are rotated, in seconds.
const KEY_PERIOD_S: u64 = 8;

/// The number of keys that transactions choose from.
const TXN_KEYS: u32 = 4;

/// Picks a random level. Any member may answer.
fn any_level(actor: &mut Actor) -> Consistency {
    let levels = actor.client.store().levels();
    let level = levels[actor.rng.random_range(0..levels.len())];
    actor.with_parameter(level).into()
}

pub fn add_cas_actors(actors: &mut ActorList) {
    actors.add(compare_and_set);
    actors.add(compare_and_set);
    actors.add_without_session(compare_and_set);
}

async fn compare_and_set(mut actor: Actor) {
    while actor.next_turn().await {
        let number = actor.rng.random_range(0..2);
        let key = actor.rotating_key(KEY_PERIOD_S, number);
        let Some(found) = actor.read(Level::Linearizable.into(), &key).await else { continue };

        let old = if actor.rng.random_ratio(1, 10) {
            // No actor writes this value, so the operation must fail.
            Some(Text::from("nothing"))
        } else {
            found.map(|found| found.value)
        };
        let new = actor.unique_value();
        actor.cas(&key, old, new).await;
    }
}

pub fn add_txn_actors(actors: &mut ActorList) {
    actors.add(write_two_keys);
    actors.add_without_session(write_two_keys);
    actors.add(read_all);
    shapes::add_actor(actors);
}

/// Reads a key, then writes it and its neighbour in one transaction if the key has not changed
/// since the read.
async fn write_two_keys(mut actor: Actor) {
    while actor.next_turn().await {
        let first = actor.rng.random_range(0..TXN_KEYS);
        let prefix = actor.rotating_key(KEY_PERIOD_S, "");
        let key = |number: u32| Text::from(format!("{prefix}{number}"));
        let (a, b) = (key(first), key((first + 1) % TXN_KEYS));

        let Some(found) = actor.read(Level::Linearizable.into(), &a).await else { continue };
        let expected = Expected::ModRevision(found.map_or(0, |found| found.mod_revision));

        let (a_value, b_value) = (actor.unique_value(), actor.unique_value());
        let steps = vec![
            (Step::Read(b.clone(), None), Op::get(KeyRange::key(bytes(&b)))),
            (Step::Write(a.clone(), a_value.clone()), Op::put(bytes(&a), bytes(&a_value))),
            (Step::Write(b.clone(), b_value.clone()), Op::put(bytes(&b), bytes(&b_value))),
        ];
        actor.txn(vec![Condition { key: a, expected }], steps).await;
    }
}

/// Repeatedly reads all keys of the current rotation period with a single range read.
async fn read_all(mut actor: Actor) {
    while actor.next_turn().await {
        let (prefix, level) = (actor.rotating_key(KEY_PERIOD_S, ""), any_level(&mut actor));
        actor.range(level, &prefix).await;
    }
}

pub fn add_set_actors(actors: &mut ActorList) {
    actors.add(add_to_set);
    actors.add_without_session(add_to_set);
    actors.add(read_all);
}

async fn add_to_set(mut actor: Actor) {
    while actor.next_turn().await {
        let value = actor.unique_value();
        let key = actor.rotating_key(KEY_PERIOD_S, &value);
        actor.write(&key, value).await;
    }
}

pub fn add_counter_actors(actors: &mut ActorList) {
    actors.add(count);
    actors.add(count);
}

/// Writes one key repeatedly. The checker compares the key's version with the number of writes.
async fn count(mut actor: Actor) {
    while actor.next_turn().await {
        let (key, value) = (actor.rotating_key(KEY_PERIOD_S, "count"), actor.unique_value());
        actor.write(&key, value).await;
        if actor.rng.random_ratio(1, 4) {
            actor.read(Level::Linearizable.into(), &key).await;
        }
    }
}
