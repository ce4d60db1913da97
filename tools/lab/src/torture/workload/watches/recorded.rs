//! A watch as the history records it. It can span several streams, because it resumes after each one ends.

use std::time::Duration;

use futures::StreamExt;
use quorate_check::history::{Delivery, DeliveryKind, Event, Text, text};
use quorate_client::api::WatchStream;
use quorate_types::{Error, KeyRange, Revision, Watch, WatchEvent, WatchUpdate};
use tokio::time::sleep;

use crate::torture::{
    Part,
    workload::actor::{Actor, bytes},
};

/// The pause after a stream has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct RecordedWatch {
    pub prefix: Text,
    /// The next revision to receive. 0 begins at the current one.
    pub next: Revision,
    pub progress_interval: Option<Duration>,
    stream: Option<WatchStream>,
    /// Whether the store has confirmed the latest stream.
    is_confirmed: bool,
    has_failed: bool,
}

impl RecordedWatch {
    /// Prepares a watch of a part's keys. An actor has one watch at a time, whose id is the actor's session.
    pub fn new(actor: &Actor, part: Part) -> RecordedWatch {
        let prefix = actor.prefix_of(part).into();
        RecordedWatch {
            prefix,
            next: 0,
            progress_interval: None,
            stream: None,
            is_confirmed: false,
            has_failed: false,
        }
    }

    pub fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    /// Drops the stream. The next one resumes after the last revision that was received.
    pub fn hang_up(&mut self) {
        self.stream = None;
    }

    /// Records updates until the future is dropped.
    pub async fn follow(&mut self, actor: &Actor) {
        loop {
            self.step(actor).await;
        }
    }

    /// Records one update, or opens a stream if there is none. No update is lost if the future is dropped.
    pub async fn step(&mut self, actor: &Actor) {
        let Some(stream) = &mut self.stream else { return self.open(actor).await };
        match stream.next().await {
            Some(Ok(update)) => self.receive(actor, update),
            Some(Err(error)) => self.fail(actor, &error),
            None => (self.stream, self.has_failed) = (None, true),
        }
    }

    /// Ends the watch. `why` is one of the constants of [`DeliveryKind`].
    pub fn end(self, actor: &Actor, why: &str) {
        self.record(actor, 0, DeliveryKind::Cancelled { why: why.into(), compacted: None });
    }

    async fn open(&mut self, actor: &Actor) {
        if std::mem::take(&mut self.has_failed) {
            sleep(RETRY_PAUSE).await;
        }

        self.is_confirmed = false;
        let request = Watch {
            start_revision: self.next,
            prev_kv: true,
            progress_interval: self.progress_interval,
            ..Watch::new(KeyRange::prefix(bytes(&self.prefix)))
        };
        match actor.client.watch(request).await {
            Ok(stream) => self.stream = Some(stream),
            Err(error) => self.fail(actor, &error),
        }
    }

    fn fail(&mut self, actor: &Actor, error: &Error) {
        let compacted = match error {
            Error::Compacted { compacted, .. } => Some(*compacted),
            _ => None,
        };
        if compacted.is_some() && !self.is_confirmed {
            // The checker needs the start revision to judge this refusal.
            self.record(actor, 0, DeliveryKind::Opened { from: self.next });
        }
        self.record(actor, 0, DeliveryKind::Cancelled { why: error.reason().into(), compacted });

        // The compacted events are lost, so the watch continues with the oldest revision that is left.
        self.next = compacted.unwrap_or(self.next);
        self.stream = None;
        self.has_failed = true;
    }

    fn receive(&mut self, actor: &Actor, update: WatchUpdate) {
        match update {
            WatchUpdate::Created(header) => self.confirm(actor, header.member_id, header.revision + 1),
            WatchUpdate::Events { header, events } => {
                // Events name their watch, so they confirm it if they overtake the confirmation.
                let first = events.first().map_or(header.revision, |event| event.kv.mod_revision);
                self.confirm(actor, header.member_id, first);

                self.next = header.revision + 1;
                let events = events.into_iter().map(event).collect();
                self.record(actor, header.member_id, DeliveryKind::Events(events));
            }
            // etcd reports the progress of a whole stream, which says nothing about a watch that it has not confirmed.
            WatchUpdate::Progress(_) if !self.is_confirmed => {}
            WatchUpdate::Progress(header) => {
                self.next = self.next.max(header.revision + 1);
                self.record(actor, header.member_id, DeliveryKind::Progress { revision: header.revision });
            }
        }
    }

    /// Records the start of the latest stream, once. A watch that asked for no revision begins at `current`.
    fn confirm(&mut self, actor: &Actor, node: u64, current: Revision) {
        if std::mem::replace(&mut self.is_confirmed, true) {
            return;
        }

        if self.next == 0 {
            self.next = current;
        }
        self.record(actor, node, DeliveryKind::Opened { from: self.next });
    }

    fn record(&self, actor: &Actor, node: u64, kind: DeliveryKind) {
        let (watch, prefix) = (actor.session(), self.prefix.clone());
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_check::history::About;
    use quorate_client::Client;
    use quorate_types::{Header, KeyValue};
    use rand::{SeedableRng, rngs::SmallRng};

    use super::*;
    use crate::torture::{
        recorder::Recorder,
        workload::{actor::Context, client::StoreClient},
    };

    /// Returns what is recorded of a watch from revision 5.
    fn recorded(updates: Vec<WatchUpdate>) -> Vec<DeliveryKind> {
        let dir = tempfile::tempdir().unwrap();
        let recorder = Arc::new(Recorder::create(&dir.path().join("history"), About::default()).unwrap());
        let context = Context {
            client: StoreClient::Quorate(Client::connect(["127.0.0.1:1"]).unwrap()),
            recorder: recorder.clone(),
            rng: SmallRng::seed_from_u64(1),
            interval: Duration::ZERO,
            stop: Default::default(),
            tag: "tag".into(),
        };
        let actor = Actor::new("watch", context);

        let mut watch = RecordedWatch { next: 5, ..RecordedWatch::new(&actor, Part::Register) };
        updates.into_iter().for_each(|update| watch.receive(&actor, update));
        drop(actor);

        let history = Arc::into_inner(recorder).unwrap().finish().unwrap();
        history.deliveries.into_iter().map(|delivery| delivery.kind).collect()
    }

    #[tokio::test]
    async fn an_answer_that_overtakes_the_confirmation_does_not_move_the_start() {
        let at = |revision| Header { revision, ..Header::default() };
        let (created, opened) = (WatchUpdate::Created(at(4)), DeliveryKind::Opened { from: 5 });

        let updates = vec![WatchUpdate::Progress(at(9)), created.clone(), WatchUpdate::Progress(at(6))];
        assert_eq!(recorded(updates), [opened.clone(), DeliveryKind::Progress { revision: 6 }]);

        let (key, value) = Default::default();
        let kv = KeyValue { key, value, create_revision: 7, mod_revision: 7, version: 1, lease: 0 };
        let change = WatchEvent { deleted: false, kv, prev_kv: None };
        let updates = vec![WatchUpdate::Events { header: at(7), events: vec![change.clone()] }, created];
        assert_eq!(recorded(updates), [opened, DeliveryKind::Events(vec![event(change)])]);
    }
}
