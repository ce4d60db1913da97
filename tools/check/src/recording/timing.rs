//! What a file says about time, and whether another reading of its times would change the verdict.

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
    /// The order of the rows counts, but their times contradict it. Contains the places of each operation's call
    /// and completion if the rows were sorted by time, by the operation's index. Places begin at 1.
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

/// Returns the history with `places` as its times. Initial values have no place, and stay first.
pub(super) fn reordered(history: &History, places: &HashMap<u64, (Nanos, Nanos)>) -> History {
    let mut history = history.clone();
    for operation in &mut history.operations {
        (operation.call, operation.ret) = places.get(&operation.index).copied().unwrap_or_default();
    }
    history.operations.sort_by_key(|operation| (operation.call, operation.index));
    history
}

/// Times look like a coarser unit if, read as nanoseconds, the median answer takes less than [`LATENCY_MIN`] and
/// the whole history less than [`LENGTH_MIN`]. That covers microseconds up to 20 ms and a quarter of an hour.
const LATENCY_MIN: Nanos = 20_000;
const LENGTH_MIN: Nanos = 1_000_000_000;

/// Whether the history may pass only because its times are read as nanoseconds. In a coarser unit, every stale read
/// would seem to be within its bound, and to follow a clock fault closely enough to be excused.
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
