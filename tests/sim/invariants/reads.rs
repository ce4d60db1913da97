//! The guarantee of each consistency level (docs/consistency.md). An answer at any level shows the
//! state at its revision, and that revision is recent enough for the level.
//!
//! All members and clients share the simulated time. The floor at time `t` is the highest revision that
//! was acknowledged before `t`. A linearizable read that starts at `t` must not return a revision below
//! that floor (Herlihy and Wing, 1990).

use std::{collections::BTreeMap, time::Duration};

use quorate_types::{Level, Limits, Range, Revision};

use super::replay::Replayed;
use crate::{
    workload::{Call, History, Op, Outcome},
    world::World,
};

/// Allowed difference between the rates of two clocks, as in the default configuration.
pub(super) const DRIFT: f64 = 0.05;

/// The highest known revision over time.
#[derive(Default)]
struct Floor(BTreeMap<Duration, Revision>);

impl Floor {
    fn of(known: impl Iterator<Item = (Duration, Revision)>) -> Floor {
        let mut by_time: Vec<_> = known.collect();
        by_time.sort_unstable();
        let (mut floor, mut highest) = (Floor::default(), 0);
        for (at, revision) in by_time {
            highest = highest.max(revision);
            floor.0.insert(at, highest);
        }
        floor
    }

    /// The highest revision that was known before `at`.
    fn before(&self, at: Duration) -> Revision {
        self.0.range(..at).next_back().map_or(0, |(_, revision)| *revision)
    }
}

/// Returns the violations of the read guarantees. If `clocks` is false, clocks may have exceeded the
/// allowed drift, so reads at clock-dependent levels are not checked for staleness.
pub fn check(history: &History, replayed: &Replayed, clocks: bool) -> Vec<String> {
    let strong = |op: &Op| match (&op.call, &op.outcome) {
        (Call::Read { level, .. }, Outcome::Read(read)) if is_strong(*level) => {
            Some((op.ended, read.revision))
        }
        _ => None,
    };
    let writes = Floor::of(history.ops.iter().filter_map(written));
    let all = Floor::of(history.ops.iter().filter_map(|op| written(op).or_else(|| strong(op))));
    let mut violations: Vec<String> = history
        .ops
        .iter()
        .filter_map(|op| prefix(op, replayed).or_else(|| fresh(op, &writes, &all, clocks)))
        .collect();
    violations.extend(monotonic(history));
    violations
}

/// Checks that a member that has joined serves, at any level, every write that was acknowledged before it began
/// to join. Otherwise its clients would see keys vanish.
pub fn check_new_members(history: &History, world: &World) -> Vec<String> {
    let writes = Floor::of(history.ops.iter().filter_map(written));
    let too_early = |op: &Op| {
        let Outcome::Read(read) = &op.outcome else { return None };
        let floor = writes.before(world.member(read.member).joined()?);
        let what =
            || format!("new member: {} {}, although it joined after revision {floor}", op.call, op.outcome);
        (read.revision < floor).then(what)
    };
    history.ops.iter().filter_map(too_early).collect()
}

/// When a write was acknowledged, and its revision.
fn written(op: &Op) -> Option<(Duration, Revision)> {
    match op.outcome {
        Outcome::Written { revision, .. } => Some((op.ended, revision)),
        _ => None,
    }
}

fn is_strong(level: Level) -> bool {
    matches!(level, Level::Linearizable | Level::Log | Level::Lease | Level::LeaseOrIndex)
}

/// Checks that an answer shows the state at its revision.
fn prefix(op: &Op, replayed: &Replayed) -> Option<String> {
    let (Call::Read { range, level }, Outcome::Read(read)) = (&op.call, &op.outcome) else { return None };
    let revision = if range.revision == 0 { read.revision } else { range.revision };
    let at = Range { revision, ..range.clone() };
    let violation = |why: &str| {
        Some(format!("{level}: {} (c{}, called at {:?}): {why}", op.outcome, op.client, op.began))
    };
    match replayed.state.range(&at, &Limits::default()) {
        Ok((expected, _)) => {
            let same =
                expected.kvs == read.pairs && expected.count == read.count && expected.more == read.more;
            if same { None } else { violation(&format!("expected {:?}, got {:?}", expected.kvs, read.pairs)) }
        }
        Err(error) => violation(&format!("no such state was ever committed: {error:?}")),
    }
}

/// Checks that an answer is recent enough for its level.
fn fresh(op: &Op, writes: &Floor, all: &Floor, clocks: bool) -> Option<String> {
    let too_old = |what: &str, revision: Revision, floor: Revision| {
        (revision < floor).then(|| {
            format!(
                "{what}: {} {} (c{}, called at {:?}), expected at least revision {floor}",
                op.call, op.outcome, op.client, op.began
            )
        })
    };
    match (&op.call, &op.outcome) {
        (_, Outcome::Written { revision, stored: false, .. }) => {
            too_old("writes in order", *revision, all.before(op.began) + 1)
        }
        (Call::Read { level, .. }, Outcome::Read(read)) => {
            let needs_clocks = matches!(level, Level::Lease | Level::LeaseOrIndex | Level::Bounded { .. });
            if needs_clocks && !clocks {
                return None;
            }
            let kept =
                promised(*level, op, all).and_then(|floor| too_old(level.name(), read.revision, floor));
            kept.or_else(|| {
                let bound = read.bound.filter(|_| clocks)?;
                let then = op.began.saturating_sub(bound.mul_f64(1.0 + DRIFT));
                too_old("staleness bound", read.revision, writes.before(then))
            })
        }
        _ => None,
    }
}

fn promised(level: Level, op: &Op, all: &Floor) -> Option<Revision> {
    match level {
        Level::Bounded { max_age } => Some(all.before(op.began.saturating_sub(max_age.mul_f64(1.0 + DRIFT)))),
        Level::Session { min_revision } => Some(min_revision),
        level => is_strong(level).then(|| all.before(op.began)),
    }
}

/// Checks that a member never serves an older revision than before. A `session` read is exempt: after a restart, it
/// gets only the revision that it asks for.
fn monotonic(history: &History) -> Vec<String> {
    let mut by_member: BTreeMap<u64, Vec<(Duration, Revision)>> = BTreeMap::new();
    for op in &history.ops {
        if let Outcome::Read(read) = &op.outcome {
            by_member.entry(read.member).or_default().push((op.ended, read.revision));
        }
    }
    let floors: BTreeMap<u64, Floor> =
        by_member.into_iter().map(|(id, shown)| (id, Floor::of(shown.into_iter()))).collect();
    let went_back = |op: &Op| match &op.outcome {
        _ if matches!(op.call, Call::Read { level: Level::Session { .. }, .. }) => None,
        Outcome::Read(read) => {
            let floor = floors[&read.member].before(op.began);
            (read.revision < floor).then(|| {
                format!(
                    "monotonic member: n{} served revision {floor}, then {} {}",
                    read.member, op.call, op.outcome
                )
            })
        }
        _ => None,
    };
    history.ops.iter().filter_map(went_back).collect()
}
