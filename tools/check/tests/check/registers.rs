//! Tests the checker on histories like those of Elle's register workload: multi-key transactions whose
//! answers carry no revisions.

use std::{collections::HashMap, sync::Arc};

use quorate_check::{
    History, Options, Verdict, check,
    history::{About, Action, Found, Operation, Outcome, Step, Text},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// Number of keys in use at the same time.
const KEYS: u64 = 10;
/// Number of writes after which a key is replaced by a new one.
const WRITES_PER_KEY: u64 = 32;
/// Time between two transactions, in nanoseconds.
const INTERVAL: u64 = 1_000;

type State = HashMap<Text, Text>;

/// A store that executes transactions serially.
struct Store {
    random: StdRng,
    state: State,
    writes: u64,
}

impl Store {
    fn key(&mut self) -> Text {
        let newest = self.writes / WRITES_PER_KEY + KEYS;
        Arc::from(format!("k{}", self.random.random_range(newest - KEYS..newest)))
    }

    fn read(key: Text, state: &State) -> Step {
        let found = state.get(&key).map(|value| Found { value: value.clone(), ..Found::default() });
        Step::Read(key, Some(found))
    }

    fn write(&mut self, key: Text, state: &mut State) -> Step {
        self.writes += 1;
        let value: Text = Arc::from(self.writes.to_string());
        state.insert(key.clone(), value.clone());
        Step::Write(key, value)
    }

    /// Runs a transaction of up to four random steps.
    fn transaction(&mut self) -> Vec<Step> {
        let mut state = self.state.clone();
        let mut steps = vec![];
        for _ in 0..self.random.random_range(1..=4) {
            let key = self.key();
            steps.push(match self.random.random_range(0..2) {
                0 => Store::read(key, &state),
                _ => self.write(key, &mut state),
            });
        }
        self.state = state;
        steps
    }

    /// Runs two transactions against the same state. Each reads the key that the other writes.
    fn write_skew(&mut self) -> [Vec<Step>; 2] {
        let before = self.state.clone();
        let mut state = before.clone();
        let keys: [Text; 2] = ["x".into(), "y".into()];
        let steps = [0, 1].map(|at| {
            let (read, written) = (keys[at].clone(), keys[1 - at].clone());
            vec![Store::read(read, &before), self.write(written, &mut state)]
        });
        self.state = state;
        steps
    }
}

/// Generates transactions for `clients` clients. One in 20 has an unknown outcome. With `skew`, two
/// transactions in the middle do not see each other's writes.
fn generate(transactions: u64, clients: u64, skew: bool) -> History {
    let mut store = Store { random: StdRng::seed_from_u64(3), state: State::new(), writes: 0 };
    let mut all: Vec<Vec<Step>> = (0..transactions / 2).map(|_| store.transaction()).collect();
    all.extend(skew.then(|| store.write_skew()).into_iter().flatten());
    all.extend((0..transactions / 2).map(|_| store.transaction()));
    let mut operations: Vec<Operation> = vec![];
    for (index, steps) in (0..).zip(all) {
        let effect = INTERVAL * (index + clients);
        let longest = INTERVAL * clients / 2;
        let call = effect - store.random.random_range(0..longest);
        let ret = effect + store.random.random_range(0..longest);
        let mut action = Action::Txn { when: vec![], steps, applied: Some(true) };
        let mut outcome = Outcome::Ok;
        if store.random.random_range(0..20) == 0 {
            outcome = Outcome::Unknown("time-out".into());
            forget(&mut action);
        }
        let (process, session, part, level, seen) = (index, index, None, None, None);
        operations.push(Operation { index, process, session, part, call, ret, action, outcome, level, seen });
    }
    operations.sort_by_key(|operation| operation.call);
    let about = About { quorate_history: 1, complete: true, ..About::default() };
    History { about, operations, ..History::default() }
}

/// Clears the results of a transaction, as if no response had arrived.
fn forget(action: &mut Action) {
    if let Action::Txn { steps, applied, .. } = action {
        *applied = None;
        for step in steps {
            if let Step::Read(_, found) = step {
                *found = None;
            }
        }
    }
}

#[test]
fn thousands_of_transactions_are_checked_across_keys() {
    let findings = check(&generate(2_000, 10, false), &Options::default());
    assert_eq!(findings.verdict(), Verdict::Ok, "{:?}", findings.violations);
    let findings = check(&generate(2_000, 10, true), &Options::default());
    let found: Vec<_> = findings.violations.iter().map(|one| (one.anomaly, &one.operations[..])).collect();
    assert_eq!(found, [("non-serializable", &[1_000, 1_001][..])]);
}
