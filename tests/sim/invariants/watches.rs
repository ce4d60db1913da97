//! Watches deliver every event for their keys once, in order, with all events of a revision together
//! (the guarantees of etcd's watch: ordered, unique, reliable, atomic, resumable).

use quorate_store::state::Event;
use quorate_types::{KeyRange, KeyValue, Limits, Range, Revision, WatchEvent};

use super::replay::Replayed;
use crate::workload::{History, Watched};

/// A common representation of delivered and committed events.
struct Change {
    key: Vec<u8>,
    value: Vec<u8>,
    deleted: bool,
    /// Value and revision of the previous pair.
    prev: Option<(Vec<u8>, Revision)>,
}

impl Change {
    fn delivered(event: &WatchEvent) -> Change {
        let (key, value) = (event.kv.key.to_vec(), event.kv.value.to_vec());
        Change { key, value, deleted: event.deleted, prev: event.prev_kv.as_ref().map(pair) }
    }

    fn happened(event: &Event, prev: Option<KeyValue>) -> Change {
        let (key, value) = (event.kv.key.to_vec(), event.kv.value.to_vec());
        Change { key, value, deleted: event.deleted, prev: prev.as_ref().map(pair) }
    }
}

fn pair(kv: &KeyValue) -> (Vec<u8>, Revision) {
    (kv.value.to_vec(), kv.mod_revision)
}

/// Whether the delivered events of a revision match the committed ones. A previous pair may be
/// missing if it was compacted.
fn agrees(
    delivered: &(Revision, Vec<Change>),
    happened: &(Revision, Vec<Change>),
    compacted: Revision,
) -> bool {
    let same = |delivered: &Change, happened: &Change| {
        let gone = delivered.prev.is_none() && happened.prev.as_ref().is_some_and(|(_, at)| *at < compacted);
        (&delivered.key, &delivered.value, delivered.deleted)
            == (&happened.key, &happened.value, happened.deleted)
            && (delivered.prev == happened.prev || gone)
    };
    delivered.0 == happened.0
        && delivered.1.len() == happened.1.len()
        && delivered.1.iter().zip(&happened.1).all(|(delivered, happened)| same(delivered, happened))
}

pub fn check(history: &History, replayed: &Replayed) -> Vec<String> {
    history.watched.iter().filter_map(|watched| differs(watched, replayed)).collect()
}

fn differs(watched: &Watched, replayed: &Replayed) -> Option<String> {
    // The watch was never created.
    if watched.from == 0 {
        return None;
    }
    let delivered: Vec<(Revision, Vec<Change>)> = watched
        .events
        .iter()
        .map(|(revision, events)| (*revision, events.iter().map(Change::delivered).collect()))
        .collect();
    let happened = happened(watched, replayed);
    let differs = |(delivered, happened): (&_, &_)| !agrees(delivered, happened, replayed.compacted);
    let at = delivered.iter().zip(&happened).position(differs);
    let at =
        at.or_else(|| (delivered.len() != happened.len()).then_some(delivered.len().min(happened.len())))?;
    let show = |changes: &[(Revision, Vec<Change>)]| match changes.get(at) {
        None => "nothing".to_owned(),
        Some((revision, changes)) => {
            let keys = changes.iter().map(|change| {
                let prev = change.prev.as_ref().map_or(0, |(_, revision)| *revision);
                format!("{} (previous revision {prev})", String::from_utf8_lossy(&change.key))
            });
            format!("revision {revision} with keys {:?}", keys.collect::<Vec<_>>())
        }
    };
    Some(format!(
        "{} (revisions {} to {}): delivered {}, expected {}",
        watched.name,
        watched.from,
        watched.until,
        show(&delivered),
        show(&happened)
    ))
}

fn happened(watched: &Watched, replayed: &Replayed) -> Vec<(Revision, Vec<Change>)> {
    let mut happened = Vec::new();
    if watched.from > watched.until {
        return happened;
    }
    for (revision, events) in replayed.events.range(watched.from..=watched.until) {
        let changes: Vec<Change> = events
            .iter()
            .filter(|event| watched.watch.keys.contains(&event.kv.key))
            .map(|event| Change::happened(event, before(event, watched, replayed)))
            .collect();
        if !changes.is_empty() {
            happened.push((*revision, changes));
        }
    }
    happened
}

/// The pair that an event replaced or deleted, or `None` if the watch did not set `prev_kv`.
fn before(event: &Event, watched: &Watched, replayed: &Replayed) -> Option<KeyValue> {
    let revision =
        event.kv.mod_revision.checked_sub(1).filter(|before| watched.watch.prev_kv && *before > 0)?;
    let range = Range { revision, ..Range::new(KeyRange::key(event.kv.key.clone())) };
    let (found, _) = replayed.state.range(&range, &Limits::default()).ok()?;
    found.kvs.into_iter().next()
}
