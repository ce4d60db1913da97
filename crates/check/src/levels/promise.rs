//! The guarantees of each level, as defined in `docs/consistency.md`.

use quorate_types::{Level, Mechanism, Revision};

use crate::history::{History, Nanos, Operation};

/// Returns whether the read must see every write acknowledged before its call.
pub fn linearizable(read: &Operation) -> bool {
    use Level::{Lease, LeaseOrIndex, Linearizable, Log};
    matches!(read.level, None | Some(Linearizable | Log | Lease | LeaseOrIndex))
}

/// Returns whether the read must see everything up to `known`, the highest revision that its
/// session has read or written.
pub fn session(read: &Operation, known: Revision) -> bool {
    match read.level {
        // A session read is only guaranteed to see the `min_revision` that the caller passed.
        Some(Level::Session { min_revision }) => min_revision >= known,
        _ => linearizable(read),
    }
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
        ("bounded" | "stated-bound", _) => true,
        (_, Some(Level::Lease | Level::LeaseOrIndex)) => {
            !matches!(mechanism, Some(Mechanism::ReadIndex | Mechanism::LogEntry))
        }
        _ => false,
    }
}
