//! Finds the dependency cycles of each shape, and explains them.

use std::{collections::HashSet, time::Instant};

use super::{
    TIER,
    cycle::{components, shortest_cycle},
    graph::{DATA, Edge, Graph, Kinds, REALTIME, RW, SESSION, WR, WW},
    lists::Lists,
    shape::{self, ANY_CYCLE, Shape},
    snapshot::Events,
};
use crate::{Findings, verdict::Violation};

/// Reports cycles in three passes: data dependencies alone, then with session order, then with real-time order as
/// well. Each component is reported once for each shape, so that no anomaly hides another. A later pass skips a shape
/// that an earlier one has found, because a cycle of data dependencies implies its variants.
pub(super) fn check(lists: &Lists, graph: &Graph, deadline: Instant, findings: &mut Findings) {
    let mut reported = vec![Shapes::default(); graph.nodes()];

    for kinds in [DATA, DATA | SESSION, DATA | SESSION | REALTIME] {
        // Every cycle lies within one component, so each is searched on its own.
        for nodes in components(graph, kinds, None) {
            let known = nodes.iter().fold(Shapes::default(), |all, node| all.and(reported[*node]));
            let within = nodes.iter().copied().collect();
            let mut component = Component { graph, kinds, within, deadline, known, cycles: Vec::new() };
            component.search(&Events::new(graph, kinds, &nodes));

            for cycle in &component.cycles {
                findings.violated(violation(lists, cycle));
            }
            for node in nodes {
                reported[node] = component.known;
            }
        }
    }
}

/// A set of shapes, one bit each.
#[derive(Clone, Copy, Default)]
struct Shapes(u8);

impl Shapes {
    fn only(shape: Shape) -> Shapes {
        Shapes(1 << shape as u8)
    }

    fn and(self, other: Shapes) -> Shapes {
        Shapes(self.0 | other.0)
    }

    fn has(self, shape: Shape) -> bool {
        self.0 & Shapes::only(shape).0 != 0
    }

    fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The shapes that snapshot isolation forbids.
const FORBIDDEN: [Shape; 5] = [Shape::G0, Shape::G1c, Shape::GSingle, Shape::LongFork, Shape::GNonadjacent];

/// The search for cycles in one strongly connected component.
struct Component<'a> {
    graph: &'a Graph,
    /// The kinds of edge that count in this pass.
    kinds: Kinds,
    within: HashSet<usize>,
    deadline: Instant,
    /// The shapes that this pass or an earlier one has found here.
    known: Shapes,
    cycles: Vec<Vec<Edge>>,
}

impl Component<'_> {
    /// Looks for a cycle of each shape. The search for a shape with anti-dependencies can give up, but the verdict
    /// must not depend on that. So each standard also has a test that always finds a cycle if there is one.
    fn search(&mut self, events: &Events) {
        // With the order of sessions or of real time, one stale read closes cycles of all longer shapes too.
        let wants_long_shapes = self.kinds == DATA;

        // If the exact test finds no cycle that snapshot isolation forbids, the searches for these
        // shapes cannot succeed.
        if let Some(forbidden) = events.forbidden_cycle(self.deadline) {
            self.find_without_rw(Shape::G0);
            self.find_without_rw(Shape::G1c);
            self.find(Shape::GSingle);
            if wants_long_shapes {
                self.find(Shape::LongFork);
                self.find(Shape::GNonadjacent);
            }

            // The searches may all have given up, but the violation must still be reported.
            if !FORBIDDEN.iter().any(|shape| self.known.has(*shape)) {
                self.add(Some(forbidden));
            }
        }

        if wants_long_shapes {
            self.find(Shape::WriteSkew);
            self.find(Shape::G2);
        }

        // A component always has a cycle, which rules out at least the strictest standard.
        if self.known.is_empty() {
            let cycle =
                shortest_cycle(self.graph, ANY_CYCLE, self.kinds, &self.within, self.deadline, |_| true);
            self.add(cycle);
        }
    }

    fn find(&mut self, shape: Shape) {
        if !self.known.has(shape) {
            self.add(self.cycle(shape, &self.within));
        }
    }

    /// Searches the components that the shape's own kinds of edge form. Each edge there lies on a cycle of these kinds,
    /// so the first try succeeds.
    fn find_without_rw(&mut self, shape: Shape) {
        if !self.known.has(shape) {
            let parts = components(self.graph, shape.kinds() & self.kinds, Some(&self.within));
            self.add(parts.into_iter().find_map(|part| self.cycle(shape, &part.into_iter().collect())));
        }
    }

    fn cycle(&self, shape: Shape, within: &HashSet<usize>) -> Option<Vec<Edge>> {
        // A pattern also matches a special case of its shape, and two shorter cycles that share a transaction.
        let fits = |cycle: &[Edge]| {
            let mut visited = HashSet::new();
            Shape::of(cycle) == shape && cycle.iter().all(|edge| visited.insert(edge.from))
        };
        shortest_cycle(self.graph, shape.pattern(), self.kinds, within, self.deadline, fits)
    }

    fn add(&mut self, cycle: Option<Vec<Edge>>) {
        if let Some(cycle) = cycle {
            self.known = self.known.and(Shapes::only(Shape::of(&cycle)));
            self.cycles.push(cycle);
        }
    }
}

fn violation(lists: &Lists, cycle: &[Edge]) -> Violation {
    let is_txn = |node: u32| (node as usize) < lists.txns.len();
    let index = |node: u32| lists.txns[node as usize].operation.index;

    // The end of a list is an auxiliary node, so the edges into and out of it form one dependency.
    let mut dependencies: Vec<Edge> = vec![];
    for (edge, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
        if is_txn(edge.from) {
            dependencies.push(Edge { to: if is_txn(edge.to) { edge.to } else { next.to }, ..*edge });
        }
    }

    // A shortcut rests on real time, so it would spoil a proof that holds under a weaker standard.
    if dependencies.len() > CYCLE_SHORT {
        let needs_time = dependencies.iter().any(|edge| edge.kind & (SESSION | REALTIME) != 0);
        dependencies = if needs_time {
            with_shortcuts(lists, &dependencies)
        } else {
            with_appends_joined(&dependencies)
        };
    }

    let why: Vec<String> =
        dependencies.iter().map(|edge| explain(lists, index(edge.from), index(edge.to), edge)).collect();
    let why = format!("no order of these transactions explains their answers: {}", why.join("; "));
    let operations = dependencies.iter().map(|edge| index(edge.from)).collect();
    Violation { tier: TIER, anomaly: shape::name(cycle), level: None, why, operations }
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

/// Replaces each run of appends to one list by one edge, because their order is transitive.
fn with_appends_joined(cycle: &[Edge]) -> Vec<Edge> {
    let runs = cycle.chunk_by(|edge, next| edge.kind == WW && next.kind == WW && edge.key == next.key);
    let joined: Vec<Edge> = runs.map(|run| Edge { to: run[run.len() - 1].to, ..run[0] }).collect();

    // If the whole cycle is one run, each of its edges is needed.
    if joined.len() > 1 { joined } else { cycle.to_vec() }
}

fn explain(lists: &Lists, from: u64, to: u64, edge: &Edge) -> String {
    let key = lists.keys.get(edge.key as usize).map_or("", |key| key.name);
    let [from, to] = [from, to].map(|index| format!("operation {index}"));
    match edge.kind {
        WW => format!("{from} appended to list {key} before {to} did"),
        WR => format!("{to} observed what {from} appended to list {key}"),
        RW => format!("{from} did not observe what {to} appended to list {key}"),
        SESSION => format!("{from} preceded {to} in their session"),
        _ => format!("{from} ended before {to} began"),
    }
}
