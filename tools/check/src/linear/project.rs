//! Splits a history into histories of single keys, or of groups of keys.
//!
//! Linearizability is local (Herlihy and Wing, 1990): a history is linearizable if and only if its
//! projection onto each object is. If every operation uses only one key, each key is an object. Keys
//! that transactions use together form one object ([`group`](super::group)).

use super::op::{NEVER, Op, Precondition, Slot, Update, Values};
use crate::{
    effect::{self, Effect},
    history::{Action, Condition, Expected, Found, Operation, Step, Text},
    index::{Index, Key},
};

/// The operations on a group of keys.
pub struct Projection<'a> {
    pub keys: Vec<Key>,
    /// The operations, in call order.
    pub ops: Vec<Op<'a>>,
    pub values: Values<'a>,
}

/// Returns the operations on each group of keys. Groups without operations are left out.
pub fn project<'a>(index: &Index<'a>, groups: Vec<Vec<Key>>) -> Vec<Projection<'a>> {
    let mut slots = vec![None; index.len()];
    for (at, keys) in groups.iter().enumerate() {
        for (slot, key) in (0..).zip(keys) {
            slots[*key as usize] = Some((at, slot));
        }
    }

    let new = |keys: Vec<Key>| {
        let lists = keys.iter().map(|key| index.lists[*key as usize]).collect();
        Projection { keys, ops: vec![], values: Values::new(lists) }
    };
    let mut projector = Projector { index, slots, projections: groups.into_iter().map(new).collect() };

    // A refused operation constrains no order, and neither does a read without an answer. Reads at weak levels need not
    // respect real time, so the `levels` tier checks them.
    for (at, operation) in (0..).zip(&index.history.operations) {
        let is_refused = !operation.is_ok() && !operation.is_unknown();
        let has_no_effect = operation.is_unknown() && effect::effect(operation) == Effect::None;
        if !is_refused && !has_no_effect && index.is_real_time(operation) {
            projector.add(at, operation);
        }
    }

    let mut projections = projector.projections;
    for projection in &mut projections {
        // An operation that may not have taken effect matters only if it changes something.
        projection.ops.retain(|op| !op.is_open() || !op.is_pure());
        projection.ops.sort_by_key(|op| op.call);
    }

    projections.retain(|projection| !projection.ops.is_empty());
    projections
}

struct Projector<'a, 'b> {
    index: &'b Index<'a>,
    /// For each key, its projection and its position there. `None` for keys that are left out.
    slots: Vec<Option<(usize, Slot)>>,
    projections: Vec<Projection<'a>>,
}

impl<'a> Projector<'a, '_> {
    fn add(&mut self, at: u32, operation: &'a Operation) {
        let ret = if operation.is_ok() { operation.ret } else { NEVER };
        let op = Op {
            at,
            call: operation.call,
            ret,
            shown_by: None,
            precondition: Precondition::Any,
            update: Update::Keep,
        };

        match &operation.action {
            Action::Read { key, found: Some(found) } => self.push(op, key, |values, slot| {
                (read_precondition(values, slot, found.as_ref()), Update::Keep)
            }),
            Action::Range { prefix, found: Some(found) } => self.range(&op, prefix, found),
            Action::Write { key, value } | Action::Guarded { key, value, done: Some(true) | None, .. } => {
                self.push(op, key, |values, slot| {
                    (Precondition::Any, Update::Set(values.of_text(slot, value)))
                });
            }
            Action::Attach { key, value, .. } => {
                // Model the end of the lease as one deletion that may happen at any later time, or never.
                let end = Op { ret: NEVER, ..op.clone() };
                self.push(op, key, |values, slot| {
                    (Precondition::Any, Update::Set(values.of_text(slot, value)))
                });
                self.push(end, key, |_, slot| (Precondition::Exists(slot), Update::Set(slot)));
            }
            Action::Delete { key, existed } => self.push(op, key, |_, slot| match existed {
                Some(true) => (Precondition::Exists(slot), Update::Set(slot)),
                Some(false) => (Precondition::Is(slot), Update::Keep),
                None => (Precondition::Any, Update::Set(slot)),
            }),
            Action::Cas { key, old, new, swapped } => self.push(op, key, |values, slot| {
                let old = old.as_ref().map_or(slot, |old| values.of_text(slot, old));
                match swapped {
                    Some(false) => (Precondition::NotAll(vec![Precondition::Is(old)]), Update::Keep),
                    _ => (Precondition::Is(old), Update::Set(values.of_text(slot, new))),
                }
            }),
            Action::Txn { when, applied: Some(false), .. } => self.refusal(op, when),
            Action::Txn { when, steps, .. } => self.transaction(&op, when, steps),
            _ => {}
        }
    }

    /// Returns the projection with this key, and the key's position there.
    fn locate(&mut self, key: Key) -> Option<(&mut Projection<'a>, Slot)> {
        let (projection, slot) = self.slots[key as usize]?;
        Some((&mut self.projections[projection], slot))
    }

    /// Adds an operation on one key.
    fn push(
        &mut self,
        op: Op<'a>,
        key: &Text,
        of: impl FnOnce(&mut Values<'a>, Slot) -> (Precondition, Update<'a>),
    ) {
        let key = self.index.key(key);
        if let Some((projection, slot)) = self.locate(key) {
            let (precondition, update) = of(&mut projection.values, slot);
            projection.ops.push(Op { precondition, update, ..op });
        }
    }

    /// Adds the part of a multi-key operation that concerns `key`.
    fn join(
        &mut self,
        op: &Op<'a>,
        key: Key,
        of: impl FnOnce(&mut Values<'a>, Slot) -> (Precondition, Update<'a>),
    ) {
        let Some((projection, slot)) = self.locate(key) else { return };
        let (precondition, update) = of(&mut projection.values, slot);
        if precondition == Precondition::Any && update == Update::Keep {
            return;
        }

        // The parts that fall into one projection must take effect at the same instant, so they form one operation.
        let joined = match projection.ops.pop_if(|last| last.at == op.at) {
            Some(last) => {
                let precondition = last.precondition.and(precondition);
                Op { precondition, update: last.update.and(update), ..op.clone() }
            }
            None => Op { precondition, update, ..op.clone() },
        };
        projection.ops.push(joined);
    }

    fn range(&mut self, op: &Op<'a>, prefix: &str, found: &'a [(Text, Found)]) {
        let index = self.index;
        for (key, found) in index.in_range(prefix, found) {
            self.join(op, key, |values, slot| (read_precondition(values, slot, found), Update::Keep));
        }
    }

    fn transaction(&mut self, op: &Op<'a>, when: &'a [Condition], steps: &'a [Step]) {
        let index = self.index;
        let mut keys: Vec<Key> = when.iter().map(|condition| index.key(&condition.key)).collect();
        keys.extend(steps.iter().map(|step| index.key(step_key(step))));
        keys.sort_unstable();
        keys.dedup();

        // The steps on one key depend on each other, because a read sees the transaction's earlier writes.
        for key in keys {
            let own = |name: &Text| index.key(name) == key;
            self.join(op, key, |values, slot| {
                let when = when.iter().filter(|condition| own(&condition.key));
                let start = when.fold(Precondition::Any, |all, condition| {
                    all.and(condition_precondition(values, slot, &condition.expected))
                });

                let steps = steps.iter().filter(|step| own(step_key(step)));
                steps.fold((start, Update::Keep), |(precondition, update), step| {
                    then(values, slot, precondition, update, step)
                })
            });
        }
    }

    /// Adds a transaction whose conditions did not hold. The answer does not say which one failed,
    /// so it proves something only if all conditions refer to keys in the same projection.
    fn refusal(&mut self, op: Op<'a>, when: &'a [Condition]) {
        let slots = when.iter().map(|condition| self.slots[self.index.key(&condition.key) as usize]);
        let Some(slots) = slots.collect::<Option<Vec<(usize, Slot)>>>() else { return };
        let Some((projection, _)) = slots.first().copied() else { return };

        // The search tracks only values, so it cannot evaluate a condition on a revision.
        if slots.iter().any(|(other, _)| *other != projection) || when.iter().any(is_by_revision) {
            return;
        }

        let projection = &mut self.projections[projection];
        let precondition = |((_, slot), condition): (&(usize, Slot), &'a Condition)| {
            condition_precondition(&mut projection.values, *slot, &condition.expected)
        };
        let precondition = Precondition::NotAll(slots.iter().zip(when).map(precondition).collect());
        projection.ops.push(Op { precondition, ..op });
    }
}

fn step_key(step: &Step) -> &Text {
    let (Step::Read(key, _) | Step::Write(key, _) | Step::List(key, _) | Step::Append(key, _)) = step;
    key
}

fn read_precondition<'a>(values: &mut Values<'a>, slot: Slot, found: Option<&'a Found>) -> Precondition {
    Precondition::Is(found.map_or(slot, |found| values.of_text(slot, &found.value)))
}

/// Returns whether the condition expects a non-zero revision. Revision 0 means that the key is missing.
fn is_by_revision(condition: &Condition) -> bool {
    matches!(condition.expected, Expected::ModRevision(revision) if revision > 0)
}

fn condition_precondition<'a>(values: &mut Values<'a>, slot: Slot, expected: &'a Expected) -> Precondition {
    match expected {
        Expected::Value(Some(value)) => Precondition::Is(values.of_text(slot, value)),
        Expected::Value(None) | Expected::ModRevision(0) => Precondition::Is(slot),
        // Only tier T1 can tell which value had this revision.
        Expected::ModRevision(_) => Precondition::Exists(slot),
    }
}

/// Folds the next step of a transaction into the precondition and update of its earlier steps.
fn then<'a>(
    values: &mut Values<'a>,
    slot: Slot,
    precondition: Precondition,
    update: Update<'a>,
    step: &'a Step,
) -> (Precondition, Update<'a>) {
    match step {
        Step::Read(_, None) | Step::List(_, None) => (precondition, update),
        Step::Read(_, Some(found)) => {
            let value = found.as_ref().map_or(slot, |found| values.of_text(slot, &found.value));
            (precondition.and(precondition_of(values, value, &update)), update)
        }
        Step::List(_, Some(list)) => {
            let value = values.of_list(slot, list.iter().map(|element| &**element));
            (precondition.and(precondition_of(values, value, &update)), update)
        }
        Step::Write(_, value) => (precondition, Update::Set(values.of_text(slot, value))),
        Step::Append(_, element) => {
            let update = match update {
                Update::Set(value) => Update::Set(values.push(value, element)),
                Update::Append(slot, mut elements) => {
                    elements.push(element);
                    Update::Append(slot, elements)
                }
                Update::Keep | Update::All(_) => Update::Append(slot, vec![element]),
            };
            (precondition, update)
        }
    }
}

/// Returns the precondition under which applying `update` leaves the key holding `value`.
fn precondition_of(values: &Values<'_>, value: u32, update: &Update<'_>) -> Precondition {
    match update {
        Update::Set(own) if *own == value => Precondition::Any,
        Update::Set(_) => Precondition::Never,
        Update::Append(_, elements) => {
            let before = elements.iter().rev().try_fold(value, |value, element| values.pop(value, element));
            before.map_or(Precondition::Never, Precondition::Is)
        }
        Update::Keep | Update::All(_) => Precondition::Is(value),
    }
}
