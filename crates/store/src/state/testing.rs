//! Helpers for the state machine's unit tests.

use std::{sync::Arc, time::Duration};

use quorate_types::{KeyRange, KeyValue, LeaseId, Limits, LogId, Put, Range, Revision};
use rustix::time::{ClockId, clock_gettime};

use super::{Command, Compactor, GrantLease, Operation, Outcome, Rules, StateMachine, Step};
use crate::storage::MemoryEngine;

/// Returns a state with one lease.
pub fn with_lease(lease: LeaseId) -> StateMachine {
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
    grant(&mut machine, lease);
    machine
}

pub fn grant(machine: &mut StateMachine, lease: LeaseId) {
    let grant = GrantLease {
        lease,
        ttl_ms: 9000,
        session: false,
        leases_max: 9,
        sessions_max: 9,
        generated_id_min: 0,
    };
    run(machine, Operation::Grant(grant));
}

/// Returns the state as another member receives it.
pub fn through_snapshot(machine: &StateMachine) -> StateMachine {
    let mut snapshot = Vec::new();
    machine.pin().write(&mut snapshot).unwrap();
    StateMachine::load(Arc::new(MemoryEngine::default()), &snapshot[..]).unwrap()
}

pub fn get(machine: &StateMachine, key: &'static str) -> Option<KeyValue> {
    machine.reader().range(&Range::new(KeyRange::key(key)), &Limits::default()).unwrap().0.kvs.pop()
}

/// Applies and commits one command.
pub fn run(machine: &mut StateMachine, command: impl Into<Command>) -> Outcome {
    run_by(Rules::default(), machine, command)
}

pub fn run_by(rules: Rules, machine: &mut StateMachine, command: impl Into<Command>) -> Outcome {
    let mut batch = machine.begin();
    batch.set_rules(rules);
    let at = LogId { term: 1, index: machine.applied().map_or(0, |at| at.index + 1) };
    let applied = batch.apply(at, &command.into()).unwrap();
    machine.commit(batch).unwrap();
    applied.outcome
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

/// Returns the processor time of this thread, which does not grow while the machine runs something else.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}
