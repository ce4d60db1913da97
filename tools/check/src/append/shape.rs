//! The shapes of dependency cycles: their names, and the patterns by which a search finds them.

use super::graph::{ALL, Edge, Kinds, LIST_END, REALTIME, RW, SESSION, WR, WW};

/// A class of cycles, by the kinds of their dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    G0,
    G1c,
    GSingle,
    LongFork,
    GNonadjacent,
    WriteSkew,
    G2,
}

/// The anomaly names, with one row per [`Shape`]. The columns are for cycles that consist of data
/// dependencies alone, that also need session order, and that also need real-time order.
const NAMES: [[&str; 3]; 7] = [
    ["G0", "G0-process", "G0-realtime"],
    ["G1c", "G1c-process", "G1c-realtime"],
    ["G-single", "G-single-process", "G-single-realtime"],
    ["long-fork", "long-fork-process", "long-fork-realtime"],
    ["G-nonadjacent", "G-nonadjacent-process", "G-nonadjacent-realtime"],
    ["write-skew", "write-skew-process", "write-skew-realtime"],
    ["G2", "G2-process", "G2-realtime"],
];

/// A finite automaton that reads the dependencies of a cycle. It begins in state 0.
#[derive(Clone, Copy)]
pub(super) struct Pattern {
    /// Each transition has a state, the kinds of edge that it accepts there, and the next state.
    transitions: &'static [(u8, Kinds, u8)],
    /// The state in which the cycle may close.
    pub end: u8,
}

impl Pattern {
    /// Returns the state after an edge, or `None` if the edge does not fit.
    pub fn next(self, state: u8, kind: Kinds) -> Option<u8> {
        // An auxiliary edge continues the dependency before it.
        if kind == LIST_END {
            return (state > 0).then_some(state);
        }
        let fitting = self.transitions.iter().find(|(from, kinds, _)| *from == state && kinds & kind != 0);
        fitting.map(|(.., to)| *to)
    }
}

pub(super) const ANY_CYCLE: Pattern = Pattern { transitions: &[(0, ALL, 1), (1, ALL, 1)], end: 1 };

const NOT_RW: Kinds = ALL & !RW;

impl Shape {
    pub fn of(cycle: &[Edge]) -> Shape {
        let kinds = kinds_of(cycle);
        let rw_count = kinds.iter().filter(|kind| **kind == RW).count();

        // A long fork is a special case of G-nonadjacent, and write skew is one of G2, so they are matched first.
        match kinds[..] {
            _ if rw_count == 0 && kinds.contains(&WR) => Shape::G1c,
            _ if rw_count == 0 => Shape::G0,
            _ if rw_count == 1 => Shape::GSingle,
            [RW, WR, RW, WR] | [WR, RW, WR, RW] => Shape::LongFork,
            [RW, RW] => Shape::WriteSkew,
            _ if has_adjacent_rw(cycle) => Shape::G2,
            _ => Shape::GNonadjacent,
        }
    }

    /// Returns the kinds of edge that a cycle of this shape can have.
    pub fn kinds(self) -> Kinds {
        self.pattern().transitions.iter().fold(0, |all, (_, kinds, _)| all | kinds)
    }

    pub fn pattern(self) -> Pattern {
        let (transitions, end): (&[_], _) = match self {
            Shape::G0 => (&[(0, WW, 1), (1, WW | SESSION | REALTIME, 1)], 1),
            Shape::G1c => (&[(0, WR, 1), (1, NOT_RW, 1)], 1),
            Shape::GSingle => (&[(0, RW, 1), (1, NOT_RW, 1)], 1),
            Shape::LongFork => (&[(0, RW, 1), (1, WR, 2), (2, RW, 3), (3, WR, 4)], 4),
            Shape::GNonadjacent => (
                &[
                    (0, RW, 1),
                    (1, NOT_RW, 2),
                    (2, NOT_RW, 2),
                    (2, RW, 3),
                    (3, NOT_RW, 4),
                    (4, NOT_RW, 4),
                    (4, RW, 3),
                ],
                4,
            ),
            Shape::WriteSkew => (&[(0, RW, 1), (1, RW, 2)], 2),
            Shape::G2 => (&[(0, RW, 1), (1, RW, 2), (2, ALL, 3), (3, ALL, 3)], 3),
        };
        Pattern { transitions, end }
    }
}

/// Returns the name of the anomaly that a cycle shows.
pub(super) fn name(cycle: &[Edge]) -> &'static str {
    let has = |kind| cycle.iter().any(|edge| edge.kind == kind);
    let column = if has(REALTIME) { 2 } else { usize::from(has(SESSION)) };
    NAMES[Shape::of(cycle) as usize][column]
}

/// Returns whether one anti-dependency of the cycle directly follows another.
pub(super) fn has_adjacent_rw(cycle: &[Edge]) -> bool {
    let kinds = kinds_of(cycle);
    kinds.iter().zip(kinds.iter().cycle().skip(1)).any(|pair| pair == (&RW, &RW))
}

/// Returns the kinds of a cycle's dependencies.
fn kinds_of(cycle: &[Edge]) -> Vec<Kinds> {
    cycle.iter().map(|edge| edge.kind).filter(|kind| *kind != LIST_END).collect()
}
