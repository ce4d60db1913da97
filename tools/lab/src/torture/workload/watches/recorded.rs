//! Actors that watch the keys written by other parts of the workload. Each watch is deliberately closed from
//! time to time, and resumes after the last revision that it received.

use std::time::Duration;

use futures::StreamExt;
use quorate_check::history::{Delivery, DeliveryKind, Event, Text, text};
use quorate_types::{Error, KeyRange, Revision, Watch, WatchEvent, WatchUpdate};
use rand::RngExt;

use super::{
    ActorList, Part,
    actor::{Actor, bytes},
};

/// The parts whose keys are watched, each by one actor.
const WATCHED: [Part; 4] = [Part::Register, Part::Lease, Part::Txn, Part::Append];

pub fn add_actors(actors: &mut ActorList) {
    for part in WATCHED {
        actors.add(move |actor| watch(actor, part));
    }
}

/// A watch as the history records it. It can span several streams, because it resumes after each one ends.
struct RecordedWatch {
    id: u64,
    prefix: Text,
    /// The next revision to receive. 0 before the first stream is created.
    next: Revision,
}

async fn watch(mut actor: Actor, part: Part) {
    let mut watch = RecordedWatch { id: actor.session(), prefix: actor.prefix_of(part).into(), next: 0 };
    while actor.sleep(Duration::from_millis(100)).await {
        let life = Duration::from_millis(actor.rng.random_range(3000..15_000));
        let ended = tokio::time::timeout(life, follow(&actor, &mut watch)).await;
        if let Ok(Err(error)) = ended {
            let compacted = match error {
                Error::Compacted { compacted, .. } => Some(compacted),
                _ => None,
            };
            let why = error.reason().into();
            watch.record(&actor, 0, DeliveryKind::Cancelled { why, compacted });
            // The compacted events are lost, so the watch continues after them.
            watch.next = compacted.unwrap_or(watch.next);
        }
    }
}

/// Records one stream until it fails or the run ends.
async fn follow(actor: &Actor, watch: &mut RecordedWatch) -> Result<(), Error> {
    let request = Watch {
        start_revision: watch.next,
        prev_kv: true,
        progress_interval: Some(Duration::from_secs(1)),
        ..Watch::new(KeyRange::prefix(bytes(&watch.prefix)))
    };
    let mut updates = actor.client.watch(request).await?;
    while !actor.is_stopped() {
        match updates.next().await {
            Some(update) => watch.receive(actor, update?),
            None => return Ok(()),
        }
    }
    Ok(())
}

impl RecordedWatch {
    fn receive(&mut self, actor: &Actor, update: WatchUpdate) {
        let (node, kind) = match update {
            WatchUpdate::Created(header) => {
                if self.next == 0 {
                    self.next = header.revision + 1;
                }
                (header.member_id, DeliveryKind::Opened { from: self.next })
            }
            WatchUpdate::Events { header, events } => {
                self.next = header.revision + 1;
                (header.member_id, DeliveryKind::Events(events.into_iter().map(event).collect()))
            }
            WatchUpdate::Progress(header) => {
                self.next = self.next.max(header.revision + 1);
                (header.member_id, DeliveryKind::Progress { revision: header.revision })
            }
        };
        self.record(actor, node, kind);
    }

    fn record(&self, actor: &Actor, node: u64, kind: DeliveryKind) {
        let (watch, prefix) = (self.id, self.prefix.clone());
        actor.recorder.delivery(Delivery { watch, prefix, at: actor.recorder.now(), node, kind });
    }
}

fn event(event: WatchEvent) -> Event {
    let WatchEvent { deleted, kv, prev_kv } = event;
    Event {
        key: text(&kv.key),
        value: (!deleted).then(|| text(&kv.value)),
        revision: kv.mod_revision,
        create_revision: kv.create_revision,
        version: kv.version,
        // A missing `prev_kv` is ambiguous: the key may be new, or its previous value may have been
        // compacted.
        previous: prev_kv.map(|kv| Some(text(&kv.value))),
    }
}
