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
        (self.stream, self.has_failed) = (None, true);
    }

    fn receive(&mut self, actor: &Actor, update: WatchUpdate) {
        let (node, kind) = match update {
            WatchUpdate::Created(header) => {
                self.is_confirmed = true;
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
