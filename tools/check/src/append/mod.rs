//! T3: finds anomalies in transactions over lists, as cycles of dependencies (Kingsbury and Alvaro,
//! *Elle: Inferring Isolation Anomalies from Experimental Observations*, VLDB 2020). The anomalies
//! are named as in Adya (*Weak Consistency*, 1999).
//!
//! Lists only grow and their elements are unique, so a read of a list shows the order of all
//! appends before it. The longest read of each list therefore determines which writers each
//! transaction saw and which it missed. An anomaly is a cycle of these dependencies, possibly
//! together with session order and real-time order. The analysis takes nearly linear time.
//!
//! - [`lists`]: transactions, and the writer of each element;
//! - [`direct`]: anomalies that are evident from one or two reads: `G1a` (a read of an aborted
//!   transaction), `G1b` (a read of an intermediate state), `internal`, `duplicate-elements`,
//!   `phantom`, `incompatible-order`, `lost-update`;
//! - [`graph`]: dependencies between transactions;
//! - [`cycle`]: strongly connected components, and a short cycle in each;
//! - [`anomaly`]: names and explanations of cycles.
//!
//! A transaction with an unknown outcome counts as committed if a read contains one of its elements.
//! Otherwise it is ignored. Lists that are also changed by operations other than appends are skipped. A
//! list to which the same element was appended twice is skipped too, and makes the verdict *unknown*.

mod anomaly;
mod cycle;
mod direct;
mod graph;
mod lists;

use std::time::Instant;

pub use self::lists::keys_with_other_writes;
use self::{graph::Graph, lists::Lists};
use super::{Findings, history::History};

pub const TIER: &str = "t3";

/// Checks the transactions over lists. After `deadline`, it reports the first cycle that it finds, not the simplest.
pub fn check(history: &History, deadline: Instant, findings: &mut Findings) {
    let mut lists = Lists::new(history);
    if lists.txns.is_empty() {
        return;
    }
    lists.commit_observed();
    direct::check(&lists, findings);
    let graph = Graph::new(&lists);
    anomaly::check(&lists, &graph, deadline, findings);
    let tier = findings.tier(TIER);
    tier.checked += lists.txns.len() as u64;
    if lists.keys.iter().any(|key| key.repeated) {
        tier.undecided("lists to which an element was appended twice were not checked");
    }
}

#[cfg(test)]
mod tests;
