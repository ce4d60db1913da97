//! Names and explains the violation in a counterexample.

use super::{
    WITNESS_MAX,
    lists::Inferred,
    op::{Op, Slot, ValueId, Values},
};
use crate::{
    effect::{self, Effect},
    index::{Index, Key},
    wellformed::phantom::intermediate_read,
};

/// Returns the anomaly and its explanation. Only the answers of the first [`WITNESS_MAX`] operations are examined,
/// because each takes a pass over all operations.
pub fn explain(
    index: &Index<'_>,
    keys: &[Key],
    ops: &[Op<'_>],
    values: &Values<'_>,
    inferred: &Inferred,
) -> (&'static str, String) {
    let explainer = Explainer { index, keys, ops, values };

    // An inferred requirement is not part of the operation's own answer, so it cannot be described as a read.
    let reads = || {
        let answered = ops.iter().take(WITNESS_MAX).filter(|op| !op.is_open());
        let reads = answered.flat_map(|op| required(op).into_iter().map(move |value| (op, value)));
        reads.filter(|(op, value)| !inferred.contains(&(op.at, *value)))
    };

    // The most specific explanation comes first. For example, a value that was never written also
    // passes the test for a future read.
    let phantom = reads().find_map(|(read, value)| explainer.phantom(read, value));
    phantom
        .or_else(|| reads().find_map(|(read, value)| explainer.future(read, value)))
        .or_else(|| reads().find_map(|(read, value)| explainer.stale(read, value)))
        .or_else(|| reads().find_map(|(read, value)| explainer.lost_update(read, value)))
        .unwrap_or_else(|| explainer.without_order())
}

/// Returns the values that the keys must hold for the operation to take effect.
fn required(op: &Op<'_>) -> Vec<ValueId> {
    let mut required = vec![];
    op.precondition.values(&mut |value| required.push(value));
    required
}

struct Explainer<'a> {
    index: &'a Index<'a>,
    keys: &'a [Key],
    ops: &'a [Op<'a>],
    values: &'a Values<'a>,
}

impl Explainer<'_> {
    fn name(&self, slot: Slot) -> &str {
        self.index.name(self.keys[slot as usize])
    }

    /// Returns the key that a value belongs to, and whether the value means that the key is
    /// missing.
    fn key_of(&self, value: ValueId) -> (Slot, bool) {
        let slot = self.values.slot(value);
        (slot, value == slot)
    }

    /// Returns whether the operation could have written the value. Any append to the same list
    /// counts.
    fn writes(&self, op: &Op<'_>, value: ValueId) -> bool {
        let slot = self.values.slot(value);
        let mut found = op.update.appends(&|own| own == slot);
        op.update.values(&mut |own| found |= own == value);
        found
    }

    /// If the operation writes a different value to the key that `value` belongs to, returns that value.
    fn replacement(&self, op: &Op<'_>, value: ValueId) -> Option<ValueId> {
        let mut found = None;
        op.update.values(&mut |own| {
            if own != value && self.values.slot(own) == self.values.slot(value) {
                found = Some(own);
            }
        });
        found
    }

    /// Detects a read of a value that no operation left in the key.
    fn phantom(&self, read: &Op<'_>, value: ValueId) -> Option<(&'static str, String)> {
        let (slot, is_absent) = self.key_of(value);
        let is_written = self.ops.iter().any(|op| op.at != read.at && self.writes(op, value));
        if is_absent || is_written {
            return None;
        }

        let value = self.values.text(value);
        let key = self.name(slot);
        let unwritten =
            || ("phantom-read", format!("{value} was read from {key:?}, but had not been written"));
        Some(self.intermediate(read, key, &value).unwrap_or_else(unwritten))
    }

    /// Detects a read of a value that its own transaction replaced. The search knows only each transaction's last write
    /// to a key, so this looks at the history. The value is `quoted` as [`Values::text`] returns it.
    fn intermediate(&self, read: &Op<'_>, key: &str, quoted: &str) -> Option<(&'static str, String)> {
        let mut why = None;
        for (at, writer) in self.index.history.operations.iter().enumerate() {
            let may_be_writer = at != read.at as usize && effect::effect(writer) != Effect::None;
            effect::intermediate(&writer.action, |own, value| {
                if may_be_writer && **own == *key && format!("{value:?}") == quoted {
                    why = Some(intermediate_read(value, key, writer.index));
                }
            });
        }
        Some(("G1b", why?))
    }

    /// Detects a read that returned before the value was written.
    fn future(&self, read: &Op<'_>, value: ValueId) -> Option<(&'static str, String)> {
        let (slot, is_absent) = self.key_of(value);
        if is_absent || self.ops.iter().any(|op| self.writes(op, value) && op.call <= read.ret) {
            return None;
        }
        let (value, key) = (self.values.text(value), self.name(slot));
        Some(("future-read", format!("{value} was read from {key:?} before its write began")))
    }

    /// Detects a read of a value that had been overwritten before the read began and was not
    /// restored.
    fn stale(&self, read: &Op<'_>, value: ValueId) -> Option<(&'static str, String)> {
        let writers = self.ops.iter().filter(|op| self.writes(op, value) && op.at != read.at);
        let written = writers.map(|writer| writer.ret).max();

        // The value is certainly gone only if its replacement began after all of its writes had returned.
        let newer = self.ops.iter().filter_map(|op| {
            let new = self.replacement(op, value)?;
            let is_last = op.ret < read.call && written.is_none_or(|written| written < op.call);
            is_last.then_some((op, new))
        });
        let (newer, new) = newer.max_by_key(|(op, _)| op.ret)?;

        let ms = (read.call - newer.ret) as f64 / 1e6;
        let (slot, is_delete) = self.key_of(new);
        let key = self.name(slot);
        let change = if is_delete {
            format!("the deletion of {key:?}")
        } else {
            format!("the write of {} to {key:?}", self.values.text(new))
        };
        let value = self.values.text(value);
        let why =
            format!("{value} was read by an operation called {ms:.3} ms after {change} was acknowledged");

        let anomaly = if read.is_pure() { "stale-read" } else { "lost-update" };
        Some((anomaly, why))
    }

    /// Detects two operations that both replaced a value that was written only once.
    fn lost_update(&self, op: &Op<'_>, value: ValueId) -> Option<(&'static str, String)> {
        let replaces = |op: &Op<'_>| {
            !op.is_open() && self.replacement(op, value).is_some() && required(op).contains(&value)
        };
        if !replaces(op) {
            return None;
        }

        let is_replaced_again = self.ops.iter().any(|other| other.at != op.at && replaces(other));

        // A key can be missing from the start, which counts as one write of that value.
        let (slot, is_absent) = self.key_of(value);
        let written = self.ops.iter().filter(|op| self.writes(op, value)).count() + usize::from(is_absent);
        if !is_replaced_again || written > 1 {
            return None;
        }

        let value = self.values.text(value);
        let key = self.name(slot);
        let why = format!("two operations replaced {value} in {key:?}, but it was written only once");
        Some(("lost-update", why))
    }

    fn without_order(&self) -> (&'static str, String) {
        if let [key] = self.keys {
            let last = self.ops.iter().filter(|op| !op.is_open()).max_by_key(|op| op.ret);
            let last = last.map_or(0, |op| self.index.history.operations[op.at as usize].index);
            let why = format!(
                "no order of these operations on {:?} respects real time and explains every answer up to the \
                 end of operation {last}",
                self.index.name(*key)
            );
            return ("non-linearizable", why);
        }

        let why = "no order of these operations respects real time and explains their reads across all keys";
        ("non-serializable", why.to_owned())
    }
}
