//! The kinds of faults, and how they are drawn at random.

use std::{collections::BTreeSet, time::Duration};

use quorate_store::log::WriteFault;
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};

use super::CLIENTS;
use crate::world::{Broken, Flip, ms};

/// A fault.
#[derive(Clone, Debug)]
pub enum Kind {
    /// Drops everything from the first host of each pair to the second.
    Cut { name: &'static str, links: Vec<(String, String)> },
    /// Holds all messages between two hosts until the fault ends.
    Held { a: String, b: String },
    /// Delays network segments by up to `most`.
    Delayed { a: String, b: String, most: Duration },
    /// Drops one in a hundred network segments.
    Loss,
    /// Delays each sync. The member may crash when the fault ends.
    Stalled { id: u64, by: Duration },
    /// No sync returns until the fault ends.
    Hung { id: u64 },
    /// The member gets little processor time. The simulator cannot slow a host down, so the member is told that its
    /// timers are late, and its messages are delayed.
    Starved { id: u64 },
    /// The member is down.
    Down { id: u64 },
    /// The member shuts down gracefully, and is restarted as soon as it has stopped.
    Restarting { id: u64 },
    /// The member's disk fails, so the member must stop. It is restarted with a working disk.
    Failing { id: u64, what: Broken },
    /// The member's disk is full. With `hard`, even log writes fail.
    Full { id: u64, hard: bool },
    /// The member is down, and a bit on its disk is flipped.
    Flipped { id: u64, what: Flip },
    /// Log syncs report success but persist nothing. When the fault ends, a crash loses those writes.
    Lying { id: u64 },
    /// The member's clock runs at a different rate, within the allowed drift.
    Drifting { id: u64, rate: f64 },
    /// The member's machine is suspended. Its messages are delayed, and its clock jumps forward when it
    /// resumes.
    Suspended { id: u64 },
    /// The member's process does not run, but its clocks do.
    Paused { id: u64 },
    /// All members are paused together, as on a laptop.
    AllPaused,
    /// The member's clock jumps, and then stops or runs at any rate, beyond the allowed drift.
    Wild { id: u64, rate: f64, jump: Duration },
    /// Two members restart with each other's addresses. Their names are wrong until the fault ends.
    Swapped { id: u64, other: u64 },
    /// The current leader is asked to transfer leadership.
    Transfer,
}

/// The part of a member that a fault affects. Two faults on the same part would undo each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Power,
    Clock,
}

impl Kind {
    pub fn is_network_fault(&self) -> bool {
        match self {
            Kind::Cut { .. } | Kind::Held { .. } | Kind::Delayed { .. } | Kind::Loss => true,
            kind => matches!(kind, Kind::Suspended { .. } | Kind::Starved { .. }),
        }
    }

    /// The affected member and part, or `None` for a fault that has no single member.
    pub fn part(&self) -> Option<(u64, Part)> {
        match self {
            Kind::Stalled { id, .. }
            | Kind::Hung { id }
            | Kind::Starved { id }
            | Kind::Paused { id }
            | Kind::Down { id }
            | Kind::Restarting { id }
            | Kind::Failing { id, .. }
            | Kind::Full { id, .. }
            | Kind::Lying { id }
            | Kind::Swapped { id, .. }
            | Kind::Flipped { id, .. } => Some((*id, Part::Power)),
            Kind::Drifting { id, .. } | Kind::Suspended { id } | Kind::Wild { id, .. } => {
                Some((*id, Part::Clock))
            }
            Kind::Cut { .. } | Kind::Held { .. } | Kind::Delayed { .. } | Kind::Loss | Kind::Transfer => None,
            Kind::AllPaused => None,
        }
    }

    /// Whether the fault can keep a member from answering a leader that hears from a quorum.
    pub fn can_silence(&self, id: u64) -> bool {
        let host = format!("n{id}");
        match self {
            // These cuts have one victim, which is an end of every link.
            Kind::Cut { name: "isolated" | "mute" | "deaf", links } => {
                links.iter().all(|(from, to)| host == *from || host == *to)
            }
            Kind::Cut { links, .. } => links.iter().any(|(from, to)| host == *from || host == *to),
            Kind::Held { a, b } | Kind::Delayed { a, b, .. } => host == *a || host == *b,
            Kind::Swapped { id: one, other } => id == *one || id == *other,
            Kind::Loss => true,
            kind => kind.part().is_some_and(|(member, _)| member == id),
        }
    }

    /// Whether the two faults would undo each other.
    pub fn conflicts_with(&self, other: &Kind) -> bool {
        match (self, other) {
            (Kind::AllPaused, Kind::AllPaused) => true,
            (Kind::AllPaused, kind) | (kind, Kind::AllPaused) => {
                matches!(kind.part(), Some((_, Part::Power)))
            }
            _ => self.part().is_some() && self.part() == other.part(),
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Kind::Cut { name, .. } => name,
            Kind::Held { .. } => "held",
            Kind::Delayed { .. } => "latent",
            Kind::Loss => "loss",
            Kind::Stalled { .. } => "stalled",
            Kind::Hung { .. } => "hung",
            Kind::Starved { .. } => "starved",
            Kind::Down { .. } => "down",
            Kind::Restarting { .. } => "restart",
            Kind::Failing { what: Broken::Log(_), .. } => "failing-log",
            Kind::Failing { what: Broken::Engine, .. } => "failing-engine",
            Kind::Full { .. } => "full",
            Kind::Flipped { what: Flip::Log, .. } => "flip-log",
            Kind::Flipped { what: Flip::Engine, .. } => "flip-engine",
            Kind::Flipped { what: Flip::Snapshot, .. } => "flip-snapshot",
            Kind::Lying { .. } => "lying",
            Kind::Drifting { .. } => "drifting",
            Kind::Suspended { .. } => "suspended",
            Kind::Paused { .. } => "paused",
            Kind::AllPaused => "all-paused",
            Kind::Wild { .. } => "wild-clock",
            Kind::Swapped { .. } => "swapped",
            Kind::Transfer => "transfer",
        }
    }
}

/// Draws a random fault. If `clocks` is true, clock faults stay within the allowed drift.
pub fn draw(rng: &mut SmallRng, names: &[String], clocks: bool) -> Kind {
    let id = rng.random_range(1..=names.len() as u64);
    match rng.random_range(0..31) {
        0..10 => network_fault(rng, names, id),
        10..12 => Kind::Stalled { id, by: ms(rng.random_range(30..600)) },
        12..15 => Kind::Down { id },
        15..17 => Kind::Failing { id, what: broken(rng) },
        17 => Kind::Full { id, hard: rng.random_bool(0.5) },
        18..20 => Kind::Flipped {
            id,
            what: *[Flip::Log, Flip::Engine, Flip::Engine, Flip::Snapshot, Flip::Snapshot]
                .choose(rng)
                .unwrap_or(&Flip::Engine),
        },
        20 => Kind::Suspended { id },
        21 if rng.random_bool(0.25) => Kind::AllPaused,
        21 => Kind::Paused { id },
        22 | 23 if !clocks => {
            let rates = [0.0, 0.3, 0.9, 1.2, 3.0];
            Kind::Wild { id, rate: *rates.choose(rng).unwrap_or(&0.0), jump: ms(rng.random_range(0..4000)) }
        }
        24 if id % 2 == 0 => Kind::Swapped { id, other: id - 1 },
        29 => Kind::Hung { id },
        30 => Kind::Starved { id },
        25 | 26 => Kind::Lying { id },
        27 | 28 => Kind::Restarting { id },
        22 => Kind::Drifting { id, rate: rng.random_range(0.976..1.024) },
        _ => Kind::Transfer,
    }
}

/// Draws a fault that member `id` can have for good, while the others must go on serving.
pub fn draw_lasting(rng: &mut SmallRng, names: &[String], id: u64) -> Kind {
    let one = format!("n{id}");
    let others = names.iter().filter(|name| **name != one);
    let outgoing = others.clone().map(|to| (one.clone(), to.clone()));
    let incoming = others.map(|from| (from.clone(), one.clone()));
    match rng.random_range(0..12) {
        0 | 1 => Kind::Hung { id },
        2 | 3 => Kind::Stalled { id, by: ms(rng.random_range(200..1500)) },
        4 | 5 => Kind::Starved { id },
        6 => Kind::Down { id },
        7 => Kind::Suspended { id },
        8 => Kind::Cut { name: "isolated", links: outgoing.chain(incoming).collect() },
        9 => Kind::Cut { name: "mute", links: outgoing.collect() },
        10 => Kind::Cut { name: "deaf", links: incoming.collect() },
        _ => Kind::Cut { name: "one-peer", links: outgoing.skip(1).chain(incoming.skip(1)).collect() },
    }
}

fn broken(rng: &mut SmallRng) -> Broken {
    match rng.random_range(0..3) {
        0 => Broken::Log(WriteFault::Lost),
        1 => Broken::Log(WriteFault::Written),
        _ => Broken::Engine,
    }
}

fn network_fault(rng: &mut SmallRng, names: &[String], id: u64) -> Kind {
    let one = format!("n{id}");
    let others: Vec<String> = names.iter().filter(|name| **name != one).cloned().collect();
    let other = others.choose(rng).cloned().unwrap_or_default();
    let both = |a: &str, b: &str| [(a.to_owned(), b.to_owned()), (b.to_owned(), a.to_owned())];
    match rng.random_range(0..11) {
        0 | 1 => {
            let mut links: Vec<_> = others.iter().flat_map(|other| both(&one, other)).collect();
            if rng.random_bool(0.3) {
                links.extend(both(&one, CLIENTS));
            }
            Kind::Cut { name: "isolated", links }
        }
        2 => Kind::Cut { name: "pair", links: both(&one, &other).to_vec() },
        3 => Kind::Cut { name: "one-way", links: vec![(one, other)] },
        4 => Kind::Cut { name: "mute", links: others.iter().map(|to| (one.clone(), to.clone())).collect() },
        5 => {
            Kind::Cut { name: "deaf", links: others.iter().map(|from| (from.clone(), one.clone())).collect() }
        }
        6 => Kind::Cut { name: "halves", links: halves(rng, names) },
        7 => Kind::Cut { name: "clients", links: both(&one, CLIENTS).to_vec() },
        8 => Kind::Held { a: one, b: other },
        9 => Kind::Delayed { a: one, b: other, most: ms(rng.random_range(20..300)) },
        _ => Kind::Loss,
    }
}

/// Returns the links to cut in order to split the cluster into two random groups. A five-member
/// cluster may instead be reduced to a ring.
fn halves(rng: &mut SmallRng, names: &[String]) -> Vec<(String, String)> {
    let ring = names.len() > 3 && rng.random_bool(0.5);
    let side: BTreeSet<usize> = (0..names.len()).filter(|_| rng.random_bool(0.5)).collect();
    let mut links = Vec::new();
    for a in 0..names.len() {
        for b in 0..names.len() {
            let distance = a.abs_diff(b).min(names.len() - a.abs_diff(b));
            let apart = if ring { distance > 1 } else { side.contains(&a) != side.contains(&b) };
            if a != b && apart {
                links.push((names[a].clone(), names[b].clone()));
            }
        }
    }
    links
}
