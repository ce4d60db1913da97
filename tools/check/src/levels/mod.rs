//! Compares what each consistency level delivered with what it guarantees.
//!
//! The store has a single revision counter, so each guarantee can be checked by comparing revisions.
//! `A(t)` is the highest revision in any answer returned before `t`. A read that was called at `t` and
//! returned revision `s` is linearizable if `s >= A(t)`, stale by at most Δ if `s >= A(t - Δ)`, and so
//! on. The session guarantees are those of Terry et al. (1994). Every guarantee is counted at every
//! level, to show what a level delivers. A violation affects the verdict only if the level promises
//! that guarantee.

mod promise;
mod session;
mod staleness;

use quorate_types::Level;

use self::staleness::Missed;
use super::{
    acked::Acked,
    effect,
    history::{History, Nanos, Operation},
    index::Index,
    verdict::{Findings, GuaranteeCounts, Staleness, Violation, Worst},
    witness::Replay,
};

pub const TIER: &str = "levels";

/// The name that takes the place of a level when guarantees of writes are counted.
const WRITE: &str = "write";

/// Tests every guarantee at every level. O(n log n).
pub fn check(index: &Index<'_>, replay: &Replay, findings: &mut Findings) {
    let acked = Acked::new(index.history);
    let mut judge = Judge { index, acked: &acked, replay, findings };

    check_recency(&mut judge);
    count_prefixes(&mut judge);
    session::check(&mut judge);
    session::check_members(&mut judge);

    let reads = index.history.operations.iter().filter(|operation| is_measured(operation)).count();
    findings.tier(TIER).checked = reads as u64;

    // If no breach has counted as a violation, they all concern transactions whose standard does not promise this.
    if findings.isolation.is_relaxed() && findings.tier(TIER).violations == 0 {
        for counts in findings.guarantees.values_mut().flat_map(|level| level.values_mut()) {
            counts.promised &= counts.violations == counts.excused;
        }
    }
}

/// Marks the tier as undecided if reads at weak levels lack the revisions needed to check them.
pub fn check_unmeasured(history: &History, findings: &mut Findings) {
    let is_weak = |read: &&Operation| !promise::gives(read, "linearizable") && effect::is_read(read);
    let count = history.operations.iter().filter(is_weak).filter(|read| read.revision() == 0).count();
    if count > 0 {
        let why = format!("{count} reads at weak levels were not checked, because they contain no revision");
        findings.tier(TIER).undecided(why);
    }
}

/// Returns whether the operation is a read whose answer contains its revision.
fn is_measured(operation: &Operation) -> bool {
    effect::is_read(operation) && operation.revision() > 0
}

/// Returns the name of the operation's level. A read without one must be linearizable.
fn level(operation: &Operation) -> &'static str {
    operation.level.unwrap_or(Level::Linearizable).name()
}

/// The inputs and the results of all checks in this tier.
struct Judge<'a, 'b> {
    index: &'b Index<'a>,
    acked: &'b Acked<'a>,
    replay: &'b Replay,
    findings: &'b mut Findings,
}

/// A violation of a guarantee, whether or not the level promises it.
struct Breach<'a> {
    /// The level under which it is counted.
    level: &'static str,
    guarantee: &'static str,
    /// The anomaly to report if the level promises the guarantee. `None` if the breach of a stronger
    /// guarantee reports the same read.
    anomaly: Option<&'static str>,
    operation: &'a Operation,
    why: String,
    /// Indices of other operations that prove it.
    others: Vec<u64>,
    missed: Option<Missed>,
}

impl<'a> Judge<'a, '_> {
    fn count(
        &mut self,
        level: &'static str,
        guarantee: &'static str,
        promised: bool,
    ) -> &mut GuaranteeCounts {
        let counts = self.findings.counts(level, guarantee);
        counts.checked += 1;
        counts.promised |= promised;
        counts
    }

    /// Counts a violation. It affects the verdict if the level promises the guarantee and no fault
    /// broke the assumptions behind it.
    fn breach(&mut self, breach: Breach<'a>, promised: bool) {
        let Breach { level, guarantee, anomaly, operation, why, others, missed } = breach;

        // A fault that broke the clocks' bound excuses only the guarantees that rely on clocks.
        let relies_on_clocks = promised && promise::relies_on_clocks(operation, guarantee);
        let excuse = if relies_on_clocks { self.index.excusing_fault(operation) } else { None };
        if let Some(fault) = excuse {
            self.findings.excused(anomaly.unwrap_or_default(), Some(level), fault);
            self.findings.excuses.reads.insert(operation.index);
        }

        let counts = self.findings.counts(level, guarantee);
        counts.violations += 1;
        if let Some(fault) = excuse {
            counts.excused += 1;
            counts.assumption.clone_from(&fault.breaks);
        }

        let operations: Vec<u64> = [operation.index].into_iter().chain(others).collect();
        let stale_ms = missed.as_ref().map_or(0, |missed| (missed.stale + 500_000) / 1_000_000);
        let stale_revisions = missed.as_ref().map_or(0, |missed| missed.revisions);
        let is_worse = |worst: &Worst| (stale_ms, stale_revisions) > (worst.stale_ms, worst.stale_revisions);
        if counts.worst.as_ref().is_none_or(is_worse) {
            counts.worst =
                Some(Worst { operations: operations.clone(), why: why.clone(), stale_ms, stale_revisions });
        }

        if let Some(anomaly) = anomaly.filter(|_| promised && excuse.is_none()) {
            self.findings.violated(Violation { tier: TIER, anomaly, level: Some(level), why, operations });
        }
    }
}

/// A limit on the staleness of a read.
struct Recency {
    guarantee: &'static str,
    anomaly: Option<&'static str>,
    /// Maximum staleness, in nanoseconds.
    delta: Nanos,
    promised: bool,
}

/// Checks the staleness of each read against three limits: zero (linearizability), its `max_age`, and the
/// staleness bound in its answer.
fn check_recency(judge: &mut Judge<'_, '_>) {
    let history = judge.index.history;
    let default_delta = promise::delta_max(history);

    for read in history.operations.iter().filter(|operation| is_measured(operation)) {
        let recency = |guarantee, anomaly, delta| Recency {
            guarantee,
            anomaly,
            delta,
            promised: promise::gives(read, guarantee),
        };
        check_read(judge, read, recency("linearizable", Some("stale-read"), 0));

        // A read without a bound of its own is measured too, to show what its level delivers. That is never an anomaly.
        let own = promise::delta(read, history);
        let beyond = Some("stale-beyond-bound");
        if let Some(delta) = own.or(default_delta) {
            check_read(judge, read, recency("bounded", own.and(beyond), delta));
        }

        if let Some(delta) = promise::stated(read, history) {
            check_read(judge, read, Recency { promised: true, ..recency("stated-bound", beyond, delta) });
        }

        if let Some(Missed { stale, revisions, writer, .. }) = staleness::missed(judge, read, read.call) {
            let operation = read.index;
            judge.findings.staleness.push(Staleness { operation, stale, revisions, writer });
        }
    }
}

/// Checks that the read saw everything that was acknowledged at least `delta` before its call.
fn check_read<'a>(judge: &mut Judge<'a, '_>, read: &'a Operation, recency: Recency) {
    let Recency { guarantee, anomaly, delta, promised } = recency;
    let level = level(read);
    judge.count(level, guarantee, promised);

    let Some(until) = read.call.checked_sub(delta) else { return };
    let Some((revision, by)) = judge.acked.before(until) else { return };
    if read.revision() >= revision {
        return;
    }

    // The read is stale even if the revisions that it missed changed other keys, but the explanation differs.
    let missed = staleness::missed(judge, read, until);
    let result = staleness::result(read);
    let ms = |since: Nanos| (read.call - since) as f64 / 1e6;
    let (why, other) = match &missed {
        Some(missed) => (
            format!(
                "{} was acknowledged {:.3} ms before the read was called, but the read returned {result} as \
                 of revision {}",
                missed.change,
                ms(missed.acked),
                read.revision()
            ),
            missed.writer.unwrap_or(by.index),
        ),
        None => (
            format!(
                "the read returned {result} as of revision {}, although a later revision had been returned \
                 {:.3} ms before the read was called; the later revisions up to {revision} did not change \
                 its keys",
                read.revision(),
                ms(judge.acked.since(read.revision() + 1).unwrap_or(until))
            ),
            by.index,
        ),
    };

    let others = vec![other];
    judge.breach(Breach { level, guarantee, anomaly, operation: read, why, others, missed }, promised);
}

/// Counts reads whose answers contradict the state at their revision. The replay has already found
/// and reported them.
fn count_prefixes(judge: &mut Judge<'_, '_>) {
    let operations = &judge.index.history.operations;
    for read in operations.iter().filter(|operation| is_measured(operation)) {
        judge.count(level(read), "consistent-prefix", true);
    }

    // A read of several keys can contradict the state several times, but counts only once.
    let replay = judge.replay;
    let mut last = None;
    for (at, why) in &replay.contradictions {
        let read = &operations[*at as usize];
        if !is_measured(read) || last.replace(at) == Some(at) {
            continue;
        }

        let counts = judge.findings.counts(level(read), "consistent-prefix");
        counts.violations += 1;
        counts.worst.get_or_insert_with(|| Worst {
            operations: vec![read.index],
            why: why.clone(),
            stale_ms: 0,
            stale_revisions: 0,
        });
    }
}
