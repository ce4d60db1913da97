//! Decides whether the dependencies between transactions are possible under snapshot isolation.
//!
//! Each transaction is split into two events: it takes its snapshot, and later it commits. A transaction that depends
//! on another takes its snapshot after that one's commit. A transaction that misses a write takes its snapshot before
//! that write's commit. Snapshot isolation holds if the events have an order. A cycle of events is a cycle of
//! transactions without two adjacent anti-dependencies (Cerone and Gotsman, *Analysing Snapshot Isolation*, PODC 2016).

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    time::Instant,
};

use super::{
    cycle::{components, shortest_cycle},
    graph::{ALL, Edge, Graph, Kinds, LIST_END, RW},
    shape::{ANY_CYCLE, has_adjacent_rw},
};

/// The events of the transactions in one strongly connected component.
pub(super) struct Events {
    /// The nodes of the component, in ascending order. The one at position N has the events 2N and 2N + 1.
    nodes: Vec<usize>,
    graph: Graph,
}

fn snapshot(position: usize) -> usize {
    2 * position
}

fn commit(position: usize) -> usize {
    2 * position + 1
}

impl Events {
    /// Splits the nodes of a component. Only edges of the given `kinds` count.
    pub fn new(graph: &Graph, kinds: Kinds, component: &[usize]) -> Events {
        let mut nodes = component.to_vec();
        nodes.sort_unstable();

        let mut edges = Vec::new();
        for (from, node) in nodes.iter().enumerate() {
            // A transaction takes its snapshot before it commits. That is no dependency, so the edge
            // is an auxiliary one.
            edges.push(Edge::new(snapshot(from), commit(from), LIST_END, 0));

            for edge in graph.from(*node).iter().filter(|edge| edge.kind & (kinds | LIST_END) != 0) {
                let Ok(to) = nodes.binary_search(&(edge.to as usize)) else { continue };
                let mut add = |from, to| edges.push(Edge::new(from, to, edge.kind, edge.key as usize));
                match edge.kind {
                    RW => add(snapshot(from), commit(to)),
                    // The end of a list stands for its unobserved writers, so it passes on both kinds of event.
                    LIST_END => {
                        add(snapshot(from), snapshot(to));
                        add(commit(from), commit(to));
                    }
                    _ => add(commit(from), snapshot(to)),
                }
            }
        }
        Events { graph: Graph::from_edges(edges, 2 * nodes.len()), nodes }
    }

    /// Returns a cycle of transactions that snapshot isolation forbids. It finds one if there is any.
    pub fn forbidden_cycle(&self, deadline: Instant) -> Option<Vec<Edge>> {
        let within: HashSet<usize> = components(&self.graph, ALL, None).pop()?.into_iter().collect();
        let cycle = shortest_cycle(&self.graph, ANY_CYCLE, ALL, &within, deadline, |_| true)?;

        let node = |event: u32| self.nodes[event as usize / 2] as u32;
        let walk = cycle.iter().map(|edge| Edge { from: node(edge.from), to: node(edge.to), ..*edge });
        Some(untangle(walk.filter(|edge| edge.from != edge.to).collect()))
    }

    /// Returns whether the transactions of each pair can be put one after the other, without a cycle of events.
    /// Returns `None` if the search runs out of `steps`.
    ///
    /// Snapshot isolation demands that of all writers of a list. Reads show the order of most, but not of those whose
    /// appends were never observed. Each pair is first tried in the given order.
    pub fn can_separate(
        &self,
        pairs: impl Iterator<Item = (usize, usize)>,
        steps: &mut usize,
    ) -> Option<bool> {
        let position = |node: usize| self.nodes.partition_point(|other| *other < node);
        let pairs: Vec<_> =
            pairs.take(PAIRS_MAX + 1).map(|(one, other)| (position(one), position(other))).collect();
        if pairs.len() > PAIRS_MAX {
            return None;
        }
        Separation { graph: &self.graph, chosen: HashMap::new(), steps }.extend(&pairs)
    }
}

/// Maximum number of pairs in one search, which recurses once for each. With more, the result is unknown.
const PAIRS_MAX: usize = 1_000;

/// Reduces a closed walk without adjacent anti-dependencies to such a cycle. The walk can pass a transaction twice: at
/// its snapshot and at its commit. It then consists of two loops, and at least one of them has the property.
fn untangle(mut walk: Vec<Edge>) -> Vec<Edge> {
    while let Some(first_loop) = first_loop(&walk) {
        let inner: Vec<Edge> = walk.drain(first_loop).collect();
        if !has_adjacent_rw(&inner) {
            return inner;
        }
    }
    walk
}

/// Returns the edges between the first two visits of a node.
fn first_loop(walk: &[Edge]) -> Option<Range<usize>> {
    let mut visits = HashMap::new();
    walk.iter().enumerate().find_map(|(at, edge)| Some(visits.insert(edge.from, at)?..at))
}

/// A backtracking search for the order of pairs of transactions.
struct Separation<'a> {
    graph: &'a Graph,
    /// For each commit, the snapshots that the search has put after it.
    chosen: HashMap<usize, Vec<usize>>,
    steps: &'a mut usize,
}

impl Separation<'_> {
    /// Returns whether the choices so far can be extended to the remaining pairs.
    fn extend(&mut self, pairs: &[(usize, usize)]) -> Option<bool> {
        let Some((&(one, other), rest)) = pairs.split_first() else { return Some(true) };

        for (first, second) in [(one, other), (other, one)] {
            // If the second snapshot already precedes the first commit, this order would close a cycle.
            if self.precedes(snapshot(second), commit(first))? {
                continue;
            }

            self.chosen.entry(commit(first)).or_default().push(snapshot(second));
            if self.extend(rest)? {
                return Some(true);
            }
            self.chosen.entry(commit(first)).or_default().pop();
        }
        Some(false)
    }

    /// Returns whether the dependencies and the choices so far put one event before another.
    fn precedes(&mut self, earlier: usize, later: usize) -> Option<bool> {
        let mut seen = HashSet::from([earlier]);
        let mut stack = vec![earlier];

        while let Some(event) = stack.pop() {
            *self.steps = self.steps.checked_sub(1)?;
            if event == later {
                return Some(true);
            }

            let known = self.graph.from(event).iter().map(|edge| edge.to as usize);
            let chosen = self.chosen.get(&event).into_iter().flatten().copied();
            stack.extend(known.chain(chosen).filter(|next| seen.insert(*next)));
        }
        Some(false)
    }
}
