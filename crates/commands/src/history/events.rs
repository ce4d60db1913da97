//! Reads the events of a range of keys, part by part, however large a revision is.

use std::time::Duration;

use futures::{TryStreamExt, stream::BoxStream};
use quorate_client::pb::v1;
use quorate_common::pb::convert::error::from_detail;
use quorate_types::{Error, ErrorClass, Refusal, Revision, Watch, WatchEvent};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::REOPENINGS_MAX;
use crate::Source;

/// The pause before a member is asked again whether it has reached a revision.
const PROMPT_PAUSE: Duration = Duration::from_millis(1);

/// The pause before a stream is opened again. It grows with each failure.
const REOPENING_PAUSE: Duration = Duration::from_millis(100);

/// Some or all events of one revision.
pub struct Part {
    pub revision: Revision,
    pub events: Vec<WatchEvent>,
}

/// A watch that can tell when it has delivered everything up to a revision. It continues on another member if its
/// own fails.
pub struct Events {
    source: Source,
    /// `start_revision` is the first revision that has not been received completely.
    watch: Watch,
    /// How many events of that revision have been received.
    received: usize,
    stream: Option<Stream>,
    /// A part that has arrived, but is newer than the caller has asked for.
    early: Option<Part>,
}

struct Stream {
    responses: BoxStream<'static, Result<v1::WatchResponse, Error>>,
    prompts: watch::Sender<()>,
    awaits_progress: bool,
    /// How many of the next events have already been received on an earlier stream.
    repeated: usize,
}

impl Events {
    pub fn new(source: &Source, watch: Watch) -> Events {
        debug_assert!(watch.start_revision > 0, "a watch from revision 0 would skip the history");
        Events { source: source.clone(), watch, received: 0, stream: None, early: None }
    }

    /// Returns the next part, or `None` once all events up to the revision `last` have been returned. That revision
    /// must exist. A later call can name a later one.
    pub async fn next_until(&mut self, last: Revision) -> Result<Option<Part>, Error> {
        let (mut failures, mut moved_at) = (0, Instant::now());

        // The watch starts even if nothing is due yet, so that a compaction cannot take the next events away.
        while self.early.is_none() && (self.watch.start_revision <= last || self.stream.is_none()) {
            let position = (self.watch.start_revision, self.received);
            let received = self.receive().await;
            if position != (self.watch.start_revision, self.received) {
                (failures, moved_at) = (0, Instant::now());
            }

            // A member that is cut off keeps responding, but never reaches the revision.
            let is_stuck = self.source.options.timeout.is_some_and(|timeout| moved_at.elapsed() > timeout);
            let error = match received {
                Ok(()) if is_stuck => Error::deadline(format!("the changes up to revision {last}")),
                Ok(()) => continue,
                Err(error) => error,
            };

            self.stream = None;
            failures += 1;
            if failures > REOPENINGS_MAX || !may_pass(&error) {
                return Err(error);
            }
            sleep(REOPENING_PAUSE * failures).await;
            moved_at = Instant::now();
        }

        Ok(self.early.take_if(|part| part.revision <= last))
    }

    /// Returns the first revision that has not been received completely.
    pub fn position(&self) -> Revision {
        self.watch.start_revision
    }

    /// Continues at a later revision, after a compaction has discarded the next events.
    pub fn skip_to(&mut self, revision: Revision) {
        self.watch.start_revision = revision;
        self.received = 0;
        self.stream = None;
    }

    /// Receives one response.
    async fn receive(&mut self) -> Result<(), Error> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => self.stream.insert(Stream::open(&self.source, &self.watch, self.received).await?),
        };
        let response = stream.next().await?;
        let revision = response.header.map_or(0, |header| header.revision);

        if response.created {
            return Ok(());
        }
        if response.progress {
            if revision < self.watch.start_revision {
                sleep(PROMPT_PAUSE).await;
            }
            self.watch.start_revision = self.watch.start_revision.max(revision + 1);
            return Ok(());
        }

        // Every member sends the events of a revision in the same order.
        let repeated = stream.repeated.min(response.events.len());
        stream.repeated -= repeated;
        let events = response.events.into_iter().skip(repeated).map(WatchEvent::try_from);
        let events: Vec<_> = events.collect::<Result<_, _>>()?;

        self.watch.start_revision = revision + u64::from(!response.fragment);
        self.received = if response.fragment { self.received + events.len() } else { 0 };
        self.early = Some(Part { revision, events });
        Ok(())
    }
}

impl Stream {
    async fn open(source: &Source, watch: &Watch, repeated: usize) -> Result<Stream, Error> {
        let (prompts, receiver) = watch::channel(());
        let create = v1::WatchCreate { fragment: true, ..watch.clone().into() };
        let responses = source.client.watch_fragments(create, receiver, source.options.clone()).await?;

        // Nothing is asked until the watch exists.
        Ok(Stream { responses, prompts, awaits_progress: true, repeated })
    }

    /// Returns the next response. A request for progress makes sure that there is one.
    async fn next(&mut self) -> Result<v1::WatchResponse, Error> {
        if !self.awaits_progress {
            self.prompts.send_replace(());
        }

        let response = self.responses.try_next().await?.ok_or(Error::ShuttingDown)?;
        self.awaits_progress = !(response.created || response.progress);
        if response.canceled {
            let reason = response.cancel.map(|reason| from_detail(reason, &response.cancel_message));
            return Err(reason.unwrap_or(Error::ShuttingDown));
        }
        Ok(response)
    }
}

/// Whether a new stream may succeed. It logs in again if the token has expired.
fn may_pass(error: &Error) -> bool {
    error.is_temporary(true) || error.refusal() == Some(Refusal::InvalidToken)
}
