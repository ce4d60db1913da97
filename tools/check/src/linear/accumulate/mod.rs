//! Checks keys whose value accumulates: counters, and strings that grow by appends.
//!
//! Unlike a list, such a value does not name the operations that built it. A history records an addition or
//! an append as a transaction with a single `Step::Append`.

pub mod counter;
mod pieces;
pub mod string;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    AFTER_VIOLATION, KeyVerdict, TIER,
    op::{NEVER, Op, Precondition, Update},
    search::{Answer, Limits},
    shrink::SHRINK_MAX,
};
use crate::{
    effect::{self, Change, Effect},
    history::{Action, History, Nanos},
    options::Job,
    verdict::Findings,
};

/// An operation on one key that took effect, or may have.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    index: u64,
    call: Nanos,
    /// [`NEVER`] if the outcome is unknown.
    ret: Nanos,
    kind: Kind,
    /// What was read, written or added. It is empty for a missing key.
    text: &'a str,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Read,
    Write,
    Add,
}

impl<'a> Access<'a> {
    fn is_read(&self) -> bool {
        self.kind == Kind::Read
    }

    fn op(&self, at: u32, precondition: Precondition, update: Update<'a>) -> Op<'a> {
        Op { at, call: self.call, ret: self.ret, shown_by: None, precondition, update }
    }
}

/// Judges the accesses to one key, which are in call order.
pub type Judge = fn(&str, Vec<Access<'_>>, Limits<'_>) -> KeyVerdict;

/// Checks that each key is linearizable.
pub fn check(history: &History, judge: Judge, job: &Job, findings: &mut Findings) {
    let mut deadline = Instant::now() + job.options.deadline;
    let keys = by_key(history);
    job.progress.expect(keys.values().map(|accesses| accesses.len() as u64).sum());

    let mut unread = 0;
    let mut unknown = vec![];
    for (key, mut accesses) in keys {
        let progress = job.progress.part(accesses.len());

        // No answer depends on a change after the last read, so it would only enlarge the search.
        unread += drop_unread(&mut accesses);
        if accesses.is_empty() {
            continue;
        }

        findings.tier(TIER).checked += 1;
        let limits = Limits { deadline, bytes_max: job.options.memory_bytes_max, progress: Some(&progress) };
        match judge(key, accesses, limits) {
            KeyVerdict::Linearizable => {}
            KeyVerdict::Unknown(why) => unknown.push(format!("{key:?}: {why}")),
            KeyVerdict::Violated(violation) => {
                findings.violated(violation);

                // The verdict is certain now, so the other keys get only a little more time.
                deadline = deadline.min(Instant::now() + AFTER_VIOLATION);
            }
        }
    }

    super::report_unfinished(&unknown, findings);
    if unread > 0 {
        let note = format!("{unread} changes began after the last read of their key, and were not checked");
        findings.tier(TIER).add_note(note);
    }
}

fn by_key(history: &History) -> BTreeMap<&str, Vec<Access<'_>>> {
    let mut keys: BTreeMap<&str, Vec<Access<'_>>> = BTreeMap::new();
    for operation in &history.operations {
        let (index, call) = (operation.index, operation.call);
        let ret = if operation.is_ok() { operation.ret } else { NEVER };
        let mut add =
            |key, kind, text| keys.entry(key).or_default().push(Access { index, call, ret, kind, text });

        if let Action::Read { key, found: Some(found) } = &operation.action {
            add(key, Kind::Read, found.as_ref().map_or("", |found| &found.value));
        } else if effect::effect(operation) != Effect::None {
            effect::changes(&operation.action, |key, change| match change {
                Change::Set(value) => add(key, Kind::Write, value),
                Change::Append(value) => add(key, Kind::Add, value),
                Change::Delete => add(key, Kind::Write, ""),
            });
        }
    }
    keys
}

/// Removes the changes that began after all reads had ended, and returns their number.
fn drop_unread(accesses: &mut Vec<Access<'_>>) -> usize {
    let end = accesses.iter().filter(|access| access.is_read()).map(|read| read.ret).max();
    let count = accesses.len();
    accesses.retain(|access| Some(access.call) <= end);
    count - accesses.len()
}

/// Time limit for one attempt to reduce a violation. Fewer reads can make the search harder.
const ATTEMPT_MAX: Duration = Duration::from_millis(300);

/// Removes accesses for as long as the rest has no valid order. `is_optional` selects the accesses whose
/// removal cannot create a violation.
fn shrink(
    accesses: &mut Vec<Access<'_>>,
    is_optional: impl Fn(&Access<'_>) -> bool,
    decide: fn(&[Access<'_>], Limits<'_>) -> Answer,
    limits: Limits<'_>,
) {
    let deadline = limits.deadline.min(Instant::now() + SHRINK_MAX);

    // Large chunks go first, because most accesses are irrelevant and each attempt costs a search.
    let mut chunk = usize::MAX;
    while chunk > 1 && Instant::now() < deadline {
        let optional: Vec<u64> =
            accesses.iter().filter(|one| is_optional(one)).map(|one| one.index).collect();
        chunk = chunk.min(optional.len()).div_ceil(2).max(1);

        for removed in optional.rchunks(chunk).take_while(|_| Instant::now() < deadline) {
            // Both lists are in the same order, so one pass removes the chunk.
            let mut removed = removed.iter().peekable();
            let mut rest = accesses.clone();
            rest.retain(|access| removed.next_if_eq(&&access.index).is_none());
            drop_unread(&mut rest);

            let attempt_deadline = deadline.min(Instant::now() + ATTEMPT_MAX);
            let limits = Limits { deadline: attempt_deadline, progress: None, ..limits };
            if matches!(decide(&rest, limits), Answer::Violation(_)) {
                *accesses = rest;
            }
        }
    }
}

fn violated<'a>(
    anomaly: &'static str,
    why: String,
    witness: impl IntoIterator<Item = &'a Access<'a>>,
) -> KeyVerdict {
    // If there are too many to list, the reads and the latest changes tell the most.
    let mut witness: Vec<_> = witness.into_iter().collect();
    witness.sort_by_key(|access| (!access.is_read(), Reverse(access.call)));
    super::violated(anomaly, why, witness.iter().map(|access| access.index).collect())
}
