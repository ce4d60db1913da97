//! Turns the appends to a list into writes of known values, so that the search need not try their orders.
//!
//! If a list only grows and its elements are unique, its longest read shows the order of all appends before that read.
//! Such an append can take effect only on the list that precedes its element there. Every other append comes after all
//! reads, so it leaves a value that no operation requires.

use std::collections::{HashMap, HashSet};

use super::op::{Op, Precondition, Slot, Update, ValueId, Values};

/// The requirements that rest on the longest read, as positions of operations with values: those that [`pin_appends`]
/// added, and the reads of another order. The operation alone does not explain why they fail.
pub type Inferred = HashSet<(u32, ValueId)>;

/// Rewrites the appends to the lists that only grow. The operations have a valid order afterwards if and only if they
/// had one before.
pub fn pin_appends<'a>(ops: &mut [Op<'a>], values: &mut Values<'a>) -> Inferred {
    let mut inferred = Inferred::new();
    let lists = growing_lists(ops, values);
    if lists.is_empty() {
        return inferred;
    }

    for op in ops {
        // A read that contradicts the longest one is a violation only together with it, so the witness needs both.
        op.precondition.values(&mut |value| {
            let longest = lists.get(&values.slot(value));
            if let Some(longest) = longest.filter(|longest| longest.has_other_order(value, values)) {
                op.shown_by = Some(longest.reader);
                inferred.insert((op.at, value));
            }
        });

        // If an operation has read the list that it appends to, its own answer explains the requirement.
        let mut starts = Vec::new();
        pin(&mut op.update, &lists, values, &mut starts);
        for (start, reader) in starts {
            let mut is_required = false;
            op.precondition.values(&mut |value| is_required |= value == start);
            if !is_required {
                op.precondition = op.precondition.clone().and(Precondition::Is(start));
                op.shown_by = Some(reader);
                inferred.insert((op.at, start));
            }
        }
    }
    inferred
}

/// The longest read of a list.
struct Longest<'a> {
    value: ValueId,
    length: usize,
    /// The position of the operation that read it.
    reader: u32,
    /// For each element, the part of the list before it.
    before: HashMap<&'a str, ValueId>,
    /// All elements that were appended, also those that it lacks.
    appended: HashSet<&'a str>,
}

impl<'a> Longest<'a> {
    /// Returns whether `list` consists of appended elements, but is not the start of this read.
    fn has_other_order(&self, list: ValueId, values: &Values<'a>) -> bool {
        let Some((_, last)) = values.elements(list).next() else { return false };
        self.before.get(last).copied() != values.pop(list, last)
            && values.elements(list).all(|(_, element)| self.appended.contains(element))
    }
}

/// Returns the lists that change only by appends of unique elements.
fn growing_lists<'a>(ops: &[Op<'a>], values: &Values<'a>) -> HashMap<Slot, Longest<'a>> {
    // Other preconditions could depend on the appends that no read shows.
    let is_plain = |op: &Op<'_>| {
        if op.is_open() { op.precondition == Precondition::Any } else { op.precondition.is_positive() }
    };
    let mut lists = HashMap::new();
    if !ops.iter().any(|op| op.update.appends(&|_| true)) || !ops.iter().all(is_plain) {
        return lists;
    }

    // Reads show the order of appends only if nothing overwrites the list, and each element has one writer.
    let (mut elements, mut excluded) = (HashSet::new(), HashSet::new());
    for op in ops {
        op.update.values(&mut |value| {
            excluded.insert(values.slot(value));
        });
        op.update.elements(values, &mut |element| {
            if !elements.insert(element) {
                excluded.insert(element.0);
            }
        });
    }

    for (slot, element) in elements.into_iter().filter(|(slot, _)| !excluded.contains(slot)) {
        let longest = lists.entry(slot).or_insert_with(|| Longest {
            value: slot,
            length: 0,
            reader: 0,
            before: HashMap::new(),
            appended: HashSet::new(),
        });
        longest.appended.insert(element);
    }

    for op in ops {
        op.precondition.values(&mut |value| {
            let length = values.elements(value).count();
            let Some(longest) = lists.get_mut(&values.slot(value)) else { return };
            if longest.length < length {
                longest.value = value;
                longest.length = length;
                longest.reader = op.at;
            }
        });
    }

    // An append can take effect only on the part of the list that precedes its element.
    for longest in lists.values_mut() {
        let mut rest = longest.value;
        for (_, element) in values.elements(longest.value) {
            rest = values.pop(rest, element).unwrap_or(rest);
            longest.before.insert(element, rest);
        }
    }
    lists
}

/// Replaces the appends in `update`. Adds to `starts` each list that they must find, with the read that proves it.
fn pin<'a>(
    update: &mut Update<'a>,
    lists: &HashMap<Slot, Longest<'a>>,
    values: &mut Values<'a>,
    starts: &mut Vec<(ValueId, u32)>,
) {
    match update {
        Update::All(updates) => updates.iter_mut().for_each(|update| pin(update, lists, values, starts)),
        Update::Append(slot, elements) => {
            let Some(longest) = lists.get(slot) else { return };
            let start = elements.first().and_then(|first| longest.before.get(first)).copied();
            starts.extend(start.map(|start| (start, longest.reader)));

            let start = start.unwrap_or(longest.value);
            *update = Update::Set(elements.iter().fold(start, |list, element| values.push(list, element)));
        }
        Update::Keep | Update::Set(_) => {}
    }
}
