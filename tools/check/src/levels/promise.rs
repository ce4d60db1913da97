//! The guarantees of each level, as defined in `docs/consistency.md`.

use quorate_types::{Level, Mechanism};

use crate::history::{History, Nanos, Operation};

/// Pairs of a guarantee and a weaker one that follows from it. A read that misses no acknowledged write misses
/// neither an old one, nor its client's own, nor one that its client has seen.
const IMPLIES: [(&str, &str); 3] =
    [("linearizable", "bounded"), ("linearizable", "read-your-writes"), ("linearizable", "monotonic-reads")];

/// Returns the guarantees that define the read's level. A read without a level must be linearizable.
fn defining(read: &Operation) -> &'static [&'static str] {
    match read.level.unwrap_or(Level::Linearizable) {
        Level::Linearizable | Level::Log | Level::Lease | Level::LeaseOrIndex => &["linearizable"],
        Level::Bounded { .. } => &["bounded"],
        Level::Session { .. } => &["read-your-writes", "monotonic-reads"],
        Level::LeaderLocal | Level::Eventual => &[],
    }
}

/// Returns whether the read's level gives the guarantee, by its definition or as a consequence.
pub fn gives(read: &Operation, guarantee: &str) -> bool {
    defining(read).iter().any(|own| *own == guarantee || IMPLIES.contains(&(own, guarantee)))
}

/// Returns the maximum staleness that the read requested, in nanoseconds.
pub fn delta(read: &Operation, history: &History) -> Option<Nanos> {
    match read.level {
        Some(Level::Bounded { max_age }) => {
            let nanos = u64::try_from(max_age.as_nanos()).unwrap_or(Nanos::MAX);
            Some(stretched(nanos, history))
        }
        _ => None,
    }
}

/// Returns the maximum staleness that any read requested. Reads that requested no bound are measured
/// against this value for comparison.
pub fn delta_max(history: &History) -> Option<Nanos> {
    history.operations.iter().filter_map(|operation| delta(operation, history)).max()
}

/// Returns the longest time that `span`, measured on a member's clock, can last on the history's clock.
/// The two clocks may run at different rates.
pub fn stretched(span: Nanos, history: &History) -> Nanos {
    let bound = history.about.clock_bound.unwrap_or(0.0).max(0.0);
    span.saturating_add((span as f64 * bound) as Nanos)
}

/// Returns the staleness bound in the read's answer, in nanoseconds. One millisecond is added as a
/// margin: Quorate rounds the bound up to whole milliseconds, but other recorders may round it down.
pub fn stated(read: &Operation, history: &History) -> Option<Nanos> {
    let bound = read.seen.and_then(|seen| seen.staleness_bound)?;
    Some(stretched(bound.saturating_add(1_000_000), history))
}

/// Returns whether the guarantee relies on clock rates for this read.
pub fn relies_on_clocks(read: &Operation, guarantee: &str) -> bool {
    let mechanism = read.seen.and_then(|seen| seen.mechanism);
    match (guarantee, read.level) {
        ("stated-bound", _) | ("bounded", Some(Level::Bounded { .. })) => true,
        (_, Some(Level::Lease | Level::LeaseOrIndex)) => {
            !matches!(mechanism, Some(Mechanism::ReadIndex | Mechanism::LogEntry))
        }
        _ => false,
    }
}
