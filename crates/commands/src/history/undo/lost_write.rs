//! Finds out whether a transaction whose response was lost has been applied, and at which revision.

use quorate_types::{Error, KeyRange, Revision, Watch, WatchEvent};

use super::{plan::read_key, steps::Step};
use crate::{Source, history::events::Events};

/// What has become of a transaction.
pub enum Fate {
    /// It was applied at this revision.
    Applied(Revision),
    /// It has changed nothing so far.
    NotApplied,
    /// The history that would tell is compacted.
    Unknown,
}

/// Looks for the revision after `after`, and up to `last`, that has taken exactly these steps. They are sorted by key.
pub(super) async fn find(
    source: &Source,
    steps: &[Step],
    after: Revision,
    last: Revision,
) -> Result<Fate, Error> {
    match find_in_history(source, steps, after, last).await {
        Err(Error::Compacted { .. }) => find_in_keys(source, steps, last).await,
        fate => fate,
    }
}

async fn find_in_history(
    source: &Source,
    steps: &[Step],
    after: Revision,
    last: Revision,
) -> Result<Fate, Error> {
    let (Some(lowest), Some(highest)) = (steps.first(), steps.last()) else { return Ok(Fate::NotApplied) };
    let keys = KeyRange::interval(lowest.key.clone(), KeyRange::key(highest.key.clone()).end);
    let mut events = Events::new(source, Watch { start_revision: after + 1, ..Watch::new(keys) });

    let is_planned = |WatchEvent { deleted, kv, .. }: &WatchEvent| {
        let step = steps.binary_search_by(|step| step.key.cmp(&kv.key)).map(|index| &steps[index]);
        step.is_ok_and(|step| step.has_led_to((!deleted).then_some(kv)))
    };

    // A revision can arrive in several parts.
    let (mut revision, mut matches) = (0, 0);
    while let Some(part) = events.next_until(last).await? {
        if part.revision != revision {
            (revision, matches) = (part.revision, 0);
        }
        matches += part.events.iter().filter(|event| is_planned(event)).count();
        if matches == steps.len() {
            return Ok(Fate::Applied(revision));
        }
    }
    Ok(Fate::NotApplied)
}

/// A key that is still as planned shows that the transaction was not applied. A restored key has its revision.
async fn find_in_keys(source: &Source, steps: &[Step], last: Revision) -> Result<Fate, Error> {
    let mut fate = Fate::Unknown;
    for step in steps {
        match read_key(source, &step.key, 0).await? {
            Some(pair) if pair.mod_revision == step.mod_revision => return Ok(Fate::NotApplied),
            Some(pair) if step.has_led_to(Some(&pair)) && pair.mod_revision <= last => {
                fate = Fate::Applied(pair.mod_revision);
            }
            _ => {}
        }
    }
    Ok(fate)
}
