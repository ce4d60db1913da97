//! A live watch. The page gets a few batches a second, however fast the keys change.

use std::{collections::VecDeque, future::ready, time::Duration};

use axum::{
    extract::{Query, State},
    response::Response,
};
use futures::{Stream, StreamExt, stream};
use quorate_client::{
    Client,
    api::{WatchApi, WatchStream},
};
use quorate_commands::{output, quorum};
use quorate_types::{Error, KeyRange, Refusal, Revision, Watch, WatchEvent, WatchUpdate};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};

use super::{preview::Preview, rights, suggestions};
use crate::{escaped::Escaped, server::Events};

/// How long changes are collected for one batch.
const BATCH_TIME: Duration = Duration::from_millis(150);
/// A batch keeps this many of its newest changes, and counts the others.
const CHANGES_MAX: usize = 200;
/// The member reports progress at this interval. The client reconnects silently, so only the absence of these
/// reports shows that the cluster is out of reach.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// Escaped. It is parsed later, because the page can read the reason for a refusal only from a batch.
    prefix: String,
    /// The `next` of the last batch, or 0 to start now.
    from: Revision,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    /// The watch has started. `example_key` is one of its keys, as an argument of a command.
    Started {
        example_key: Option<String>,
    },
    Batch(Batch),
    /// Whether a quorum answers, and otherwise why not. A member without one still reports progress.
    Quorum {
        problem: Option<String>,
    },
}

#[derive(Default, Serialize)]
struct Batch {
    /// Oldest first.
    changes: VecDeque<Change>,
    skipped: u64,
    /// The revision at which a new request continues.
    next: Option<Revision>,
    /// Whether changes before `next` were lost to compaction.
    is_compacted: bool,
    /// Why no changes arrive at present.
    problem: Option<String>,
}

#[derive(Serialize)]
struct Change {
    revision: Revision,
    key: Escaped,
    /// `None` for a deletion.
    value: Option<Preview>,
}

/// Streams messages. After an error the stream ends, and the page opens another.
pub(super) async fn watch(
    State(client): State<Client>,
    Query(request): Query<Request>,
    events: Events,
) -> Response {
    let (keys, updates) = match open(&client, request).await {
        Ok(opened) => opened,
        Err(error) => return events.send(batches(stream::iter([Err(error)]).boxed())),
    };

    let started = Message::Started { example_key: suggestions::example_key(&keys) };
    let quorum = quorum::changes(client, keys)
        .map(|answer| Message::Quorum { problem: answer.err().map(|error| error.to_string()) });

    // The checks of the quorum never end, so `None` marks the end of the batches.
    let merged = stream::select(batches(updates).map(Some).chain(stream::iter([None])), quorum.map(Some));
    events.send(stream::iter([started]).chain(merged.scan((), |(), message| ready(message))))
}

fn batches(updates: WatchStream) -> impl Stream<Item = Message> {
    // The end of the updates may be seen twice: while filling a batch, and when starting the next.
    stream::unfold(updates.fuse().boxed(), next_batch).map(Message::Batch)
}

/// Returns the keys that are watched, and their updates.
async fn open(client: &Client, request: Request) -> Result<(KeyRange, WatchStream), Error> {
    let Escaped(prefix) = request.prefix.parse().map_err(Error::Invalid)?;
    let watch = Watch {
        start_revision: request.from,
        progress_interval: Some(PROGRESS_INTERVAL),
        ..Watch::new(KeyRange::prefix(prefix))
    };
    match client.watch_with(watch.clone()).await {
        Err(error) if rights::is_denied(&error) => {
            let keys = readable_part(client, &watch.keys).await?;
            Ok((keys.clone(), client.watch_with(Watch { keys, ..watch }).await?))
        }
        whole => Ok((watch.keys, whole?)),
    }
}

/// Returns the one part of `wanted` that the user may read. Several would each need a watch and a revision.
async fn readable_part(client: &Client, wanted: &KeyRange) -> Result<KeyRange, Error> {
    let why = match &rights::within(&rights::readable(client).await?, wanted)[..] {
        [part] => return Ok(part.clone()),
        [] => "this user may read no key with this prefix".to_owned(),
        parts => {
            let parts: Vec<_> = parts.iter().map(output::keys).collect();
            format!("this user may read several separate ranges, so choose one: {}", parts.join(", "))
        }
    };
    Err(Refusal::PermissionDenied.because(why))
}

async fn next_batch(mut updates: WatchStream) -> Option<(Batch, WatchStream)> {
    let mut batch = Batch::default();
    let Ok(first) = timeout(SILENCE_MAX, updates.next()).await else {
        batch.problem = Some("no member that is in contact with the cluster answers".into());
        return Some((batch, updates));
    };
    batch.add(first?);
    let deadline = Instant::now() + BATCH_TIME;
    while Instant::now() < deadline
        && let Ok(Some(update)) = timeout_at(deadline, updates.next()).await
    {
        batch.add(update);
    }
    Some((batch, updates))
}

impl Batch {
    fn add(&mut self, update: Result<WatchUpdate, Error>) {
        match update {
            Ok(WatchUpdate::Created(header) | WatchUpdate::Progress(header)) => {
                self.next = Some(header.revision + 1)
            }
            Ok(WatchUpdate::Events { header, events }) => {
                self.next = Some(header.revision + 1);
                events.into_iter().for_each(|event| self.add_event(event));
            }
            Err(Error::Compacted { compacted, .. }) => {
                (self.next, self.is_compacted) = (Some(compacted), true)
            }
            Err(error) => self.problem = Some(error.to_string()),
        }
    }

    fn add_event(&mut self, WatchEvent { deleted, kv, .. }: WatchEvent) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
            self.skipped += 1;
        }
        let value = (!deleted).then(|| Preview::of(&kv.value));
        self.changes.push_back(Change { revision: kv.mod_revision, key: Escaped(kv.key), value });
    }
}
