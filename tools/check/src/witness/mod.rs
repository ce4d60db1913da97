//! T1: checks the history against the revisions in its answers.
//!
//! Every answer contains its revision, so there is no need to search for an order that explains the
//! history. Operations are sorted by revision, and the write that created a revision precedes the reads
//! that observed it. The tier replays all writes in this order, compares every answer with the replayed
//! state, and checks that the order respects real time. If both checks pass, the order is a
//! linearization as defined by Herlihy and Wing (1990), or a strict serialization if transactions
//! involve several keys. Otherwise the store or its revisions are wrong.
//!
//! A write with an unknown outcome is assigned to the revision at which its value was observed. Writes that
//! were never observed may have created revisions without a known writer (gaps). Around a gap, an answer is
//! accepted if such a write can explain it.

mod gaps;
mod real_time;
mod replay;
mod revision_order;
mod state;
mod versions;

use quorate_types::Revision;

use self::revision_order::RevisionOrder;
use super::{
    index::{Index, Key},
    verdict::Findings,
};

pub const TIER: &str = "t1";

/// Results of the replay that the `levels` tier uses.
pub struct Replay {
    /// For each key, the revisions that changed it, in ascending order.
    pub changes: Vec<Vec<Revision>>,
    /// All changes, in revision order.
    pub log: Vec<ReplayedChange>,
    /// Operations whose answers contradict the state at their revision, by position in the history,
    /// with an explanation.
    pub contradictions: Vec<(u32, String)>,
}
/// A change in the replay.
#[derive(Clone, Copy)]
pub struct ReplayedChange {
    pub revision: Revision,
    pub key: Key,
    /// Position of the writer in the history, if known.
    pub writer: Option<u32>,
}

/// Checks the history against its revisions. Returns `None` if its answers contain none.
/// O(n log n).
pub fn check(index: &Index<'_>, findings: &mut Findings) -> Option<Replay> {
    let operations = &index.history.operations;
    if !index.has_revisions {
        findings.tier(TIER).note = Some("the answers contain no revisions".to_owned());
        return None;
    }

    let order = RevisionOrder::new(index, findings);
    let replay = replay::run(index, &order, findings);
    real_time::check(index, &order, findings);
    gaps::check(index, &order, findings);

    // The check of versions is a last resort, because the checks above explain the same fault more exactly.
    if findings.tier(TIER).violations == 0 {
        versions::check(index, findings);
    }

    let without_revision =
        operations.iter().filter(|operation| operation.is_ok() && operation.revision() == 0).count();
    let tier = findings.tier(TIER);
    tier.checked = (operations.len() - without_revision) as u64;
    if without_revision > 0 {
        tier.add_note(format!("{without_revision} answers contain no revision"));
    }
    Some(replay)
}
