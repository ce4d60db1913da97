//! The latest read of each level at each member.

use std::collections::BTreeMap;

use quorate_check::history::{Nanos, Operation, Outcome, Text};
use quorate_types::{NodeId, Revision};
use serde::Serialize;

use super::ms;
use crate::playground::{
    journal::{Cell, Journal, Read, SECOND, median_latency},
    workload::LEVELS,
};

/// A cell is empty if it has had no read for this long.
const RECENT: Nanos = 4 * SECOND;

/// A cell shows the median latency of this many calls, so that the number can be read.
const LATENCY_CALLS: usize = 5;

#[derive(Serialize)]
pub struct Grid {
    /// The newest acknowledged value of the counter.
    written: Option<String>,
    /// The median latency of the latest writes.
    write_ms: Option<f64>,
    /// Why the latest write was not acknowledged.
    write_error: Option<String>,
    /// For each level, one cell per member.
    cells: BTreeMap<&'static str, Vec<CellView>>,
}

#[derive(Serialize)]
struct CellView {
    read: Option<ReadView>,
    typical_ms: Option<f64>,
    /// How long the next read has been waiting for its answer.
    waiting_ms: Option<f64>,
}

/// One read.
#[derive(Serialize)]
pub struct ReadView {
    at: f64,
    latency_ms: f64,
    value: Option<String>,
    revision: Revision,
    error: Option<String>,
    /// The maximum age that the answer proved.
    bound_ms: Option<f64>,
    missed: Option<MissedView>,
    is_local: bool,
}

/// The first write that a stale read missed.
#[derive(Serialize)]
struct MissedView {
    value: String,
    revision: Revision,
    by: NodeId,
    /// How long before the read the write was acknowledged.
    stale_ms: f64,
    /// How many writes the read missed in all.
    count: usize,
    slow_clock: Option<NodeId>,
}

impl Grid {
    pub fn new(journal: &Journal, members: &[NodeId]) -> Grid {
        let now = journal.now();
        let since = now.saturating_sub(RECENT);
        let mut latest: BTreeMap<Cell, Vec<&Read>> = BTreeMap::new();
        for read in journal.reads_since(since).rev() {
            read.cell.into_iter().for_each(|cell| latest.entry(cell).or_default().push(read));
        }
        let view = |cell: Cell| {
            let reads = latest.get(&cell).map_or(&[][..], Vec::as_slice);
            CellView {
                read: reads.first().map(|read| ReadView::new(read)),
                typical_ms: median_latency(reads.iter().map(|read| &read.operation).take(LATENCY_CALLS))
                    .map(ms),
                waiting_ms: journal.waiting_since(cell).map(|began| ms(now - began)),
            }
        };
        let row = |level| (level, members.iter().map(|member| view((level, *member))).collect());
        Grid {
            written: journal.acknowledged().map(|write| write.value.to_string()),
            write_ms: median_latency(journal.counter_writes_since(since).rev().take(LATENCY_CALLS)).map(ms),
            write_error: journal.counter_writes_since(since).next_back().and_then(error),
            cells: LEVELS.iter().map(|(level, _)| row(level.name())).collect(),
        }
    }
}

impl ReadView {
    fn new(read: &Read) -> ReadView {
        let missed = read.missed.as_ref().zip(read.staleness()).map(|(missed, staleness)| MissedView {
            value: missed.first.value.to_string(),
            revision: missed.first.revision,
            by: missed.first.by,
            stale_ms: ms(staleness),
            count: missed.count,
            slow_clock: missed.slow_clock,
        });
        ReadView {
            at: ms(read.operation.call),
            latency_ms: ms(read.latency()),
            value: read.value().map(Text::to_string),
            revision: read.operation.revision(),
            error: error(&read.operation),
            bound_ms: read.operation.seen.and_then(|seen| seen.staleness_bound).map(ms),
            missed,
            is_local: read.is_local,
        }
    }

    /// Returns the read of a cell that began closest to a time.
    pub fn nearest(journal: &Journal, level: &str, member: NodeId, at_ms: f64) -> Option<ReadView> {
        let reads = journal.reads_since(0).filter(|read| read.cell == Some((level, member)));
        reads.min_by_key(|read| read.operation.call.abs_diff((at_ms * 1e6) as Nanos)).map(ReadView::new)
    }
}

fn error(operation: &Operation) -> Option<String> {
    match &operation.outcome {
        Outcome::Ok => None,
        Outcome::Fail(reason) | Outcome::Unknown(reason) => Some(reason.to_string()),
    }
}
