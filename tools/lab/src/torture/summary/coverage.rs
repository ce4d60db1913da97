//! What a run knows about its coverage, beyond what the checker sees in the history.

use quorate_check::{
    Findings, History,
    coverage::{Coverage, Guarantee},
};

use super::levels;
use crate::torture::{Options, Part, Store, Subject, external, recorder::Tally};

/// Adds what the actors have found and counted themselves, and what the run has left out.
pub fn complete(
    findings: &mut Findings,
    history: &History,
    tally: &Tally,
    options: &Options,
    subject: &Subject,
) {
    for violation in &tally.findings {
        findings.violated(violation.clone());
    }

    let levels = levels(history, findings);
    let coverage = findings.coverage_mut();
    for (guarantee, count) in &tally.chances {
        coverage.add(*guarantee, *count);
    }
    for what in &tally.not_checked {
        coverage.omit(what.clone());
    }
    for (level, _) in levels.iter().filter(|(_, counts)| counts.ok == 0) {
        coverage.omit(format!("the level `{level}`, at which no read succeeded"));
    }
    list_workloads(coverage, options, subject);
}

/// Lists the guarantees that a workload could leave without any trace in the history, and the workloads that did not
/// run.
fn list_workloads(coverage: &mut Coverage, options: &Options, subject: &Subject) {
    for part in &options.parts {
        let guarantees: &[Guarantee] = match (part, &subject.client) {
            (Part::Watch, _) => &[Guarantee::WatchEvents],
            (Part::Txn, _) => &[Guarantee::OldRevisions],
            (Part::Lock, Some(_)) => &[
                Guarantee::Fencing,
                Guarantee::AtomicGuards,
                Guarantee::PausedHolders,
                Guarantee::DeadHolders,
            ],
            _ => &[],
        };
        for guarantee in guarantees {
            coverage.add(*guarantee, 0);
        }
    }
    coverage.add(Guarantee::Durability, 0);

    let possible: &[Part] = if subject.client.is_some() { &external::PARTS } else { &Part::ALL };
    let applies = |part: &&Part| subject.store != Store::Etcd || **part != Part::Counter;
    let left_out = possible.iter().filter(applies).filter(|part| !options.parts.contains(part));
    let left_out: Vec<&str> = left_out.map(|part| part.name()).collect();
    if !left_out.is_empty() {
        coverage.omit(format!("the workloads that did not run: {}", left_out.join(", ")));
    }
}
