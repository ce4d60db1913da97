//! Searches for a valid order of the calls to a lock that has no fencing tokens, such as Jepsen's.
//!
//! The lock can be acquired only while it is free, and released only while it is held. Any process
//! may release it. This is also Knossos' model of a mutex.

use std::time::Instant;

use super::{
    op::{ABSENT, NEVER, Op, Precondition, Update, Values},
    search::{self, Limits},
};
use crate::{
    history::{Action, Operation},
    options::Job,
};

/// Whether a valid order exists.
pub enum Answer<'a> {
    Valid,
    /// There is no valid order in which this call could have succeeded.
    Violation(&'a Operation),
    Unknown(&'static str),
}

/// Searches for a valid order. `calls` must be sorted by time and must exclude failed calls.
pub fn search<'a>(calls: &[&'a Operation], job: &Job) -> Answer<'a> {
    let mut values = Values::new(vec![false]);
    let held = values.of_text(0, "held");

    // The lock is modelled as a key that exists while it is held, so that the search for keys applies.
    let op = |(at, operation): (u32, &&Operation)| {
        let is_acquire = matches!(operation.action, Action::Acquire { .. });
        let (before, after) = if is_acquire { (ABSENT, held) } else { (held, ABSENT) };
        Op {
            at,
            call: operation.call,
            ret: if operation.is_ok() { operation.ret } else { NEVER },
            shown_by: None,
            precondition: Precondition::Is(before),
            update: Update::Set(after),
        }
    };
    let ops: Vec<Op<'_>> = (0..).zip(calls).map(op).collect();

    job.progress.expect(ops.len() as u64);
    let progress = job.progress.part(ops.len());
    let deadline = Instant::now() + job.options.deadline;
    let limits = Limits { deadline, bytes_max: job.options.memory_bytes_max, progress: Some(&progress) };

    match search::search(&ops, &mut values, ABSENT, limits) {
        search::Answer::Linearizable => Answer::Valid,
        search::Answer::Violation(at) => Answer::Violation(calls[at]),
        search::Answer::Unknown(why) => Answer::Unknown(why),
    }
}
