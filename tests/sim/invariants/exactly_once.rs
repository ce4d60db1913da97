//! Every write is applied at most once, at the position and with the result that its answer
//! reports. A write that was reported as failed is never applied.

use std::collections::BTreeMap;

use quorate_store::state::Operation;
use quorate_types::{Op as TxnOp, Txn};

use super::replay::{Replay, Replayed};
use crate::workload::{Call, History, Outcome, PADDING};

/// Returns the log indexes at which each write was applied, keyed by its mark (the unique value that it
/// writes). A retry that was answered from a stored response does not count.
pub fn applications(replayed: &Replayed) -> BTreeMap<String, Vec<u64>> {
    let mut marks: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (index, replay) in &replayed.commands {
        if let Some(mark) = mark(replay).filter(|_| replay.took_effect()) {
            marks.entry(mark).or_default().push(*index);
        }
    }
    marks
}

fn mark(replay: &Replay) -> Option<String> {
    let of = |value: &[u8]| {
        let mark = value.split(|byte| *byte == PADDING as u8).next()?;
        Some(String::from_utf8_lossy(mark).into_owned())
    };
    match &replay.command.op {
        Operation::Put(put) => of(&put.value),
        Operation::Txn(Txn { then_ops, .. }) => match then_ops.first() {
            Some(TxnOp::Put(put)) => of(&put.value),
            _ => None,
        },
        _ => None,
    }
}

pub fn check(history: &History, replayed: &Replayed) -> Vec<String> {
    let applications = applications(replayed);
    let mut violations = Vec::new();
    for op in &history.ops {
        let Call::Write { mark, session } = &op.call else { continue };
        let applied = applications.get(mark).map_or(&[][..], Vec::as_slice);
        let write = format!("exactly once: {mark} by c{} ({}, session: {session})", op.client, op.outcome);
        if applied.len() > 1 {
            violations.push(format!("{write} was applied at log indexes {applied:?}"));
        }
        match &op.outcome {
            Outcome::Failed(_) if !applied.is_empty() => {
                violations.push(format!("{write} was applied at log indexes {applied:?}"));
            }
            Outcome::Written { revision, index, .. } => match replayed.commands.get(index) {
                Some(replay) if applied == [*index] && replay.applied.revision == *revision => {}
                _ => violations.push(format!("{write} was applied at log indexes {applied:?}")),
            },
            _ => {}
        }
    }
    violations
}
