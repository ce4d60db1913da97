//! Helpers for the state machine's unit tests.

use quorate_types::{LogId, Put, Revision};

use super::{Compactor, Operation, StateMachine, Step};

/// Applies and commits one operation.
fn run(machine: &mut StateMachine, operation: Operation) {
    let mut batch = machine.begin();
    let at = LogId { term: 1, index: machine.applied().map_or(0, |at| at.index + 1) };
    batch.apply(at, &operation.into()).unwrap();
    machine.commit(batch).unwrap();
}

/// Puts a value that is too large to share a block.
pub fn put(machine: &mut StateMachine, key: &str) {
    let put = Put { key: key.to_owned().into(), value: vec![7; 9000].into(), ..Put::default() };
    run(machine, Operation::Put(put));
}

pub fn compact(machine: &mut StateMachine, revision: Revision) {
    run(machine, Operation::Compact(revision));
}

/// Compacts as far as possible. Returns the outcome of the last step.
pub fn finish(compactor: &Compactor) -> Step {
    loop {
        match compactor.step(1).unwrap() {
            Step::More | Step::Lagging => {}
            last => return last,
        }
    }
}
