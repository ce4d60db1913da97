//! Operations and values as the search sees them. They belong to a projection: the part of a history
//! that concerns one key or one group of keys.

use std::collections::{HashMap, HashSet};

use super::{
    machine::Machine,
    state::{StateId, States},
};
use crate::{effect, history::Nanos};

/// Position of a key in its projection.
pub type Slot = u32;

/// Id of a value. Values of different keys have different ids. If a key is missing or its list is empty, the
/// id is the key's [`Slot`].
pub type ValueId = u32;

/// The value of a missing key in a single-key projection.
pub const ABSENT: ValueId = 0;

/// The return time of an operation whose outcome is unknown.
pub const NEVER: Nanos = Nanos::MAX;

/// The number of elements, from the end of a list, that an explanation shows.
const ELEMENTS_SHOWN: usize = 12;

/// An element of a key's value. A plain value consists of a single element.
pub type Element<'a> = (Slot, &'a str);

#[derive(Clone, Debug, PartialEq)]
pub struct Op<'a> {
    /// Position of the operation in the history.
    pub at: u32,
    pub call: Nanos,
    /// Latest time at which the operation could have taken effect. [`NEVER`] if it may not have
    /// taken effect at all.
    pub ret: Nanos,
    /// Position of another operation whose answer proves that this one took effect.
    pub shown_by: Option<u32>,
    pub precondition: Precondition,
    pub update: Update<'a>,
}

/// A condition on the values of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Precondition {
    Any,
    /// The key currently holds this value. The value's id identifies the key.
    Is(ValueId),
    Exists(Slot),
    /// Never holds: the operation contradicts itself.
    Never,
    All(Vec<Precondition>),
    /// At least one of these does not hold.
    NotAll(Vec<Precondition>),
}

/// A change to the values of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Update<'a> {
    Keep,
    /// Sets the key to this value. The value's id identifies the key.
    Set(ValueId),
    Append(Slot, Vec<&'a str>),
    /// Changes to different keys.
    All(Vec<Update<'a>>),
}

impl Op<'_> {
    /// Returns whether the operation changes nothing.
    pub fn is_pure(&self) -> bool {
        matches!(self.update, Update::Keep)
    }

    /// Returns whether the operation is open: its outcome is unknown, so it may take effect at any
    /// time after its call, or never.
    pub fn is_open(&self) -> bool {
        self.ret == NEVER
    }

    /// Returns the operation without its precondition. That can only add valid orders.
    pub fn unconditional(&self) -> Self {
        Op { precondition: Precondition::Any, update: self.update.clone(), ..*self }
    }
}

impl Precondition {
    pub fn holds(&self, state: StateId, values: &Values<'_>) -> bool {
        let all = |preconditions: &[Precondition]| {
            preconditions.iter().all(|precondition| precondition.holds(state, values))
        };
        match self {
            Precondition::Any => true,
            Precondition::Is(value) => values.current(state, values.slot(*value)) == *value,
            Precondition::Exists(slot) => values.current(state, *slot) != *slot,
            Precondition::Never => false,
            Precondition::All(preconditions) => all(preconditions),
            Precondition::NotAll(preconditions) => !all(preconditions),
        }
    }

    /// Returns whether the precondition consists only of equality tests. If this is true of all
    /// operations, an open write whose value no operation requires can be left out of any order.
    pub fn is_positive(&self) -> bool {
        match self {
            Precondition::Any | Precondition::Is(_) | Precondition::Never => true,
            Precondition::Exists(_) | Precondition::NotAll(_) => false,
            Precondition::All(preconditions) => preconditions.iter().all(Precondition::is_positive),
        }
    }

    /// Calls `visit` for each value that the precondition requires.
    pub fn values(&self, visit: &mut impl FnMut(ValueId)) {
        match self {
            Precondition::Is(value) => visit(*value),
            Precondition::All(preconditions) => {
                preconditions.iter().for_each(|precondition| precondition.values(visit))
            }
            _ => {}
        }
    }

    pub fn and(self, other: Precondition) -> Precondition {
        match (self, other) {
            (Precondition::Any, precondition) | (precondition, Precondition::Any) => precondition,
            (Precondition::All(mut preconditions), precondition) => {
                preconditions.push(precondition);
                Precondition::All(preconditions)
            }
            (one, other) => Precondition::All(vec![one, other]),
        }
    }
}

impl<'a> Update<'a> {
    /// Calls `visit` for each value that the update sets.
    pub fn values(&self, visit: &mut impl FnMut(ValueId)) {
        match self {
            Update::Set(value) => visit(*value),
            Update::All(updates) => updates.iter().for_each(|update| update.values(visit)),
            Update::Keep | Update::Append(..) => {}
        }
    }

    /// Calls `visit` for each element that the update sets or appends.
    pub fn elements(&self, values: &Values<'a>, visit: &mut impl FnMut(Element<'a>)) {
        match self {
            Update::Keep => {}
            Update::Set(value) => values.elements(*value).for_each(visit),
            Update::Append(slot, elements) => elements.iter().for_each(|element| visit((*slot, *element))),
            Update::All(updates) => updates.iter().for_each(|update| update.elements(values, visit)),
        }
    }

    /// Returns whether the update appends to a list whose key satisfies the predicate `of`.
    pub fn appends(&self, of: &impl Fn(Slot) -> bool) -> bool {
        match self {
            Update::Keep | Update::Set(_) => false,
            Update::Append(slot, _) => of(*slot),
            Update::All(updates) => updates.iter().any(|update| update.appends(of)),
        }
    }

    /// Combines this update with an update to another key.
    pub fn and(self, other: Update<'a>) -> Update<'a> {
        match (self, other) {
            (Update::Keep, update) | (update, Update::Keep) => update,
            (Update::All(mut updates), update) => {
                updates.push(update);
                Update::All(updates)
            }
            (one, other) => Update::All(vec![one, other]),
        }
    }
}

/// The values of the keys of a projection. A value is a sequence of elements: a single one for a
/// plain value, any number for a list.
#[derive(Debug)]
pub struct Values<'a> {
    /// For each key, whether its values are lists.
    lists: Vec<bool>,
    next: HashMap<(ValueId, &'a str), ValueId>,
    /// All values, except the placeholders that represent missing keys.
    known: Vec<Value<'a>>,
    states: States,
}

#[derive(Clone, Copy, Debug)]
struct Value<'a> {
    slot: Slot,
    /// The value without its last element.
    before: ValueId,
    last: &'a str,
}

impl<'a> Values<'a> {
    /// Creates a table in which all keys are missing. `lists` says which of them hold lists.
    pub fn new(lists: Vec<bool>) -> Self {
        let states = States::new(lists.len());
        Values { lists, next: HashMap::new(), known: vec![], states }
    }

    /// Returns the number of keys.
    pub fn keys(&self) -> usize {
        self.lists.len()
    }

    /// Returns the number of values, which is above all their ids.
    pub fn count(&self) -> usize {
        self.lists.len() + self.known.len()
    }

    /// Returns the state in which no key exists.
    pub fn nothing(&mut self) -> StateId {
        self.states.first()
    }

    /// Returns the value that a key has in a state.
    pub fn current(&self, state: StateId, slot: Slot) -> ValueId {
        self.states.get(state, slot)
    }

    fn get(&self, value: ValueId) -> Option<Value<'a>> {
        self.known.get((value as usize).checked_sub(self.lists.len())?).copied()
    }

    /// Returns the key to which a value belongs.
    pub fn slot(&self, value: ValueId) -> Slot {
        match self.lists.len() {
            1 => 0,
            _ => self.get(value).map_or(value, |value| value.slot),
        }
    }

    pub fn push(&mut self, before: ValueId, last: &'a str) -> ValueId {
        if let Some(known) = self.next.get(&(before, last)) {
            return *known;
        }
        let id = self.count() as ValueId;
        self.known.push(Value { slot: self.slot(before), before, last });
        self.next.insert((before, last), id);
        id
    }

    /// Returns the id of `text` as a value of the key at `slot`.
    pub fn of_text(&mut self, slot: Slot, text: &'a str) -> ValueId {
        if self.lists[slot as usize] {
            self.of_list(slot, effect::elements(text))
        } else {
            self.push(slot, text)
        }
    }

    pub fn of_list(&mut self, slot: Slot, elements: impl Iterator<Item = &'a str>) -> ValueId {
        elements.fold(slot, |list, element| self.push(list, element))
    }

    /// Returns the elements of a value in reverse order.
    pub fn elements(&self, value: ValueId) -> impl Iterator<Item = Element<'a>> {
        let values = std::iter::successors(self.get(value), |value| self.get(value.before));
        values.map(|value| (value.slot, value.last))
    }

    /// Returns whether, in `state`, the element is part of its key's value.
    pub fn has(&self, state: StateId, element: Element<'a>) -> bool {
        self.elements(self.current(state, element.0)).any(|own| own == element)
    }

    /// Removes `element` from the end of the value. Returns `None` if the value does not end with it.
    pub fn pop(&self, value: ValueId, element: &str) -> Option<ValueId> {
        self.get(value).filter(|value| value.last == element).map(|value| value.before)
    }

    /// Removes all trailing elements that are in `ends`.
    pub fn without_end(&self, mut value: ValueId, ends: &HashSet<Element<'_>>) -> ValueId {
        while let Some(last) = self.get(value).filter(|value| ends.contains(&(value.slot, value.last))) {
            value = last.before;
        }
        value
    }

    fn apply(&mut self, state: StateId, update: &Update<'a>) -> StateId {
        match update {
            Update::Keep => state,
            Update::Set(value) => self.states.set(state, self.slot(*value), *value),
            Update::Append(slot, elements) => {
                let list = self.current(state, *slot);
                let list = elements.iter().fold(list, |list, element| self.push(list, element));
                self.states.set(state, *slot, list)
            }
            Update::All(updates) => updates.iter().fold(state, |state, update| self.apply(state, update)),
        }
    }

    pub fn text(&self, value: ValueId) -> String {
        let mut elements: Vec<&str> = self.elements(value).map(|(_, element)| element).collect();
        if elements.is_empty() {
            return "nothing".to_owned();
        }

        if elements.len() > ELEMENTS_SHOWN {
            elements.truncate(ELEMENTS_SHOWN);
            elements.push("…");
        }

        elements.reverse();
        format!("{:?}", elements.join(" "))
    }
}

impl<'a> Machine<'a> for Values<'a> {
    fn step(&mut self, state: StateId, op: &Op<'a>) -> Option<StateId> {
        op.precondition.holds(state, self).then(|| self.apply(state, &op.update))
    }

    fn replaced(&self, state: StateId, value: ValueId) -> ValueId {
        self.current(state, self.slot(value))
    }

    fn bytes(&self) -> u64 {
        self.states.bytes()
    }
}
