//! T0: checks that the history is well-formed and has answers worth checking, that every value read was
//! also written, and that the members' final states agree.

mod creators;
pub mod phantom;
mod shape;
mod void;

use std::collections::BTreeMap;

use super::{
    history::{FinalState, History},
    index::Index,
    verdict::{Findings, Verdict, Violation},
};

pub const TIER: &str = "t0";

/// Checks the shape of the history, the origin of values, and the final states. O(n log n).
pub fn check(index: &Index<'_>, findings: &mut Findings) {
    check_rows(index.history, findings);
    phantom::check(index, findings);
    check_final_states(&index.history.finals, findings);
}

/// Checks what does not depend on the data model: the shape of the history, and that it proves something.
pub fn check_rows(history: &History, findings: &mut Findings) {
    shape::check(history, findings);
    let tier = findings.tier(TIER);
    tier.checked = (history.operations.len() + history.deliveries.len()) as u64;
    if let Some(why) = void::reason(history) {
        tier.verdict = tier.verdict.max(Verdict::Void);
        tier.add_note(why);
    }
}

/// Checks that members that ended at the same revision have the same state.
fn check_final_states(finals: &[FinalState], findings: &mut Findings) {
    let mut known: BTreeMap<u64, &FinalState> = BTreeMap::new();
    for state in finals {
        let first = *known.entry(state.revision).or_insert(state);
        if first.hash != state.hash {
            let why = format!(
                "members {} and {} ended at revision {} with different states: hashes {} and {}",
                first.node, state.node, state.revision, first.hash, state.hash
            );
            let operations = Vec::new();
            findings.violated(Violation { tier: TIER, anomaly: "diverged", level: None, why, operations });
        }
    }
}
