//! Checks the registers with `quorate check`, the same checker that is used for real clusters
//! (tiers T0 to T2, and the guarantee of each level). T2 considers only values, so unlike the other
//! invariants it does not trust the reported revisions (Herlihy and Wing, "Linearizability", 1990; Lowe,
//! "Testing for Linearizability", 2017).

use std::time::Duration;

use quorate_check::{
    self as check, Options, Verdict,
    history::{About, History},
};

use super::reads::DRIFT;
use crate::workload;

/// Deadline for the search. It normally takes milliseconds, since each key has a few hundred operations.
const DEADLINE: Duration = Duration::from_secs(20);

/// Returns a description of each violation. If `clocks` is false, clocks may have exceeded the allowed
/// drift, so the staleness bounds in the answers are ignored.
pub fn check(history: &workload::History, clocks: bool) -> Vec<String> {
    let mut operations = history.registers.clone();
    for seen in operations.iter_mut().filter_map(|operation| operation.seen.as_mut()).filter(|_| !clocks) {
        seen.staleness_bound = None;
    }
    operations.sort_by_key(|operation| operation.call);
    let about = About { quorate_history: 1, clock_bound: Some(DRIFT), ..About::default() };
    let recorded = History { about, operations, ..History::default() };
    let options = Options { deadline: DEADLINE, threads: 1, ..Options::default() };
    let findings = check::check(&recorded, &options);
    let describe = |violation: &check::verdict::Violation| {
        let operation = |index: &u64| recorded.operations.iter().find(|operation| operation.index == *index);
        let shown: Vec<String> =
            violation.operations.iter().filter_map(operation).map(|found| format!("{found:?}")).collect();
        format!(
            "checker: {} ({}): {}: {}",
            violation.anomaly,
            violation.tier,
            violation.why,
            shown.join("; ")
        )
    };
    let mut violations: Vec<String> = findings.violations.iter().map(describe).collect();
    for (tier, found) in &findings.tiers {
        if found.verdict == Verdict::Unknown {
            violations.push(format!("undecided: {tier} is inconclusive: {:?}", found.note));
        }
    }
    violations
}
