//! How a history file records time, and whether the verdict depends on how its timestamps are interpreted.

use std::collections::{HashMap, HashSet};

use crate::{
    Findings, History,
    assumptions::NANOSECONDS,
    history::{Nanos, Operation},
};
use quorate_types::Level;

/// What a file says about time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Timing {
    /// Each operation has its times, and the order of the rows means nothing.
    Clock,
    /// The order of the rows counts, and their times agree with it.
    TimedRows,
    /// The rows should be in real-time order, but their timestamps contradict that. The map takes an operation's
    /// index to the positions that its call and its completion would have if the rows were sorted by timestamp.
    /// Positions begin at 1.
    DisorderedRows(HashMap<u64, (Nanos, Nanos)>),
    /// The order of the rows counts, and the user has vouched for it.
    IgnoredTimes,
    /// Only the order of calls and completions is known.
    RowOrder,
    /// The file has no calls, so all operations count as concurrent.
    CompletionsOnly,
}

impl Timing {
    pub(super) fn assumption(&self) -> &'static str {
        match self {
            Timing::Clock => NANOSECONDS,
            Timing::TimedRows => {
                ":time is in nanoseconds; another unit changes the times shown, not the verdict"
            }
            Timing::DisorderedRows(_) => {
                ":time is in nanoseconds, and it or the order of the rows is right: they differ, so both were tried"
            }
            Timing::IgnoredTimes => "the rows are in the order of real time, whatever their :time says",
            Timing::RowOrder => "the rows are in the order of real time; without :time, each counts as 1 ms",
            Timing::CompletionsOnly => "all operations were concurrent",
        }
    }
}

/// Returns a copy of the history in which each operation's call and return times are its positions in `places`. The
/// operations that set initial values are not in `places`, so they get time 0 and stay first.
pub(super) fn reordered(history: &History, places: &HashMap<u64, (Nanos, Nanos)>) -> History {
    let mut history = history.clone();
    for operation in &mut history.operations {
        (operation.call, operation.ret) = places.get(&operation.index).copied().unwrap_or_default();
    }
    history.operations.sort_by_key(|operation| (operation.call, operation.index));
    history
}

/// Timestamps are read as nanoseconds, so a history that was recorded in a coarser unit looks implausibly fast. The
/// unit is in doubt if the median latency of the successful operations is below [`LATENCY_MIN`] and together they
/// span less than [`LENGTH_MIN`]. This detects a history in microseconds if its real median latency is below 20 ms
/// and it ran for less than about a quarter of an hour.
const LATENCY_MIN: Nanos = 20_000;
const LENGTH_MIN: Nanos = 1_000_000_000;

/// Whether the history may pass only because its timestamps are read as nanoseconds. If they are really in a coarser
/// unit, every interval looks far shorter than it was. A stale read then seems to be within its staleness bound, or
/// to follow a clock fault closely enough to be excused.
pub(super) fn rests_on_doubtful_unit(history: &History, findings: &Findings) -> bool {
    let stale: HashSet<u64> = findings.staleness.iter().map(|stale| stale.operation).collect();
    let relies_on_time = |read: &Operation| {
        matches!(read.level, Some(Level::Bounded { .. } | Level::Lease | Level::LeaseOrIndex))
            || read.seen.is_some_and(|seen| seen.staleness_bound.is_some())
    };
    let operations = &history.operations;
    operations.iter().any(|read| stale.contains(&read.index) && relies_on_time(read))
        && is_too_fast(operations)
}

fn is_too_fast(operations: &[Operation]) -> bool {
    let answered = || operations.iter().filter(|operation| operation.is_ok());
    let fast = answered().filter(|operation| operation.ret.saturating_sub(operation.call) < LATENCY_MIN);
    let (first, last) = (answered().map(|one| one.call).min(), answered().map(|one| one.ret).max());
    fast.count() * 2 > answered().count() && last.unwrap_or(0).saturating_sub(first.unwrap_or(0)) < LENGTH_MIN
}
