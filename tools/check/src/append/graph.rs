//! Dependencies between transactions.

use std::collections::{HashMap, HashSet};

use super::lists::{Key, Lists, State};
use crate::history::Text;

/// A set of dependency kinds, one bit each.
pub(super) type Kinds = u8;
/// The target appended after the source.
pub(super) const WW: Kinds = 1;
/// The target read what the source had appended.
pub(super) const WR: Kinds = 2;
/// The source read the list but missed the target's append (an anti-dependency).
pub(super) const RW: Kinds = 4;
/// The source preceded the target in its session.
pub(super) const SESSION: Kinds = 8;
/// The source had ended before the target began.
pub(super) const REALTIME: Kinds = 16;
/// An auxiliary edge from a list's end node to a transaction whose appends to that list were never observed.
/// It is not a dependency by itself. It lets a single edge into the end node stand for an edge to each of
/// those transactions.
pub(super) const LIST_END: Kinds = 32;
/// The dependencies that the contents of the lists show.
pub(super) const DATA: Kinds = WW | WR | RW;
/// All dependencies.
pub(super) const ALL: Kinds = DATA | SESSION | REALTIME;

#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub from: u32,
    pub to: u32,
    pub kind: Kinds,
    /// Index of the list. Meaningless for [`SESSION`] and [`REALTIME`].
    pub key: u32,
}

impl Edge {
    pub fn new(from: usize, to: usize, kind: Kinds, key: usize) -> Edge {
        // The casts do not truncate: indices are bounded by the size of a history that fits in memory.
        Edge { from: from as u32, to: to as u32, kind, key: key as u32 }
    }
}

/// A graph of dependencies. Its nodes are the transactions, followed by the ends of lists
/// ([`LIST_END`]).
pub(super) struct Graph {
    /// All edges, ordered by source.
    edges: Vec<Edge>,
    /// Index of the first edge of each node.
    starts: Vec<usize>,
}

impl Graph {
    /// Builds the graph of committed transactions.
    pub fn new(lists: &Lists) -> Graph {
        let mut build = Build { lists, edges: vec![], nodes: lists.txns.len() };
        for (at, key) in lists.keys.iter().enumerate().filter(|(_, key)| !key.repeated) {
            build.key(at, key);
        }
        build.sessions();
        build.realtime();
        Graph::from_edges(build.edges, build.nodes)
    }

    pub fn from_edges(mut edges: Vec<Edge>, nodes: usize) -> Graph {
        edges.sort_unstable_by_key(|edge| (edge.from, edge.to, edge.kind));
        edges.dedup_by_key(|edge| (edge.from, edge.to, edge.kind));
        let starts =
            (0..=nodes).map(|node| edges.partition_point(|edge| (edge.from as usize) < node)).collect();
        Graph { edges, starts }
    }

    pub fn nodes(&self) -> usize {
        self.starts.len() - 1
    }

    /// Returns the edges that start at a node.
    pub fn from(&self, node: usize) -> &[Edge] {
        &self.edges[self.starts[node]..self.starts[node + 1]]
    }
}

/// Maximum number of [`RW`] edges that one read adds directly to the unobserved writers of a list. A
/// reader that is itself an unobserved writer cannot use the list's end node, which would lead back to
/// the reader and form a false cycle. The first such reader gets all its edges. A few suffice for the
/// others, because each of them has a lost update with the first.
const DIRECT_MAX: usize = 16;

struct Build<'a, 'b> {
    lists: &'b Lists<'a>,
    edges: Vec<Edge>,
    nodes: usize,
}

impl Build<'_, '_> {
    fn committed(&self, txn: usize) -> bool {
        self.lists.txns[txn].state == State::Committed
    }

    fn edge(&mut self, from: usize, to: usize, kind: Kinds, key: usize) {
        if from != to {
            self.edges.push(Edge::new(from, to, kind, key));
        }
    }

    fn key(&mut self, at: usize, key: &Key) {
        // A list that contains an element twice gives no order of its writers. It is reported as a duplicate.
        let order = key.order();
        let mut seen = HashSet::new();
        if !order.iter().all(|element| seen.insert(&**element)) {
            return;
        }

        // The committed writer of each element, if there is one.
        let writer = |element: &Text| {
            key.writers.get(&**element).map(|writer| writer.txn).filter(|txn| self.committed(*txn))
        };
        let writers: Vec<Option<usize>> = order.iter().map(writer).collect();

        // The order of appends is transitive, so edges between neighbours are enough.
        let known: Vec<usize> = writers.iter().flatten().copied().collect();
        for pair in known.windows(2) {
            self.edge(pair[0], pair[1], WW, at);
        }

        // Lists only grow, so an append that no read shows comes after all observed ones.
        let unobserved = self.unobserved(key, &known);
        let end = self.end(at, &unobserved);
        if let (Some(end), Some(last)) = (end, known.last()) {
            self.edge(*last, end, WW, at);
        }

        let mut direct_max = unobserved.len();
        for read in key.reads.iter().filter(|read| key.agrees(read)) {
            // Only the last writer that the read saw needs an edge. The earlier ones reach it through their `WW` edges.
            let length = read.external().len();
            if let Some(writer) = writers[..length].iter().rev().find_map(|writer| *writer) {
                self.edge(writer, read.txn, WR, at);
            }

            // To miss a lost element is no further anomaly.
            let mut missed = order[length..].iter().zip(&writers[length..]);
            match missed.find_map(|(element, writer)| writer.filter(|_| !key.lost.contains(&**element))) {
                Some(next) => self.edge(read.txn, next, RW, at),
                None if unobserved.binary_search(&read.txn).is_ok() => {
                    // The end of the list would lead back to this reader, and form a false cycle.
                    for other in unobserved.iter().take(direct_max) {
                        self.edge(read.txn, *other, RW, at);
                    }
                    direct_max = DIRECT_MAX;
                }
                None => {
                    if let Some(end) = end {
                        self.edge(read.txn, end, RW, at);
                    }
                }
            }
        }
    }

    /// Returns the committed transactions whose appends to the list were never observed by a read, and are not lost.
    fn unobserved(&self, key: &Key, seen: &[usize]) -> Vec<usize> {
        let kept = key.writers.iter().filter(|(element, _)| !key.lost.contains(*element));
        let mut txns: Vec<usize> = kept.map(|(_, writer)| writer.txn).collect();

        let mut seen = seen.to_vec();
        seen.sort_unstable();
        txns.retain(|txn| self.committed(*txn) && seen.binary_search(txn).is_err());
        txns.sort_unstable();
        txns.dedup();

        // Elements in a read that contradicts the longest one have no known position.
        let unordered = key.reads.iter().filter(|read| !key.agrees(read)).flat_map(|read| read.elements);
        let unordered: HashSet<usize> =
            unordered.filter_map(|element| Some(key.writers.get(&**element)?.txn)).collect();
        txns.retain(|txn| !unordered.contains(txn));
        txns
    }

    /// Adds a node for the end of the list, if any append to the list went unobserved.
    fn end(&mut self, key: usize, unobserved: &[usize]) -> Option<usize> {
        if unobserved.is_empty() {
            return None;
        }
        let end = self.nodes;
        self.nodes += 1;
        for txn in unobserved {
            self.edge(end, *txn, LIST_END, key);
        }
        Some(end)
    }

    /// Connects each transaction to its predecessor in the session. A transaction with an unknown
    /// outcome has no successors, because it may take effect later.
    fn sessions(&mut self) {
        let mut last: HashMap<u64, usize> = HashMap::new();
        for (at, txn) in self.lists.txns.iter().enumerate() {
            if txn.state != State::Committed || !txn.is_strict() {
                continue;
            }

            // A transaction follows its predecessor only if the session had received that one's answer.
            let before = last.get(&txn.operation.session).copied();
            let before = before.filter(|before| self.lists.txns[*before].operation.ret <= txn.operation.call);
            if let Some(before) = before {
                self.edge(before, at, SESSION, 0);
            }

            if txn.operation.is_ok() {
                last.insert(txn.operation.session, at);
            }
        }
    }

    /// Connects each transaction to the latest transactions that completed before it began. Earlier
    /// ones are connected transitively.
    fn realtime(&mut self) {
        let lists = self.lists;
        // Intervals are closed, so at equal times calls sort before returns. A transaction with an unknown outcome has
        // no return, because it may take effect later.
        let mut events: Vec<(u64, bool, usize)> = vec![];
        for (at, txn) in lists.txns.iter().enumerate() {
            if txn.state == State::Committed && txn.is_strict() {
                events.push((txn.operation.call, false, at));
                if txn.operation.is_ok() {
                    events.push((txn.operation.ret, true, at));
                }
            }
        }
        events.sort_unstable();

        let mut latest: Vec<usize> = vec![];
        for (_, is_end, txn) in events {
            if is_end {
                // A transaction that ended before this one began reaches all later ones through it.
                let call = lists.txns[txn].operation.call;
                latest.retain(|before| lists.txns[*before].operation.ret >= call);
                latest.push(txn);
            } else {
                for before in &latest {
                    self.edge(*before, txn, REALTIME, 0);
                }
            }
        }
    }
}
