//! The order in which violations are shown.

use crate::{Isolation, servers, verdict::Violation};

/// Anomalies from the gravest down. Those that are not listed, such as stale reads, come after these.
const GRAVEST_FIRST: [&str; 26] = [
    // No other finding can be trusted.
    "malformed",
    // Data is lost or damaged.
    "lost-write",
    "diverged",
    "phantom-read",
    "phantom",
    "duplicate-elements",
    "applied-twice",
    "incompatible-order",
    // Even read committed forbids these.
    "G0",
    "torn-write",
    "G1a",
    "aborted-read",
    "future-read",
    "G1b",
    "G1c",
    "internal",
    // A lock did not protect its holder.
    "split-brain-lock",
    "stale-token-write",
    // Snapshot isolation forbids these.
    "lost-update",
    "non-repeatable-read",
    "G-single",
    "long-fork",
    "G-nonadjacent",
    "write-conflict",
    // Serializability forbids these.
    "write-skew",
    "G2",
];

/// Returns a key that sorts graver violations first. Among equally grave ones, a server's condition comes first,
/// because it sums up the others. The shortest proof is next, and a violation without operations comes last.
pub(crate) fn rank(violation: &Violation, isolation: &Isolation) -> (usize, bool, bool, usize) {
    // A search for an order can call it a lost update if a transaction is merely out of real-time order.
    let listed = GRAVEST_FIRST.iter().position(|anomaly| *anomaly == violation.anomaly);
    let gravity = listed.filter(|_| !isolation.rests_on_real_time(violation)).unwrap_or(GRAVEST_FIRST.len());
    (gravity, violation.tier != servers::TIER, violation.operations.is_empty(), violation.operations.len())
}
