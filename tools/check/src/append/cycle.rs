//! Finds strongly connected components (Tarjan, 1972; without recursion) and short cycles in them.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Instant,
};

use super::graph::{Edge, Graph, Kinds, LIST_END};

/// Returns the strongly connected components with more than one node. Only edges of the given
/// `kinds` and `LIST_END` edges are followed. If `within` is set, the search is restricted to those nodes.
pub(super) fn components(graph: &Graph, kinds: Kinds, within: Option<&HashSet<usize>>) -> Vec<Vec<usize>> {
    let all: Vec<usize> = match within {
        Some(nodes) => sorted(nodes),
        None => (0..graph.nodes()).collect(),
    };
    let positions: HashMap<usize, usize> = match within {
        Some(_) => all.iter().enumerate().map(|(at, node)| (*node, at)).collect(),
        None => HashMap::new(),
    };
    let mut search = Search {
        graph,
        kinds: kinds | LIST_END,
        positions: within.map(|_| positions),
        discovered: vec![0; all.len()],
        low: vec![0; all.len()],
        on_stack: vec![false; all.len()],
        stack: vec![],
        count: 0,
        found: vec![],
    };
    for node in all {
        search.visit(node);
    }
    search.found
}

struct Search<'a> {
    graph: &'a Graph,
    kinds: Kinds,
    /// Maps each node to its index in `discovered`, `low` and `on_stack`. If `None`, those vectors are
    /// indexed by node number.
    positions: Option<HashMap<usize, usize>>,
    /// The order in which nodes were discovered, starting at 1; 0 for nodes not yet discovered.
    discovered: Vec<usize>,
    low: Vec<usize>,
    on_stack: Vec<bool>,
    stack: Vec<usize>,
    count: usize,
    found: Vec<Vec<usize>>,
}

impl Search<'_> {
    fn position(&self, node: usize) -> Option<usize> {
        self.positions.as_ref().map_or(Some(node), |positions| positions.get(&node).copied())
    }

    fn enter(&mut self, node: usize, position: usize) {
        self.count += 1;
        (self.discovered[position], self.low[position]) = (self.count, self.count);
        self.on_stack[position] = true;
        self.stack.push(node);
    }

    fn visit(&mut self, root: usize) {
        let Some(position) = self.position(root).filter(|position| self.discovered[*position] == 0) else {
            return;
        };
        self.enter(root, position);
        // Each entry is a node, its position, and the number of edges already followed.
        let mut path = vec![(root, position, 0)];
        while let Some((node, position, followed)) = path.last_mut() {
            let (node, position) = (*node, *position);
            let Some(edge) = self.graph.from(node).get(*followed).copied() else {
                path.pop();
                if let Some((_, above, _)) = path.last() {
                    self.low[*above] = self.low[*above].min(self.low[position]);
                }
                self.leave(node, position);
                continue;
            };
            *followed += 1;
            let target = self.position(edge.to as usize).filter(|_| edge.kind & self.kinds != 0);
            let Some(target) = target else { continue };
            if self.discovered[target] == 0 {
                self.enter(edge.to as usize, target);
                path.push((edge.to as usize, target, 0));
            } else if self.on_stack[target] {
                self.low[position] = self.low[position].min(self.discovered[target]);
            }
        }
    }

    fn leave(&mut self, node: usize, position: usize) {
        if self.low[position] != self.discovered[position] {
            return;
        }
        let at = self.stack.iter().rposition(|other| *other == node).unwrap_or(0);
        let component = self.stack.split_off(at);
        for member in &component {
            if let Some(position) = self.position(*member) {
                self.on_stack[position] = false;
            }
        }
        if component.len() > 1 {
            self.found.push(component);
        }
    }
}

/// Returns the shortest path between two different nodes, using only edges of the given `kinds`, `LIST_END`
/// edges, and nodes in `within`.
pub(super) fn shortest_path(
    graph: &Graph,
    from: usize,
    to: usize,
    kinds: Kinds,
    within: &HashSet<usize>,
) -> Option<Vec<Edge>> {
    let mut by: HashMap<usize, Edge> = HashMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(node) = queue.pop_front() {
        for edge in graph.from(node).iter().filter(|edge| edge.kind & (kinds | LIST_END) != 0) {
            let next = edge.to as usize;
            if next == from || !within.contains(&next) || by.contains_key(&next) {
                continue;
            }
            by.insert(next, *edge);
            if next == to {
                return Some(path_to(&by, from, to));
            }
            queue.push_back(next);
        }
    }
    None
}

fn path_to(by: &HashMap<usize, Edge>, from: usize, to: usize) -> Vec<Edge> {
    let mut path = vec![];
    let mut node = to;
    while node != from {
        let Some(edge) = by.get(&node) else { break };
        path.push(*edge);
        node = edge.from as usize;
    }
    path.reverse();
    path
}

/// Returns a short cycle that starts with an edge accepted by `first` and continues over edges of
/// the given `kinds`. The number of start edges is limited, so the cycle is not necessarily the
/// shortest. After `deadline`, only one edge is tried.
pub(super) fn shortest_cycle(
    graph: &Graph,
    first: impl Fn(&Edge) -> bool,
    kinds: Kinds,
    within: &HashSet<usize>,
    deadline: Instant,
) -> Option<Vec<Edge>> {
    let nodes = sorted(within);
    let tries_max = (STEPS_MAX / within.len().max(1)).max(TRIES);
    let edges = nodes.iter().flat_map(|node| graph.from(*node));
    let edges = edges.filter(|edge| first(edge) && within.contains(&(edge.to as usize)));
    let mut best: Option<Vec<Edge>> = None;
    for (tried, edge) in edges.enumerate() {
        // Once a cycle is known, stop after `TRIES` edges, even if a shorter cycle may exist. Until
        // then the limit is higher, because giving up without a cycle would misclassify the anomaly.
        if tried >= TRIES && best.is_some() || tried >= tries_max || tried > 0 && Instant::now() >= deadline {
            break;
        }
        let Some(mut rest) = shortest_path(graph, edge.to as usize, edge.from as usize, kinds, within) else {
            continue;
        };
        if best.as_ref().is_none_or(|best| rest.len() + 1 < best.len()) {
            rest.insert(0, *edge);
            best = Some(rest);
        }
    }
    best
}

/// Number of start edges after which the search stops, provided that it has found a cycle.
const TRIES: usize = 200;
/// Maximum number of nodes to visit while searching for the first cycle.
const STEPS_MAX: usize = 20_000_000;

/// Returns the nodes in ascending order, so that the result is deterministic.
fn sorted(nodes: &HashSet<usize>) -> Vec<usize> {
    let mut nodes: Vec<usize> = nodes.iter().copied().collect();
    nodes.sort_unstable();
    nodes
}
