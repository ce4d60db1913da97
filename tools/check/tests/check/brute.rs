//! Decides linearizability by trying every order. Suitable for a handful of operations.

use std::collections::BTreeMap;

use quorate_check::{
    History,
    history::{Action, Condition, Expected, Found, Operation, Step, Text},
};
use quorate_types::Revision;

use super::store::{appended, elements};

/// The parts of the answers that an order of operations must explain.
#[derive(Clone, Copy)]
pub enum By<'a> {
    /// Only the values of the given key, or of all keys if `None`.
    Values(Option<&'a str>),
    /// All answers, with their revisions.
    Revisions,
}

#[derive(Clone)]
struct World {
    revision: Revision,
    state: BTreeMap<Text, Found>,
}

/// Returns whether some order of the operations respects real time and explains every answer.
/// Operations with unknown outcomes can be included or left out.
pub fn is_linearizable(history: &History, by: By<'_>) -> bool {
    let operations: Vec<&Operation> =
        history.operations.iter().filter(|operation| operation.is_ok() || operation.is_unknown()).collect();
    let world = World { revision: 1, state: BTreeMap::new() };
    extend(&operations, &mut vec![false; operations.len()], &world, by)
}

fn extend(operations: &[&Operation], placed: &mut [bool], world: &World, by: By<'_>) -> bool {
    let open = |at: usize| operations[at].is_unknown();
    let left = (0..operations.len()).filter(|at| !placed[*at]);
    let soonest = left.clone().filter(|at| !open(*at)).map(|at| operations[at].ret).min();
    let Some(soonest) = soonest else { return true };
    for at in left.collect::<Vec<_>>() {
        if operations[at].call > soonest {
            continue;
        }
        let Some(next) = apply(operations[at], world, by) else { continue };
        placed[at] = true;
        let found = extend(operations, placed, &next, by);
        placed[at] = false;
        if found {
            return true;
        }
    }
    false
}

/// Returns the state after the operation, or `None` if its answer contradicts the state.
fn apply(operation: &Operation, world: &World, by: By<'_>) -> Option<World> {
    let mut next = world.clone();
    let mut attempt = Attempt { world: &mut next, by, fits: true };
    let changed = attempt.perform(operation);
    let fits = attempt.fits;
    if changed {
        next.revision += 1;
    }
    let is_revision_right =
        operation.is_unknown() || matches!(by, By::Values(_)) || operation.revision() == next.revision;
    (fits && is_revision_right).then_some(next)
}

/// One operation, applied to a copy of the state.
struct Attempt<'a> {
    world: &'a mut World,
    by: By<'a>,
    /// Whether the answer is consistent with the state so far.
    fits: bool,
}

impl Attempt<'_> {
    fn sees(&self, key: &str) -> bool {
        match self.by {
            By::Values(own) => own.is_none_or(|own| own == key),
            By::Revisions => true,
        }
    }

    fn get(&self, key: &Text) -> Option<Found> {
        self.world.state.get(key).cloned()
    }

    fn check_found(&mut self, key: &Text, answer: &Option<Option<Found>>) {
        let (Some(answer), true) = (answer, self.sees(key)) else { return };
        let actual = self.get(key);
        self.fits &= match self.by {
            By::Values(_) => {
                actual.map(|found| found.value) == answer.as_ref().map(|found| found.value.clone())
            }
            By::Revisions => actual == *answer,
        };
    }

    fn check_bool(&mut self, key: &Text, answer: &Option<bool>, actual: bool) {
        self.fits &= answer.is_none_or(|answer| answer == actual) || !self.sees(key);
    }

    fn set(&mut self, key: &Text, value: &Text) {
        let revision = self.world.revision + 1;
        let (create_revision, version) =
            self.get(key).map_or((revision, 1), |found| (found.create_revision, found.version + 1));
        let found = Found { value: value.clone(), mod_revision: revision, create_revision, version };
        self.world.state.insert(key.clone(), found);
    }

    fn holds(&self, condition: &Condition) -> bool {
        let actual = self.get(&condition.key);
        match &condition.expected {
            Expected::Value(value) => actual.map(|found| found.value) == *value,
            Expected::ModRevision(revision) => actual.map_or(0, |found| found.mod_revision) == *revision,
        }
    }

    /// Applies the operation and checks its answer. Returns whether the state changed.
    fn perform(&mut self, operation: &Operation) -> bool {
        match &operation.action {
            Action::Read { key, found } => self.check_found(key, found),
            Action::Range { prefix, found: Some(found) } => {
                let mut keys: Vec<Text> = self.world.state.keys().cloned().collect();
                keys.extend(found.iter().map(|(key, _)| key.clone()));
                for key in keys.iter().filter(|key| key.starts_with(&**prefix)) {
                    let there = found.iter().find(|(name, _)| name == key).map(|(_, found)| found.clone());
                    self.check_found(key, &Some(there));
                }
            }
            Action::Write { key, value } => {
                self.set(key, value);
                return true;
            }
            Action::Delete { key, existed } => {
                let is = self.world.state.remove(key).is_some();
                self.check_bool(key, existed, is);
                return is;
            }
            Action::Cas { key, old, new, swapped } => {
                let is = self.get(key).map(|found| found.value) == *old;
                self.check_bool(key, swapped, is);
                if is {
                    self.set(key, new);
                }
                return is;
            }
            Action::Txn { when, steps, applied } => {
                return self.transaction(when, steps, *applied);
            }
            _ => {}
        }
        false
    }

    fn transaction(&mut self, when: &[Condition], steps: &[Step], applied: Option<bool>) -> bool {
        let holds = when.iter().all(|condition| self.holds(condition));
        self.fits &= applied.is_none_or(|applied| applied == holds);
        let mut changed = false;
        for step in steps.iter().filter(|_| holds) {
            match step {
                Step::Read(key, found) => self.check_found(key, found),
                Step::Write(key, value) => {
                    self.set(key, value);
                    changed = true;
                }
                Step::Append(key, element) => {
                    let text = appended(self.get(key).as_ref(), element);
                    self.set(key, &text);
                    changed = true;
                }
                Step::List(key, list) => {
                    let there = elements(self.get(key).as_ref());
                    self.fits &= list.as_ref().is_none_or(|list| *list == there) || !self.sees(key);
                }
            }
        }
        changed
    }
}
