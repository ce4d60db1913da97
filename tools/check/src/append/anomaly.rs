//! Classifies dependency cycles as anomalies and explains them.

use std::{collections::HashSet, time::Instant};

use super::{
    TIER,
    cycle::{components, shortest_cycle},
    graph::{Edge, Graph, Kinds, LIST_END, REALTIME, RW, SESSION, WR, WW},
    lists::Lists,
};
use crate::{Findings, verdict::Violation};

/// Reports cycles in three passes: data dependencies alone, then with session order, then with
/// real-time order as well. Each component is reported once, by its simplest cycle.
pub(super) fn check(lists: &Lists, graph: &Graph, deadline: Instant, findings: &mut Findings) {
    let mut reported = HashSet::new();
    for (order, extra) in [0, SESSION, SESSION | REALTIME].into_iter().enumerate() {
        for component in components(graph, WW | WR | RW | extra, None) {
            if component.iter().any(|node| reported.contains(node)) {
                continue;
            }
            let within: HashSet<usize> = component.iter().copied().collect();
            if let Some((class, cycle)) = simplest(graph, extra, &within, deadline) {
                findings.violated(violation(lists, NAMES[class as usize][order], &cycle));
            }
            reported.extend(component);
        }
    }
}

#[derive(Clone, Copy)]
enum Class {
    G0,
    G1c,
    GSingle,
    WriteSkew,
    LongFork,
    GNonadjacent,
    G2,
}

/// The anomaly names, with one row per [`Class`]. The columns are for cycles that consist of data
/// dependencies alone, that also need session order, and that also need real-time order.
const NAMES: [[&str; 3]; 7] = [
    ["G0", "G0-process", "G0-realtime"],
    ["G1c", "G1c-process", "G1c-realtime"],
    ["G-single", "G-single-process", "G-single-realtime"],
    ["write-skew", "write-skew-process", "write-skew-realtime"],
    ["long-fork", "long-fork-process", "long-fork-realtime"],
    ["G-nonadjacent", "G-nonadjacent-process", "G-nonadjacent-realtime"],
    ["G2", "G2-process", "G2-realtime"],
];

/// Returns the simplest cycle in a component: a write-only cycle if possible, otherwise one with as
/// few anti-dependencies ([`RW`]) as possible.
fn simplest(
    graph: &Graph,
    extra: Kinds,
    within: &HashSet<usize>,
    deadline: Instant,
) -> Option<(Class, Vec<Edge>)> {
    for (class, kinds) in [(Class::G0, WW | extra), (Class::G1c, WW | WR | extra)] {
        for component in components(graph, kinds, Some(within)) {
            let within = component.into_iter().collect();
            if let Some(cycle) =
                shortest_cycle(graph, |edge| edge.kind & kinds != 0, kinds, &within, deadline)
            {
                return Some((class, cycle));
            }
        }
    }
    let is_rw = |edge: &Edge| edge.kind == RW;
    if let Some(cycle) = shortest_cycle(graph, is_rw, WW | WR | extra, within, deadline) {
        return Some((Class::GSingle, cycle));
    }
    let cycle = shortest_cycle(graph, is_rw, WW | WR | RW | extra, within, deadline)?;
    Some((class_by_rw(&kinds_of(&cycle)), cycle))
}

/// Returns the kinds of a cycle's dependencies.
fn kinds_of(cycle: &[Edge]) -> Vec<Kinds> {
    cycle.iter().map(|edge| edge.kind).filter(|kind| *kind != LIST_END).collect()
}

fn class_by_rw(kinds: &[Kinds]) -> Class {
    let next = kinds.iter().cycle().skip(1);
    let adjacent = kinds.iter().zip(next).any(|pair| pair == (&RW, &RW));
    match kinds {
        [RW, RW] => Class::WriteSkew,
        [RW, WR, RW, WR] => Class::LongFork,
        _ if kinds.iter().filter(|kind| **kind == RW).count() == 1 => Class::GSingle,
        _ if adjacent => Class::G2,
        _ => Class::GNonadjacent,
    }
}

fn violation(lists: &Lists, anomaly: &'static str, cycle: &[Edge]) -> Violation {
    let is_txn = |node: u32| (node as usize) < lists.txns.len();
    let index = |node: u32| lists.txns[node as usize].operation.index;
    // The end of a list is an auxiliary node, so the edges into and out of it form one dependency.
    let mut dependencies: Vec<Edge> = vec![];
    for (edge, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
        if is_txn(edge.from) {
            dependencies.push(Edge { to: if is_txn(edge.to) { edge.to } else { next.to }, ..*edge });
        }
    }
    if dependencies.len() > CYCLE_SHORT {
        dependencies = with_shortcuts(lists, &dependencies);
    }

    let why: Vec<String> =
        dependencies.iter().map(|edge| explain(lists, index(edge.from), index(edge.to), edge)).collect();
    let why = format!("no order of these transactions explains their answers: {}", why.join("; "));
    let operations = dependencies.iter().map(|edge| index(edge.from)).collect();
    Violation { tier: TIER, anomaly, level: None, why, operations }
}

/// A cycle of up to this many transactions is shown as it was found.
const CYCLE_SHORT: usize = 8;

/// Replaces each stretch of a cycle by one edge, if its first transaction ended before its last one began. The graph
/// connects only neighbours in time, so the cycle of a very stale read passes through all transactions in between.
fn with_shortcuts(lists: &Lists, cycle: &[Edge]) -> Vec<Edge> {
    let precedes = |from: u32, to: u32| {
        let (from, to) = (&lists.txns[from as usize], &lists.txns[to as usize]);
        from.is_strict() && to.is_strict() && from.operation.is_ok() && from.operation.ret < to.operation.call
    };
    let (mut short, mut rest) = (Vec::new(), cycle);
    while let Some(first) = rest.first() {
        let last = rest.iter().rposition(|edge| precedes(first.from, edge.to)).unwrap_or(0);
        short.push(if last == 0 { *first } else { Edge { to: rest[last].to, kind: REALTIME, ..*first } });
        rest = &rest[last + 1..];
    }
    short
}

fn explain(lists: &Lists, from: u64, to: u64, edge: &Edge) -> String {
    let key = lists.keys.get(edge.key as usize).map_or("", |key| key.name);
    match edge.kind {
        WW => format!("{from} appended to {key} before {to} did"),
        WR => format!("{to} observed {from}'s append to {key}"),
        RW => format!("{from} did not observe {to}'s append to {key}"),
        SESSION => format!("{from} preceded {to} in their session"),
        _ => format!("{from} ended before {to} began"),
    }
}
