//! Registers: a few keys that are read concurrently at every consistency level.

use quorate_types::{Level, NodeId};
use rand::{RngExt, seq::IndexedRandom};

use super::{
    ActorList,
    actor::{Actor, at_member},
};
use crate::torture::monitor::Monitor;

/// The number of keys in use at any time.
const KEYS: u32 = 3;

/// How often keys are rotated, in seconds.
const KEY_PERIOD_S: u64 = 10;

/// One in this many writes is a deletion.
const WRITES_PER_DELETE: u32 = 20;

/// One in this many reader operations is a write, to test whether the reader sees its own writes.
const OPERATIONS_PER_OWN_WRITE: u32 = 8;

pub fn add_actors(actors: &mut ActorList) {
    actors.add(write);
    actors.add_without_session(write);
    for level in actors.levels.iter().copied() {
        // A write to an isolated leader blocks until it times out. One reader per level never writes, so that
        // it keeps reading while stale answers are possible.
        for also_writes in [true, false] {
            let monitor = actors.monitor.clone();
            actors.add(move |actor| read(actor, level, monitor, also_writes));
        }
    }
}

fn draw_key(actor: &mut Actor) -> String {
    let key = actor.rng.random_range(0..KEYS);
    actor.rotating_key(KEY_PERIOD_S, key)
}

fn draw_member(actor: &mut Actor, monitor: &Monitor) -> NodeId {
    monitor.member_at(monitor.ids().choose(&mut actor.rng).copied().unwrap_or(1))
}

async fn write(mut actor: Actor) {
    while actor.next_turn().await {
        let key = draw_key(&mut actor);
        if actor.rng.random_ratio(1, WRITES_PER_DELETE) {
            actor.delete(&key).await;
        } else {
            let value = actor.unique_value();
            actor.write(&key, value).await;
        }
    }
}

/// Reads at one level. Each read goes to one member, without failover, so the share of failed reads shows the
/// availability of a single member. Only a leader answers `leader-local`, so a reader at that level keeps
/// using the same member until a read fails.
async fn read(mut actor: Actor, level: Level, monitor: Monitor, also_writes: bool) {
    let mut member = draw_member(&mut actor, &monitor);
    while actor.next_turn().await {
        let key = draw_key(&mut actor);

        if also_writes && actor.rng.random_ratio(1, OPERATIONS_PER_OWN_WRITE) {
            let value = actor.unique_value();
            actor.write(&key, value).await;
            continue;
        }

        let level = actor.with_parameter(level);
        let consistency = if monitor.reaches_each_member() { at_member(level, member) } else { level.into() };
        let answer = actor.read(consistency, &key).await;

        if level != Level::LeaderLocal || answer.is_none() {
            member = draw_member(&mut actor, &monitor);
        }
    }
}
