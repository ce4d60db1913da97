//! A live watch. The page gets a few batches a second, however fast the keys change.

use std::{collections::VecDeque, time::Duration};

use axum::{
    extract::{Query, State},
    response::Response,
};
use futures::{StreamExt, stream};
use quorate_client::{
    Client,
    api::{WatchApi, WatchStream},
};
use quorate_types::{Error, KeyRange, Refusal, Revision, Watch, WatchEvent, WatchUpdate};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};

use super::{preview::Preview, rights};
use crate::{escaped::Escaped, server::Events};
use quorate_commands::output;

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

/// Streams batches. After an error the stream ends, and the page opens another.
pub(super) async fn watch(
    State(client): State<Client>,
    Query(request): Query<Request>,
    events: Events,
) -> Response {
    let updates = open(&client, request).await.unwrap_or_else(|error| stream::iter([Err(error)]).boxed());
    // The end of the stream may be seen twice: while filling a batch, and when starting the next.
    events.send(stream::unfold(updates.fuse().boxed(), next_batch))
}

async fn open(client: &Client, request: Request) -> Result<WatchStream, Error> {
    let Escaped(prefix) = request.prefix.parse().map_err(Error::Invalid)?;
    let watch = Watch {
        start_revision: request.from,
        progress_interval: Some(PROGRESS_INTERVAL),
        ..Watch::new(KeyRange::prefix(prefix))
    };
    match client.watch_with(watch.clone()).await {
        Err(error) if rights::is_denied(&error) => {
            let keys = readable_part(client, &watch.keys).await?;
            client.watch_with(Watch { keys, ..watch }).await
        }
        whole => whole,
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
