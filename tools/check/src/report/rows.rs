//! Arranges operations in the rows and lanes of the timeline. A row is split into lanes so that its
//! concurrent operations are not drawn on top of each other.

use std::collections::{BTreeMap, HashMap};

use serde::Serialize;

use super::glossary::{self, CLASSES};
use crate::history::{FINAL_READS, Nanos, Operation};

/// Displayed duration of an operation that never returned, in nanoseconds.
const NEVER_RETURNED: Nanos = 100_000_000;

/// A timeline row. It shows one session, or several non-overlapping sessions of the same class.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// Number of the first session.
    pub session: u64,
    pub sessions: usize,
    /// The most common operation class in the row.
    pub class: usize,
    /// Number of lanes, which is the maximum number of overlapping operations.
    pub lanes: usize,
}

/// Returns the end of the operation's bar.
pub fn ends(operation: &Operation) -> Nanos {
    match operation.ret {
        Nanos::MAX => operation.call.saturating_add(NEVER_RETURNED),
        ret => ret.max(operation.call),
    }
}

/// A session that has not been assigned to a row.
struct Session {
    from: Nanos,
    to: Nanos,
    counts: [usize; CLASSES.len()],
    /// Whether it makes only final reads. Findings name it, so it is not hidden in the row of another client.
    is_final: bool,
}

impl Session {
    fn class(&self) -> usize {
        (0..CLASSES.len()).rev().max_by_key(|class| self.counts[*class]).unwrap_or_default()
    }
}

/// Returns the rows, and the row and lane of each operation. An operation takes the first lane that
/// is free at its call.
pub fn rows(operations: &[&Operation]) -> (Vec<Row>, Vec<(u64, u64)>) {
    let (mut rows, row_of) = pack(&sessions(operations));

    let mut lanes: Vec<Vec<Nanos>> = vec![Vec::new(); rows.len()];
    let mut positions = Vec::with_capacity(operations.len());
    for operation in operations {
        let row = row_of[&operation.session];
        let free = lanes[row].iter().position(|busy| *busy <= operation.call);
        let lane = free.unwrap_or(lanes[row].len());
        if free.is_none() {
            lanes[row].push(0);
        }

        lanes[row][lane] = ends(operation);
        positions.push((row as u64, lane as u64));
    }

    for (row, lanes) in rows.iter_mut().zip(lanes) {
        row.lanes = lanes.len();
    }
    (rows, positions)
}

fn sessions(operations: &[&Operation]) -> BTreeMap<u64, Session> {
    let mut sessions = BTreeMap::new();
    for operation in operations {
        let new = || Session { from: operation.call, to: 0, counts: [0; CLASSES.len()], is_final: true };
        let session: &mut Session = sessions.entry(operation.session).or_insert_with(new);
        session.to = session.to.max(ends(operation));
        session.is_final &= operation.part.as_deref() == Some(FINAL_READS);
        session.counts[glossary::class(operation)] += 1;
    }
    sessions
}

/// Assigns sessions to rows. Short sessions share rows, because a client starts a new session after
/// each call with an unknown outcome.
fn pack(sessions: &BTreeMap<u64, Session>) -> (Vec<Row>, HashMap<u64, usize>) {
    let mut in_order: Vec<(&u64, &Session)> = sessions.iter().collect();
    in_order.sort_by_key(|(number, session)| (session.from, **number));

    let mut rows: Vec<(Row, Nanos)> = Vec::new();
    let mut row_of = HashMap::new();
    for (number, session) in in_order {
        let class = session.class();
        let fits = |row: &Row| row.class == class && sessions[&row.session].is_final == session.is_final;
        let free = rows.iter().position(|(row, busy)| fits(row) && *busy < session.from);
        let at = free.unwrap_or(rows.len());
        if free.is_none() {
            rows.push((Row { session: *number, sessions: 0, class, lanes: 0 }, 0));
        }

        rows[at].0.sessions += 1;
        rows[at].1 = session.to;
        row_of.insert(*number, at);
    }
    (rows.into_iter().map(|(row, _)| row).collect(), row_of)
}
