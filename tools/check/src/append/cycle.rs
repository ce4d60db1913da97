//! Finds strongly connected components (Tarjan, 1972; without recursion) and short cycles in them.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    time::Instant,
};

use super::{
    graph::{Edge, Graph, Kinds, LIST_END},
    shape::Pattern,
};

/// Returns the strongly connected components with more than one node. Only edges of the given
/// `kinds` and `LIST_END` edges are followed. If `within` is set, the search is restricted to those nodes.
pub(super) fn components(graph: &Graph, kinds: Kinds, within: Option<&HashSet<usize>>) -> Vec<Vec<usize>> {
    let all: Vec<usize> = match within {
        Some(nodes) => sorted(nodes),
        None => (0..graph.nodes()).collect(),
    };

    // A search within one component must not allocate for the whole graph, so it numbers its nodes anew.
    let positions = within.map(|_| all.iter().enumerate().map(|(at, node)| (*node, at)).collect());
    let mut search = Search {
        graph,
        kinds: kinds | LIST_END,
        positions,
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
        self.discovered[position] = self.count;
        self.low[position] = self.count;
        self.on_stack[position] = true;
        self.stack.push(node);
    }

    fn visit(&mut self, root: usize) {
        let Some(position) = self.position(root).filter(|position| self.discovered[*position] == 0) else {
            return;
        };
        self.enter(root, position);

        // A path can be as long as the history, which is too deep for recursion. Each entry is a node, its position,
        // and the number of edges already followed.
        let mut path = vec![(root, position, 0)];
        while let Some((node, position, followed)) = path.last_mut() {
            let (node, position) = (*node, *position);
            let Some(edge) = self.graph.from(node).get(*followed).copied() else {
                // Whatever this node reaches, its parent reaches too.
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

            // A visited node that has left the stack belongs to a finished component, so no path leads back from it.
            if self.discovered[target] == 0 {
                self.enter(edge.to as usize, target);
                path.push((edge.to as usize, target, 0));
            } else if self.on_stack[target] {
                self.low[position] = self.low[position].min(self.discovered[target]);
            }
        }
    }

    fn leave(&mut self, node: usize, position: usize) {
        // A node that reaches an earlier one belongs to that one's component, which is not finished yet.
        if self.low[position] != self.discovered[position] {
            return;
        }

        // The nodes above this one were reached from it and lead back to it, so they form its component.
        let at = self.stack.iter().rposition(|other| *other == node).unwrap_or(0);
        let component = self.stack.split_off(at);
        for member in &component {
            if let Some(position) = self.position(*member) {
                self.on_stack[position] = false;
            }
        }

        // The graph has no edge from a node to itself, so a single node is not a cycle.
        if component.len() > 1 {
            self.found.push(component);
        }
    }
}

/// Returns a short cycle that matches `pattern`, has only edges of the given `kinds`, and is accepted by `fits`. The
/// number of start edges is limited, so the cycle is not necessarily the shortest, and the search can miss all. After
/// `deadline`, only one edge is tried.
pub(super) fn shortest_cycle(
    graph: &Graph,
    pattern: Pattern,
    kinds: Kinds,
    within: &HashSet<usize>,
    deadline: Instant,
    fits: impl Fn(&[Edge]) -> bool,
) -> Option<Vec<Edge>> {
    let mut walker = Walker { graph, pattern, kinds: kinds | LIST_END, within, steps: 0 };
    let edges = sorted(within).into_iter().flat_map(|node| graph.from(node));
    let starts: Vec<(Edge, Place)> =
        edges.filter_map(|edge| Some((*edge, walker.follow(0, edge)?))).collect();

    let mut best: Option<Vec<Edge>> = None;
    for (tried, (edge, place)) in starts.into_iter().enumerate() {
        // Once a cycle is known, stop after `TRIES` edges, even if a shorter cycle may exist. Until
        // then the limit is higher, because giving up without a cycle would miss the anomaly.
        let has_tried_enough = tried >= TRIES && (best.is_some() || walker.steps >= STEPS_MAX);
        if has_tried_enough || tried > 0 && Instant::now() >= deadline {
            break;
        }

        // Only a shorter cycle is an improvement, so the best one so far bounds the search.
        let length_max = best.as_ref().map_or(usize::MAX, |best| best.len() - 1);
        best = walker.close(edge, place, length_max).filter(|cycle| fits(cycle)).or(best);
    }
    best
}

/// Number of start edges after which the search stops, provided that it has found a cycle.
const TRIES: usize = 200;
/// Maximum number of nodes to visit while searching for the first cycle.
const STEPS_MAX: usize = 10_000_000;

/// A node, and the state of the pattern on arrival there.
type Place = (u32, u8);

/// A breadth-first search along a pattern.
struct Walker<'a> {
    graph: &'a Graph,
    pattern: Pattern,
    kinds: Kinds,
    within: &'a HashSet<usize>,
    /// The number of nodes visited so far.
    steps: usize,
}

impl Walker<'_> {
    /// Returns where an edge leads from a state, or `None` if the search may not take it.
    fn follow(&self, state: u8, edge: &Edge) -> Option<Place> {
        let state = self.pattern.next(state, edge.kind).filter(|_| edge.kind & self.kinds != 0)?;
        self.within.contains(&(edge.to as usize)).then_some((edge.to, state))
    }

    /// Returns the shortest closed walk of at most `length_max` edges that begins with `first`, which leads to `start`.
    fn close(&mut self, first: Edge, start: Place, length_max: usize) -> Option<Vec<Edge>> {
        let goal = (first.from, self.pattern.end);
        let mut reached_by: HashMap<Place, (Place, Edge)> = HashMap::new();
        let mut queue = VecDeque::from([(start, 1)]);

        // The search is breadth-first, so the first walk that reaches the goal is a shortest one.
        while let Some((place, length)) = queue.pop_front().filter(|(_, length)| *length < length_max) {
            self.steps += 1;
            for edge in self.graph.from(place.0 as usize) {
                let Some(next) = self.follow(place.1, edge) else { continue };

                // A cycle passes the two ends of its first edge only once.
                let is_repeat = next != goal && [first.from, first.to].contains(&edge.to);
                if is_repeat || reached_by.contains_key(&next) {
                    continue;
                }

                reached_by.insert(next, (place, *edge));
                if next == goal {
                    return Some(retrace(&reached_by, goal, first));
                }
                queue.push_back((next, length + 1));
            }
        }
        None
    }
}

/// Returns the edges from `first` to `goal`.
fn retrace(reached_by: &HashMap<Place, (Place, Edge)>, goal: Place, first: Edge) -> Vec<Edge> {
    let mut walk = Vec::new();
    let mut place = goal;
    while let Some((before, edge)) = reached_by.get(&place) {
        walk.push(*edge);
        place = *before;
    }

    walk.push(first);
    walk.reverse();
    walk
}

/// Returns the nodes in ascending order, so that the result is deterministic.
fn sorted(nodes: &HashSet<usize>) -> Vec<usize> {
    let mut nodes: Vec<usize> = nodes.iter().copied().collect();
    nodes.sort_unstable();
    nodes
}
