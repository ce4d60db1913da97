//! Compares the levels by latency, availability during faults, and staleness.
//!
//! Latency and availability depend on how a client behaves, above all on whether it fails over. So the levels are
//! compared on the readers of one workload, which differ only in their level.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_types::{Level, MemberRole};
use serde::Serialize;

use super::{
    glossary::{self, CLASSES},
    lock_answers::{self, Holds},
};
use crate::{
    Findings, History,
    history::{Fault, FaultKind, Nanos, Operation, Outcome},
    verdict::Staleness,
};

/// Every fault is treated as lasting at least this long, in nanoseconds. Killing a leader is
/// instantaneous, but its effects last longer.
pub const PHASE_MIN: Nanos = 1_000_000_000;

/// The workload of `torture` that reads at every level.
const COMPARED_PART: &str = "register";

/// The levels at which follower reads get a row of their own: the current one, and the fast one.
const FOLLOWER_LEVELS: [Level; 2] = [Level::Linearizable, Level::Eventual];

/// Latency, availability and staleness for each class of operations.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The phases of the run: one without faults, and one for each kind of fault.
    pub phases: Vec<Phase>,
    /// Measurements for each class in [`CLASSES`].
    pub costs: Vec<Cost>,
    /// Measurements for the reads that a follower or a read replica answered, each with the class of its level.
    pub followers: Vec<(usize, Cost)>,
}

/// A part of the run. It may consist of several time spans.
#[derive(Debug, Serialize)]
pub struct Phase {
    /// The kind of fault, or `no fault`.
    pub name: &'static str,
    pub meaning: &'static str,
    /// Number of faults; 0 for `no fault`.
    pub faults: u64,
    /// The time spans of the faults, merged and in order. The `no fault` phase stores the spans of all
    /// faults, and covers the time outside them.
    #[serde(skip)]
    spans: Vec<(Nanos, Nanos)>,
}

#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Cost {
    /// Number of successful operations in all workloads. Only this and `stale` include those that are not compared.
    pub all_ok: u64,
    pub ok: u64,
    /// Number of operations that were not applied.
    pub failed: u64,
    /// Number of operations with an unknown outcome.
    pub unknown: u64,
    /// Median latency of answered operations, in milliseconds.
    pub p50_ms: Option<f64>,
    /// 99th percentile latency of answered operations, in milliseconds.
    pub p99_ms: Option<f64>,
    /// For each phase: the number of operations that overlap it, and how many of them were
    /// answered.
    pub phases: Vec<(u64, u64)>,
    /// Staleness of the stale reads, if there are any.
    pub stale: Option<Stale>,
}

/// Staleness of the stale reads of one class.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Stale {
    pub reads: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
    /// Median number of missed changes.
    pub p50_revisions: u64,
    pub p99_revisions: u64,
    pub max_revisions: u64,
    /// Index of the stalest read.
    pub worst: u64,
}

/// Compares the classes of operations in a history.
pub fn compare(history: &History, findings: &Findings) -> Comparison {
    let phases = phases(&history.faults);
    let is_one_part = has_compared_part(history);
    let holds = Holds::new(history);
    let staleness = findings.staleness.iter().filter(|stale| stale.stale > 0 || stale.revisions > 0);
    let staleness: HashMap<u64, &Staleness> = staleness.map(|stale| (stale.operation, stale)).collect();

    let mut samples = Vec::from_iter(CLASSES.iter().map(|_| Samples::new(phases.len())));
    let mut followers =
        BTreeMap::from(FOLLOWER_LEVELS.map(|level| (glossary::class_of(level), Samples::new(phases.len()))));

    for operation in &history.operations {
        let class = glossary::class(operation);
        let of_follower = followers.get_mut(&class).filter(|_| is_from_follower(operation));

        // A wait for a lock that another client holds says nothing about the store's latency or availability.
        let is_unlike = is_one_part && class < Level::ALL.len() && !is_in_compared_part(operation);
        let is_compared = !is_unlike && !holds.kept_waiting(operation);
        let stale =
            staleness.get(&operation.index).map(|stale| (stale.stale, stale.revisions, stale.operation));

        for samples in [&mut samples[class]].into_iter().chain(of_follower) {
            samples.cost.all_ok += u64::from(operation.is_ok());
            samples.stale.extend(stale);
            if is_compared {
                samples.add(operation, &phases);
            }
        }
    }

    let followers = followers.into_iter().map(|(class, samples)| (class, samples.cost()));
    let followers = followers.filter(|(_, cost)| cost.ok > 0).collect();
    Comparison { phases, costs: samples.into_iter().map(Samples::cost).collect(), followers }
}

fn is_from_follower(read: &Operation) -> bool {
    matches!(read.seen.and_then(|seen| seen.role), Some(MemberRole::Follower | MemberRole::Learner))
}

fn is_in_compared_part(operation: &Operation) -> bool {
    operation.part.as_deref() == Some(COMPARED_PART)
}

/// Returns whether [`COMPARED_PART`] reads at two levels or more.
fn has_compared_part(history: &History) -> bool {
    let operations = history.operations.iter().filter(|operation| is_in_compared_part(operation));
    let levels: BTreeSet<usize> =
        operations.map(glossary::class).filter(|class| *class < Level::ALL.len()).collect();
    levels.len() > 1
}

/// Returns `no fault`, and a phase for each kind of fault that occurred. A fault without an end
/// lasts until the end of the history.
fn phases(faults: &[Fault]) -> Vec<Phase> {
    let mut kinds: BTreeMap<(FaultKind, &str), Vec<(Nanos, Nanos)>> = BTreeMap::new();
    for fault in faults {
        let min = fault.from.saturating_add(PHASE_MIN);
        let to = fault.to.unwrap_or(Nanos::MAX).max(min);
        kinds.entry((fault.kind, fault.name())).or_default().push((fault.from, to));
    }

    let all = kinds.values().flatten().copied().collect();
    let no_fault = Phase { name: "no fault", meaning: "No fault was active.", faults: 0, spans: merged(all) };
    let mut phases = vec![no_fault];

    for ((kind, name), spans) in kinds {
        let meaning = glossary::fault(kind);
        phases.push(Phase { name, meaning, faults: spans.len() as u64, spans: merged(spans) });
    }
    phases
}

fn merged(mut spans: Vec<(Nanos, Nanos)>) -> Vec<(Nanos, Nanos)> {
    spans.sort_unstable();
    let mut merged: Vec<(Nanos, Nanos)> = Vec::new();
    for (from, to) in spans {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    merged
}

impl Phase {
    /// Returns whether the operation overlaps the phase.
    fn overlaps(&self, operation: &Operation) -> bool {
        let next = self.spans.partition_point(|span| span.1 < operation.call);
        let is_faulty = self.spans.get(next).is_some_and(|span| span.0 <= operation.ret);
        is_faulty == (self.faults > 0)
    }
}

/// Samples of one class of operations.
struct Samples {
    cost: Cost,
    latencies: Vec<Nanos>,
    /// Staleness, number of missed changes, and index of each stale read.
    stale: Vec<(Nanos, u64, u64)>,
}

impl Samples {
    fn new(phases: usize) -> Samples {
        let cost = Cost { phases: vec![(0, 0); phases], ..Cost::default() };
        Samples { cost, latencies: Vec::new(), stale: Vec::new() }
    }

    fn add(&mut self, operation: &Operation, phases: &[Phase]) {
        match operation.outcome {
            Outcome::Ok => self.cost.ok += 1,
            Outcome::Fail(_) => self.cost.failed += 1,
            Outcome::Unknown(_) => self.cost.unknown += 1,
        }

        let is_answered = operation.is_ok() || lock_answers::is_refusal(operation);
        if is_answered {
            self.latencies.push(operation.ret.saturating_sub(operation.call));
        }

        for (phase, (all, answered)) in phases.iter().zip(&mut self.cost.phases) {
            let overlaps = phase.overlaps(operation);
            *all += u64::from(overlaps);
            *answered += u64::from(overlaps && is_answered);
        }
    }

    fn cost(mut self) -> Cost {
        self.latencies.sort_unstable();
        self.cost.p50_ms = percentile(&self.latencies, 50).map(millis);
        self.cost.p99_ms = percentile(&self.latencies, 99).map(millis);
        self.cost.stale = stale(self.stale);
        self.cost
    }
}

fn stale(found: Vec<(Nanos, u64, u64)>) -> Option<Stale> {
    let worst = found.iter().max()?.2;

    let mut times: Vec<u64> = found.iter().map(|stale| stale.0).collect();
    let mut revisions: Vec<u64> = found.iter().map(|stale| stale.1).collect();
    times.sort_unstable();
    revisions.sort_unstable();

    Some(Stale {
        reads: found.len() as u64,
        p50_ms: millis(percentile(&times, 50)?),
        p99_ms: millis(percentile(&times, 99)?),
        max_ms: millis(*times.last()?),
        p50_revisions: percentile(&revisions, 50)?,
        p99_revisions: percentile(&revisions, 99)?,
        max_revisions: *revisions.last()?,
        worst,
    })
}

/// Returns the nearest-rank percentile of the sorted values.
pub fn percentile(sorted: &[u64], percent: usize) -> Option<u64> {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}

/// Converts nanoseconds to milliseconds, rounded down to a microsecond.
pub fn millis(nanos: Nanos) -> f64 {
    (nanos / 1_000) as f64 / 1_000.0
}
