//! Checks the gaps: revisions without a known writer.
//!
//! If the history contains every change, such a revision was created by a write that has an unknown
//! outcome and was called before any answer contained a later revision. A greedy assignment decides
//! whether enough such writes exist: sort the revisions and the calls, and give each revision the
//! earliest remaining call. If there are few enough possible assignments, all of them are tried to
//! see whether one also explains the answers.

use quorate_types::Revision;

use super::{
    TIER, real_time, replay,
    revision_order::{Entry, Kind, RevisionOrder},
};
use crate::{
    effect::{self, Change},
    history::Nanos,
    index::Index,
    verdict::{Findings, Violation},
};

/// Maximum number of assignments to try. Each replays the history.
const TRIES_MAX: usize = 5_000;
/// Maximum number of operations to replay across all attempts.
const REPLAYED_MAX: usize = 2_000_000;
/// The search is skipped if more than this many revisions lack a known writer.
const GAPS_MAX: usize = 32;
/// Maximum number of steps in the search for assignments.
const STEPS_MAX: usize = 20_000;

/// Reports revisions that no write could have created.
pub fn check(index: &Index<'_>, order: &RevisionOrder<'_>, findings: &mut Findings) {
    // A client outside the history, or the end of a lease, could have created any revision.
    if !index.history.about.complete || order.has_leases || order.gaps.is_empty() {
        return;
    }

    // Deadlines do not decrease with the revision, so the earliest remaining call is the best choice for each.
    let each = order.gaps.iter().flat_map(|gap| (gap.from..=gap.to).map(|revision| (revision, gap.deadline)));
    let mut unobserved = order.unobserved.iter().map(|at| index.history.operations[*at as usize].call);
    let is_late = |deadline: Nanos, call: Option<Nanos>| call.is_none_or(|call| call > deadline);
    if let Some((revision, _)) = each.clone().find(|(_, deadline)| is_late(*deadline, unobserved.next())) {
        let why = format!("no operation could have created revision {revision}");
        return report(index, order, revision, why, findings);
    }

    // There are enough writes, but they must also explain the answers. If the replay has found a violation already,
    // every assignment would fail because of it.
    let has_violations = findings.tiers.get(TIER).is_some_and(|tier| tier.violations > 0);
    let tries = TRIES_MAX.min(REPLAYED_MAX / order.entries.len().max(1));
    let mut search = Search { index, order, gaps: each.collect(), chosen: vec![], tries, steps: STEPS_MAX };
    if !has_violations && search.gaps.len() <= GAPS_MAX && search.finds() == Some(false) {
        let revision = search.gaps.first().map_or(0, |(revision, _)| *revision);
        let why = format!(
            "some revisions have no known writer, starting with {revision}, and the writes with unknown \
             outcomes cannot fill these gaps in a way that explains every answer"
        );
        report(index, order, revision, why, findings);
    }
}

fn report(
    index: &Index<'_>,
    order: &RevisionOrder<'_>,
    revision: Revision,
    why: String,
    findings: &mut Findings,
) {
    let later = order.entries.iter().find(|entry| entry.revision >= revision);
    let operations =
        later.map(|entry| index.history.operations[entry.at as usize].index).into_iter().collect();
    findings.violated(Violation {
        tier: TIER,
        anomaly: "unexplained-revision",
        level: None,
        why,
        operations,
    });
}

/// Searches for an assignment of unobserved writes to revisions without a writer.
struct Search<'a, 'b> {
    index: &'b Index<'a>,
    order: &'b RevisionOrder<'a>,
    gaps: Vec<(Revision, Nanos)>,
    /// The writers chosen so far, by position in the history.
    chosen: Vec<u32>,
    tries: usize,
    steps: usize,
}

impl Search<'_, '_> {
    /// Returns whether an assignment explains every answer; `None` if the limits were reached.
    fn finds(&mut self) -> Option<bool> {
        let Some((revision, deadline)) = self.gaps.get(self.chosen.len()).copied() else {
            self.tries = self.tries.checked_sub(1)?;
            return Some(self.holds());
        };
        self.steps = self.steps.checked_sub(1)?;

        for at in &self.order.unobserved {
            let operation = &self.index.history.operations[*at as usize];
            if operation.call > deadline || self.chosen.contains(at) || !self.creates(*at, revision) {
                continue;
            }

            self.chosen.push(*at);
            let found = self.finds();
            self.chosen.pop();
            // A search that reached its limits ends too, because it can no longer rule out every assignment.
            if found != Some(false) {
                return found;
            }
        }
        Some(false)
    }

    /// Returns whether the write could have made every change observed at `revision`.
    fn creates(&self, at: u32, revision: Revision) -> bool {
        let unattributed = &self.order.unattributed;
        let from = unattributed.partition_point(|(known, ..)| *known < revision);
        let mut changes = unattributed[from..].iter().take_while(|(known, ..)| *known == revision);

        changes.all(|(_, key, value)| {
            let mut matches = false;
            effect::changes(&self.index.history.operations[at as usize].action, |name, change| {
                matches |= self.index.key(name) == *key
                    && match change {
                        Change::Set(written) => Some(&**written) == *value,
                        Change::Append(_) => true,
                        Change::Delete => value.is_none(),
                    };
            });
            matches
        })
    }

    /// Returns whether the history is free of violations, assuming that the chosen writes fill the
    /// gaps and the others had no effect.
    fn holds(&self) -> bool {
        // An acknowledged write cannot be left without a revision.
        let answered = |at: &u32| self.index.history.operations[*at as usize].is_ok();
        if self.order.unobserved.iter().any(|at| answered(at) && !self.chosen.contains(at)) {
            return false;
        }

        let mut entries = self.order.entries.clone();
        let created = self.gaps.iter().zip(&self.chosen);
        entries.extend(created.map(|((revision, _), at)| Entry {
            revision: *revision,
            kind: Kind::Created,
            at: *at,
        }));
        entries.sort_unstable();

        // This order has no gaps, so the replay excuses nothing.
        let order = RevisionOrder { entries, ..RevisionOrder::default() };
        let mut findings = Findings::default();
        replay::run(self.index, &order, &mut findings);
        real_time::check(self.index, &order, &mut findings);
        findings.violations.is_empty()
    }
}
