//! Tests that the checker copes with large histories and respects its limits.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    sync::Arc,
    time::Duration,
};

use quorate_check::{
    History, Options, Verdict, check,
    history::{About, Action, Found, Operation, Outcome, Seen, Text},
};
use quorate_types::{Level, Revision};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// Parameters of a generated history.
#[derive(Clone, Copy)]
struct Load {
    operations: u64,
    clients: usize,
    keys: usize,
    /// Operations with an unknown outcome, per thousand.
    unknown: u32,
    revisions: bool,
}

struct Client {
    process: u64,
    free: u64,
    planned: Option<Operation>,
}

/// A correct store and its clients.
struct Run {
    load: Load,
    random: StdRng,
    revision: Revision,
    state: BTreeMap<Text, Found>,
    keys: Vec<Text>,
    values: u64,
    processes: u64,
    done: Vec<Operation>,
}

fn generate(load: Load) -> History {
    let keys = (0..load.keys).map(|key| Arc::from(format!("k{key:05}"))).collect();
    let random = StdRng::seed_from_u64(7);
    let mut run = Run {
        load,
        random,
        revision: 1,
        state: BTreeMap::new(),
        keys,
        values: 0,
        processes: load.clients as u64,
        done: Vec::with_capacity(load.operations as usize),
    };
    let client = |process| Client { process, free: 0, planned: None };
    let mut clients: Vec<Client> = (0..load.clients as u64).map(client).collect();
    let mut queue: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
    for (at, client) in clients.iter_mut().enumerate() {
        queue.push(Reverse((run.plan(client), at)));
    }
    while let Some(Reverse((_, at))) = queue.pop() {
        run.perform(&mut clients[at]);
        if (run.done.len() as u64) < load.operations {
            queue.push(Reverse((run.plan(&mut clients[at]), at)));
        }
    }
    let Run { mut done, .. } = run;
    done.sort_by_key(|operation| operation.call);
    (0..).zip(&mut done).for_each(|(index, operation)| operation.index = index);
    let about = About { quorate_history: 1, complete: true, ..About::default() };
    History { about, operations: done, ..History::default() }
}

impl Run {
    /// Starts the client's next operation. Returns the time at which it takes effect.
    fn plan(&mut self, client: &mut Client) -> u64 {
        let call = client.free + self.random.random_range(1..50_000);
        let length = self.random.random_range(100_000..2_000_000);
        let effect = call + self.random.random_range(0..length);
        let key = self.keys[self.random.random_range(0..self.keys.len())].clone();
        self.values += 1;
        let value: Text = Arc::from(format!("v{}", self.values));
        let action = match self.random.random_range(0..100) {
            0..50 => Action::Read { key, found: None },
            50..85 => Action::Write { key, value },
            85..95 => {
                let old = self.state.get(&key).map(|found| found.value.clone());
                Action::Cas { key, old, new: value, swapped: None }
            }
            _ => Action::Delete { key, existed: None },
        };
        let is_unknown = self.random.random_range(0..1_000) < self.load.unknown;
        let outcome = if is_unknown { Outcome::Unknown("time-out".into()) } else { Outcome::Ok };
        let level = matches!(action, Action::Read { .. }).then_some(Level::Linearizable);
        client.free = call + length;
        client.planned = Some(Operation {
            index: 0,
            process: client.process,
            session: client.process,
            part: None,
            call,
            ret: call + length,
            action,
            outcome,
            level,
            seen: None,
        });
        effect
    }

    fn perform(&mut self, client: &mut Client) {
        let mut operation = client.planned.take().expect("an operation is in flight");
        let mut action = operation.action.clone();
        let is_lost = operation.is_unknown() && self.random.random_range(0..2) == 0;
        if !is_lost && self.change(&mut action) {
            self.revision += 1;
        }
        if operation.is_ok() {
            operation.action = action;
            let seen = Seen { node: 1, term: 1, revision: self.revision, ..Seen::default() };
            operation.seen = self.load.revisions.then_some(seen);
        } else {
            client.process = self.processes;
            self.processes += 1;
        }
        self.done.push(operation);
    }

    fn change(&mut self, action: &mut Action) -> bool {
        match action {
            Action::Read { key, found } => {
                *found = Some(self.state.get(key).cloned());
                false
            }
            Action::Delete { key, existed } => {
                let is = self.state.remove(key).is_some();
                *existed = Some(is);
                is
            }
            Action::Write { key, value } => self.set(key.clone(), value.clone()),
            Action::Cas { key, old, new, swapped } => {
                let is = self.state.get(key).map(|found| &found.value) == old.as_ref();
                *swapped = Some(is);
                is && self.set(key.clone(), new.clone())
            }
            _ => false,
        }
    }

    fn set(&mut self, key: Text, value: Text) -> bool {
        let mod_revision = self.revision + 1;
        let (create_revision, version) = self
            .state
            .get(&key)
            .map_or((mod_revision, 1), |found| (found.create_revision, found.version + 1));
        self.state.insert(key, Found { value, mod_revision, create_revision, version });
        true
    }
}

/// Generates `n` writes with unknown outcomes, followed by results that force the checker to search
/// the subsets and orderings of those writes.
fn undecidable(n: u64) -> History {
    let mut operations = Vec::new();
    let mut add = |(call, ret): (u64, u64), action: Action, outcome: Outcome| {
        let index = operations.len() as u64;
        operations.push(Operation {
            index,
            process: index,
            session: index,
            part: None,
            call,
            ret,
            action,
            outcome,
            level: None,
            seen: None,
        });
    };
    for at in 0..n {
        let (old, new) =
            (Some(Arc::from(format!("{}", at % 7))), Arc::from(format!("{}", (at * 3 + 1) % 11)));
        let action = match at % 2 {
            0 => Action::Write { key: "x".into(), value: new },
            _ => Action::Cas { key: "x".into(), old, new, swapped: None },
        };
        add((at, at), action, Outcome::Unknown("time-out".into()));
    }
    for at in 0..12 {
        let action =
            Action::Cas { key: "x".into(), old: Some("9".into()), new: "10".into(), swapped: Some(true) };
        add((1_000 + at * 10, 1_001 + at * 10), action, Outcome::Ok);
    }
    History { operations, ..History::default() }
}

#[test_tag::tag(slow)]
#[test]
fn the_verdict_is_unknown_when_a_search_hits_its_time_limit() {
    let options = Options { deadline: Duration::from_millis(100), ..Options::default() };
    let findings = check(&undecidable(40), &options);
    let note = findings.tiers["t2"].note.clone().unwrap_or_default();
    assert!(note.contains("time limit"), "{note}");
    assert_eq!(findings.verdict(), Verdict::Unknown, "{findings:?}");
}

#[test_tag::tag(slow)]
#[test]
fn the_verdict_is_unknown_when_a_search_hits_its_memory_limit() {
    let options =
        Options { memory_bytes_max: 1 << 20, deadline: Duration::from_secs(3600), ..Options::default() };
    let findings = check(&undecidable(40), &options);
    let note = findings.tiers["t2"].note.clone().unwrap_or_default();
    assert!(note.contains("memory"), "{note}");
    assert_eq!(findings.verdict(), Verdict::Unknown);
}

#[test_tag::tag(slow)]
#[test]
fn a_long_valid_history_has_no_violations() {
    let load = Load { operations: 20_000, clients: 8, keys: 20, unknown: 5, revisions: true };
    let findings = check(&generate(load), &Options::default());
    assert_eq!(findings.verdict(), Verdict::Ok, "{:?} {:?}", findings.tiers, findings.violations);
}
