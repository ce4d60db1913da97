//! The last minute, or the time since the user started over. Consecutive calls that ended in the same way form one run.

use std::collections::BTreeMap;

use quorate_check::history::{Nanos, Operation};
use quorate_types::NodeId;
use serde::Serialize;

use super::ms;
use crate::playground::journal::{Journal, SECOND, is_slow};

const SPAN: Nanos = 60 * SECOND;

/// A longer pause between two calls ends their run.
const GAP_MAX: Nanos = 2 * SECOND;

#[derive(Serialize)]
pub struct Timeline {
    faults: Vec<Band>,
    leaders: Vec<Band>,
    writes: Lane,
    /// By level and member.
    reads: BTreeMap<&'static str, BTreeMap<NodeId, Lane>>,
}

/// A fault, or a leader's time in office.
#[derive(Serialize)]
struct Band {
    label: String,
    from: f64,
    to: Option<f64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Good,
    Stale,
    /// Only writes are slow.
    Slow,
    Failed,
}

#[derive(Serialize)]
struct Run {
    kind: Kind,
    /// When the first and the last call began.
    from: f64,
    last: f64,
    /// When the next run began, or else when the last call ended.
    to: f64,
    /// The staleness of the stalest read.
    stale_ms: f64,
}

#[derive(Default, Serialize)]
struct Lane(Vec<Run>);

impl Timeline {
    pub fn new(journal: &Journal) -> Timeline {
        let since = journal.now().saturating_sub(SPAN).max(journal.cleared());
        let mut reads: BTreeMap<_, BTreeMap<_, Lane>> = BTreeMap::new();
        for read in journal.reads_since(since) {
            let Some((level, member)) = read.cell else { continue };
            reads.entry(level).or_default().entry(member).or_default().add(&read.operation, read.staleness());
        }
        let mut writes = Lane::default();
        journal.counter_writes_since(since).for_each(|write| writes.add(write, None));
        let faults = journal.faults().filter(|fault| fault.to.is_none_or(|to| to >= since));
        let faults = faults.map(|fault| Band {
            label: fault.what.clone(),
            from: ms(fault.from.max(since)),
            to: fault.to.map(ms),
        });
        Timeline { faults: faults.collect(), leaders: leaders(journal, since), writes, reads }
    }
}

fn leaders(journal: &Journal, since: Nanos) -> Vec<Band> {
    let all = journal.leaders();
    let ends = all.iter().skip(1).map(|next| Some(next.at)).chain([None]);
    let terms =
        all.iter().zip(ends).filter(|(seen, end)| seen.leader != 0 && end.is_none_or(|end| end >= since));
    let label = |leader, term| format!("member {leader}, term {term}");
    terms
        .map(|(seen, end)| Band {
            label: label(seen.leader, seen.term),
            from: ms(seen.at.max(since)),
            to: end.map(ms),
        })
        .collect()
}

impl Lane {
    fn add(&mut self, call: &Operation, staleness: Option<Nanos>) {
        let kind = match (call.is_ok(), staleness.is_some()) {
            (false, _) => Kind::Failed,
            (true, true) => Kind::Stale,
            (true, false) if call.level.is_none() && is_slow(call) => Kind::Slow,
            (true, false) => Kind::Good,
        };
        let (from, to, stale_ms) = (ms(call.call), ms(call.ret), ms(staleness.unwrap_or(0)));
        match self.0.last_mut().filter(|run| from - run.to < ms(GAP_MAX)) {
            Some(run) if run.kind == kind => {
                (run.last, run.to, run.stale_ms) = (from, to, run.stale_ms.max(stale_ms));
                return;
            }
            Some(run) => run.to = from,
            None => {}
        }
        self.0.push(Run { kind, from, last: from, to, stale_ms });
    }
}
