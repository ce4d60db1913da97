//! The results of a run. Scripts rely on the names, types and meanings of their JSON fields.

use std::{collections::BTreeSet, time::Duration};

use quorate_types::{Level, NodeId};
use serde::Serialize;

use super::{reader::Measured, reads::assumption, roles::Roles, writer::Writes};
use crate::bench::recorder::{Errors, latencies, millis};

/// The comparison of the reads.
#[derive(Debug, Serialize)]
pub struct Contrast {
    /// The members at the start.
    #[serde(flatten)]
    pub roles: Roles,
    /// Whether there was an election during the run, after which the roles may have been different.
    pub had_election: bool,
    /// The measured time in seconds.
    pub duration_s: f64,
    /// The number of acknowledged writes.
    pub writes: u64,
    /// Failed writes by kind of error.
    pub write_errors: Errors,
    /// The rows of the table.
    pub reads: Vec<Row>,
}

/// One kind of read at one or more members.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The name of the row, such as `leader lease`, or `eventual at 3` for a member that has rows of its own.
    pub read: String,
    /// The consistency level.
    pub consistency: &'static str,
    /// The members that were asked.
    pub members: Vec<NodeId>,
    /// The number of reads that succeeded.
    pub answers: u64,
    /// Failed reads by kind of error.
    pub errors: Errors,
    /// The median latency of the answers in milliseconds. `null` if there was none.
    pub p50_ms: Option<f64>,
    /// The 99th percentile latency.
    pub p99_ms: Option<f64>,
    /// The mechanisms that the evidence has named.
    pub mechanisms: BTreeSet<&'static str>,
    /// The number of answers that lacked a write which had been acknowledged before their read began.
    pub stale: u64,
    /// How long the stalest answer had been out of date, in milliseconds. `null` if none was stale.
    pub stale_max_ms: Option<f64>,
    /// What the level relies on.
    pub assumes: &'static str,
}

impl Contrast {
    pub(super) fn new(roles: Roles, duration: Duration, writes: Writes, measured: Vec<Measured>) -> Contrast {
        Contrast {
            had_election: writes.term > roles.term,
            duration_s: duration.as_secs_f64(),
            writes: writes.acknowledged,
            write_errors: writes.errors,
            reads: rows(&roles, measured),
            roles,
        }
    }
}

/// Combines the followers in one row for each read. A follower at which a linearizable read has failed gets rows of its
/// own, because it may have been cut off during the run.
fn rows(roles: &Roles, measured: Vec<Measured>) -> Vec<Row> {
    let has_failed = |it: &&Measured| it.task.level == Level::Linearizable && !it.errors.is_empty();
    let mut failing: BTreeSet<_> = measured.iter().filter(has_failed).map(|it| it.task.member).collect();
    failing.remove(&roles.leader);

    let (shared, mut own): (Vec<_>, Vec<_>) =
        measured.iter().partition(|it| it.task.name.is_some() && !failing.contains(&it.task.member));
    own.sort_by_key(|it| it.task.member);

    let mut rows = Vec::new();
    for parts in shared.chunk_by(|a, b| a.task.name == b.task.name) {
        rows.extend(parts[0].task.name.map(|name| Row::new(name.to_owned(), parts)));
    }
    for part in own {
        let level = if part.task.level == Level::Lease { "leader lease" } else { part.task.level.name() };
        rows.push(Row::new(format!("{level} at {}", part.task.member), &[part]));
    }
    rows
}

impl Row {
    /// Adds up the measurements of one level. `parts` must not be empty.
    fn new(read: String, parts: &[&Measured]) -> Row {
        let mut total = latencies();
        let mut errors = Errors::new();
        for part in parts {
            // Adding histograms with equal bounds never fails.
            let _ = total.add(&part.latencies);
            for (kind, count) in &part.errors {
                *errors.entry(kind).or_default() += count;
            }
        }

        let level = parts[0].task.level;
        let latency_at = |quantile| (!total.is_empty()).then(|| millis(total.value_at_quantile(quantile)));
        let stale_max = parts.iter().filter_map(|part| part.stale_max).max();
        Row {
            read,
            consistency: level.name(),
            members: parts.iter().map(|part| part.task.member).collect(),
            answers: total.len(),
            errors,
            p50_ms: latency_at(0.5),
            p99_ms: latency_at(0.99),
            mechanisms: parts.iter().flat_map(|part| &part.mechanisms).copied().collect(),
            stale: parts.iter().map(|part| part.stale).sum(),
            stale_max_ms: stale_max.map(|age| millis(age.as_nanos() as u64)),
            assumes: assumption(level),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::contrast::{reads::Read, roles::Task};

    #[test]
    fn followers_share_a_row_unless_one_may_have_been_cut_off() {
        let roles = Roles { leader: 1, followers: vec![2, 3, 4], ..Roles::default() };
        let measure = |task: Task| Measured {
            task,
            latencies: latencies(),
            errors: (task.member == 3 && task.name == Some("follower"))
                .then_some(("no_leader", 1))
                .into_iter()
                .collect(),
            mechanisms: BTreeSet::new(),
            stale: task.member,
            stale_max: None,
        };

        let rows = rows(&roles, roles.assign(&Read::MAIN).into_iter().map(measure).collect());
        let rows: Vec<_> =
            rows.iter().map(|row| format!("{} {:?} {}", row.read, row.members, row.stale)).collect();
        assert_eq!(
            rows,
            [
                "linearizable [1] 1",
                "leader lease [1] 1",
                "follower [2, 4] 6",
                "eventual follower [2, 4] 6",
                "linearizable at 3 [3] 3",
                "eventual at 3 [3] 3",
            ]
        );
    }
}
