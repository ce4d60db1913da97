//! Checks the origin of every value that was observed.
//!
//! Some operation must have written the value. That operation must not have failed, and its call
//! must precede the end of the read. An operation with an unknown outcome may be the writer. If it is a
//! transaction, it must not have replaced the value in a later step.

use std::collections::{BTreeSet, HashMap, HashSet};

use quorate_types::Revision;

use super::{TIER, creators::Creators};
use crate::{
    effect::{self, Change, Effect, Observed},
    history::{Delivery, DeliveryKind, Event, Nanos, Operation},
    index::{Index, Key},
    verdict::{Findings, Violation},
};

/// The operations that may have written a value.
#[derive(Clone, Copy, Default)]
struct Origin {
    /// Call time and index of the earliest operation that could have written the value.
    possible: Option<(Nanos, u64)>,
    /// An operation that would have written the value, but failed.
    failed: Option<u64>,
    /// Whether an operation that could have written the value has left it in the key.
    is_left: bool,
}

/// A value observed by a read or a watch.
#[derive(Clone, Copy)]
struct Observation<'a> {
    key: Key,
    value: &'a str,
    mod_revision: Revision,
    at: Nanos,
    /// The read; `None` for a watch.
    by: Option<&'a Operation>,
}

/// Reports values that no operation wrote, that only failed operations wrote, that their own transaction
/// replaced, or that were read before they were written. O(n).
pub fn check(index: &Index<'_>, findings: &mut Findings) {
    let creators = Creators::new(index);
    visit_observations(index, |observation, origin| {
        let Observation { key, value, mod_revision, by, .. } = observation;
        let violation = judge(index, observation, origin);
        if let Some(violation) = violation.or_else(|| creators.judge(by?, key, value, mod_revision)) {
            findings.violated(violation);
        }
    });
}

/// Returns the values that pass only because the store may have held them before the history began.
pub fn predating<'a>(index: &Index<'a>) -> BTreeSet<(Key, &'a str)> {
    let mut values = BTreeSet::new();
    if index.has_past() {
        visit_observations(index, |observation, origin| {
            let is_written = origin.possible.is_some_and(|(call, _)| call <= observation.at);
            if !is_written && index.is_known(observation.key) && may_predate_history(index, observation) {
                values.insert((observation.key, observation.value));
            }
        });
    }
    values
}

/// Calls `visit` for each value, or each element of a list, that a read or a watch observed.
fn visit_observations<'a>(index: &Index<'a>, mut visit: impl FnMut(Observation<'a>, Origin)) {
    let origins = origins(index);
    let mut check = |observation: Observation<'a>| {
        let is_list = index.lists[observation.key as usize];
        let texts =
            if is_list { effect::elements(observation.value).collect() } else { vec![observation.value] };

        // A list's modification revision does not say when its earlier elements were written, so ignore it.
        let mod_revision = if is_list { 0 } else { observation.mod_revision };
        for value in texts {
            let origin = origins.get(&(observation.key, value)).copied().unwrap_or_default();
            visit(Observation { value, mod_revision, ..observation }, origin);
        }
    };

    for operation in &index.history.operations {
        effect::observed(operation, |key, observed| {
            let (value, mod_revision) = match observed {
                Observed::Found(found) => (&*found.value, found.mod_revision),
                Observed::Value(value) | Observed::Element(value) => (&**value, 0),
            };
            let key = index.key(key);
            check(Observation { key, value, mod_revision, at: operation.ret, by: Some(operation) });
        });
    }

    for delivery in &index.history.deliveries {
        check_events(index, delivery, &mut check);
    }
}

fn check_events<'a>(index: &Index<'a>, delivery: &'a Delivery, check: &mut impl FnMut(Observation<'a>)) {
    let DeliveryKind::Events(events) = &delivery.kind else { return };
    let mut check = |event: &'a Event, value: &'a str, mod_revision: Revision| {
        let key = index.key(&event.key);
        check(Observation { key, value, mod_revision, at: delivery.at, by: None });
    };

    for event in events {
        if let Some(value) = &event.value {
            check(event, value, event.revision);
        }
        if let Some(Some(value)) = &event.previous {
            // The event does not contain the revision of the previous value.
            check(event, value, 0);
        }
    }
}

fn origins<'a>(index: &Index<'a>) -> HashMap<(Key, &'a str), Origin> {
    let mut origins: HashMap<(Key, &str), Origin> = HashMap::new();
    for operation in &index.history.operations {
        let is_possible = effect::effect(operation) != Effect::None;
        let mut replaced = HashSet::new();
        effect::intermediate(&operation.action, |key, value| {
            replaced.insert((index.key(key), &**value));
        });

        effect::changes(&operation.action, |key, change| {
            let key = index.key(key);
            let mut add = |value: &'a str| {
                let origin = origins.entry((key, value)).or_default();
                if is_possible {
                    // The earliest call counts, because a read is too early only if it precedes every writer.
                    let this = (operation.call, operation.index);
                    origin.possible = Some(origin.possible.map_or(this, |known| known.min(this)));
                    origin.is_left |= !replaced.contains(&(key, value));
                } else {
                    origin.failed = Some(operation.index);
                }
            };

            match change {
                Change::Set(value) if index.lists[key as usize] => effect::elements(value).for_each(add),
                Change::Set(value) | Change::Append(value) => add(value),
                Change::Delete => {}
            }
        });
    }
    origins
}

fn judge(index: &Index<'_>, observation: Observation<'_>, origin: Origin) -> Option<Violation> {
    let Observation { key, value, at, by, .. } = observation;
    let name = index.name(key);
    let observed = if by.is_some() { "read" } else { "delivered by a watch" };

    // A transaction may see its own intermediate values, and a watch reports each step.
    let is_visible = || origin.is_left || by.is_none_or(|reader| writes(reader, name, value));

    let (anomaly, why, writer) = match (origin.possible, origin.failed) {
        (Some((call, _)), _) if call <= at && is_visible() => return None,
        _ if may_predate_history(index, observation) => return None,
        (Some((call, writer)), _) if call <= at => {
            ("G1b", intermediate_read(value, name, writer), Some(writer))
        }
        (Some((call, writer)), _) => {
            let early = (call - at) as f64 / 1e6;
            let why = format!("{value:?} in {name:?} was {observed} {early:.3} ms before its write began");
            ("future-read", why, Some(writer))
        }
        (None, Some(writer)) => {
            let why = format!("{value:?} in {name:?} was {observed}, but its write was not applied");
            ("aborted-read", why, Some(writer))
        }
        // A client outside the history may have written the key.
        (None, None) if !index.is_known(key) => return None,
        (None, None) => {
            ("phantom-read", format!("{value:?} in {name:?} was {observed}, but never written"), None)
        }
    };

    let operations = by.map(|operation| operation.index).into_iter().chain(writer).collect();
    let level = by.and_then(|operation| operation.level).map(|level| level.name());
    Some(Violation { tier: TIER, anomaly, level, why, operations })
}

fn writes(operation: &Operation, key: &str, value: &str) -> bool {
    let mut is_written = false;
    effect::changes(&operation.action, |own, change| {
        is_written |= **own == *key && matches!(change, Change::Set(own) if **own == *value);
    });
    is_written
}

/// Explains the anomaly `G1b` on a register.
pub fn intermediate_read(value: &str, key: &str, writer: u64) -> String {
    format!("{value:?} in {key:?} was read, but operation {writer} replaced it before it committed")
}

/// Returns whether the value may predate the history. Values without a revision, such as those from
/// comparisons, may predate it unless the store is known to have started empty.
fn may_predate_history(index: &Index<'_>, observation: Observation<'_>) -> bool {
    match observation.mod_revision {
        0 => index.has_past(),
        revision => index.is_older(revision),
    }
}
