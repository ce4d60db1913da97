//! Finds writers of one list that must have run concurrently, although no read shows their appends.
//!
//! Snapshot isolation forbids that. If a read shows the appends, their order is a dependency, and the conflict is a
//! cycle in the graph. Otherwise each order has to be tried. Final reads leave no such appends.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    TIER,
    cycle::components,
    graph::{DATA, Graph},
    lists::Lists,
    snapshot::Events,
};
use crate::{Findings, Standard, verdict::Violation};

/// Maximum number of events that all searches visit. After that, snapshot isolation is undecided.
const STEPS_MAX: usize = 5_000_000;

/// Reports the components whose unobserved appends have no order. It needs a graph without a forbidden cycle.
pub(super) fn check(lists: &Lists, graph: &Graph, findings: &mut Findings) {
    let components = components(graph, DATA, None);
    let mut steps = STEPS_MAX;
    let mut is_undecided = false;

    for (component, rivals) in rivals(lists, graph, &components) {
        let pairs = rivals.iter().flat_map(|Rivals { txns, .. }| {
            txns.iter()
                .enumerate()
                .flat_map(|(at, later)| txns[..at].iter().map(|earlier| (*earlier, *later)))
        });
        match Events::new(graph, DATA, &components[component]).can_separate(pairs, &mut steps) {
            Some(true) => {}
            Some(false) => findings.violated(violation(lists, &components[component], &rivals)),
            None => is_undecided = true,
        }
    }

    // Only snapshot isolation depends on this search, so the verdict under another standard stands.
    if is_undecided {
        findings.isolation.leave_open(Standard::SnapshotIsolation);
        if findings.isolation.standard() == Standard::SnapshotIsolation {
            findings.tier(TIER).undecided("too many appends were never read, so their order is not known");
        }
    }
}

/// Transactions of one component whose appends to one list were never observed.
struct Rivals {
    key: usize,
    /// The transactions in the order of their answers, which is their most likely order.
    txns: Vec<usize>,
}

/// Returns the rivals in each component. Writers in different components need no search: they can follow the order of
/// their components, which closes no cycle.
fn rivals(lists: &Lists, graph: &Graph, components: &[Vec<usize>]) -> BTreeMap<usize, Vec<Rivals>> {
    let members =
        components.iter().enumerate().flat_map(|(at, nodes)| nodes.iter().map(move |node| (*node, at)));
    let component_of: HashMap<usize, usize> = members.collect();

    let mut writers: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    // The edges from the end of a list lead to exactly its unobserved writers.
    for edge in (lists.txns.len()..graph.nodes()).flat_map(|list_end| graph.from(list_end)) {
        if let Some(component) = component_of.get(&(edge.to as usize)) {
            writers.entry((*component, edge.key as usize)).or_default().push(edge.to as usize);
        }
    }

    let mut rivals: BTreeMap<usize, Vec<Rivals>> = BTreeMap::new();
    for ((component, key), mut txns) in writers.into_iter().filter(|(_, txns)| txns.len() > 1) {
        txns.sort_by_key(|txn| lists.txns[*txn].operation.ret);
        rivals.entry(component).or_default().push(Rivals { key, txns });
    }
    rivals
}

fn violation(lists: &Lists, component: &[usize], rivals: &[Rivals]) -> Violation {
    let names: Vec<&str> = rivals.iter().map(|rivals| lists.keys[rivals.key].name).collect();
    let why = format!(
        "in each order of the appends to {}, one of these transactions missed a write that precedes its own",
        names.join(", ")
    );

    let txns = component.iter().filter_map(|node| lists.txns.get(*node));
    let operations: BTreeSet<u64> = txns.map(|txn| txn.operation.index).collect();
    Violation {
        tier: TIER,
        anomaly: "write-conflict",
        level: None,
        why,
        operations: Vec::from_iter(operations),
    }
}
