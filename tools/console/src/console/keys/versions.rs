//! The versions of one key.

use axum::{
    extract::{Query, State},
    http::{StatusCode, header::CONTENT_DISPOSITION},
    response::IntoResponse,
};
use quorate_client::{Client, recipes::lock};
use quorate_commands::{history::newest_deletion, times::Timeline};
use quorate_types::{CallOptions, Error, FIRST_REVISION, KeyValue, LeaseId, Revision};
use serde::{Deserialize, Serialize};

use super::level;
use crate::{
    console::preview::Preview,
    escaped::Escaped,
    server::{Exact, Problem},
};

/// The number of changes on a page of the history. A put takes one read, and a deletion a search.
const CHANGES_MAX: usize = 10;

#[derive(Deserialize)]
pub(super) struct Request {
    key: Escaped,
    /// 0 is the newest revision.
    #[serde(default)]
    revision: Revision,
    #[serde(default)]
    stale: bool,
}

/// A key at one revision.
#[derive(Serialize)]
pub(super) struct Snapshot {
    revision: Revision,
    /// `None` if the key did not exist.
    version: Option<Version<Escaped>>,
    /// When the version was written, in words.
    time: Option<String>,
}

/// A version, with its whole value or with a preview.
#[derive(Serialize)]
struct Version<V> {
    value: V,
    size: usize,
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
    lease: LeaseId,
    /// The lock or election in whose queue the key is an entry.
    lock: Option<Escaped>,
}

#[derive(Default, Serialize)]
pub(super) struct History {
    /// Newest first.
    changes: Vec<Change>,
    /// The revision at which to continue.
    next: Option<Revision>,
    /// Whether older versions were lost to compaction.
    is_compacted: bool,
}

#[derive(Serialize)]
struct Change {
    revision: Revision,
    /// The last revision before the next change. A version is read there, because compaction reaches it last.
    until: Revision,
    /// `None` for a deletion.
    version: Option<Version<Preview>>,
    /// When the change was made, in words.
    time: Option<String>,
}

pub(super) async fn value(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<Exact<Snapshot>, Problem> {
    let (revision, pair) =
        request.read(&client, request.revision).await.map_err(|error| request.problem(error))?;
    let Some(pair) = pair else { return Ok(Exact(Snapshot { revision, version: None, time: None })) };

    let version = Some(Version::new(&pair, Escaped(pair.value.clone())));
    let time =
        request.timeline(&client).await.map(|timeline| timeline.time_of(pair.mod_revision).to_string());
    Ok(Exact(Snapshot { revision, version, time }))
}

/// Answers with the bytes of the value, which the browser saves and never interprets.
pub(super) async fn download(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<impl IntoResponse, Problem> {
    let (_, pair) = request.read(&client, request.revision).await.map_err(|error| request.problem(error))?;
    let pair = pair.ok_or_else(|| Problem::not_found("the key does not exist"))?;
    Ok(([(CONTENT_DISPOSITION, format!("attachment; filename=value-{}", pair.mod_revision))], pair.value))
}

/// Walks back from the request's revision, one change at a time.
pub(super) async fn history(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<Exact<History>, Problem> {
    let mut history = History { next: Some(request.revision), ..History::default() };
    while history.changes.len() < CHANGES_MAX
        && let Some(until) = history.next.take()
    {
        match request.last_change(&client, until).await {
            Ok(Some(change)) => {
                history.next = (change.revision > FIRST_REVISION).then(|| change.revision - 1);
                history.changes.push(change);
            }
            Ok(None) => {}
            Err(Error::Compacted { .. }) => history.is_compacted = true,
            Err(error) => return Err(request.problem(error)),
        }
    }

    if let Some(timeline) = request.timeline(&client).await {
        for change in &mut history.changes {
            change.time = Some(timeline.time_of(change.revision).to_string());
        }
    }
    Ok(Exact(history))
}

/// Converts the error of a call that needs a past revision. Unlike an outage, a compaction does not pass.
pub(super) fn unreadable(error: Error) -> Problem {
    match error {
        Error::Compacted { .. } => Problem::new(StatusCode::GONE, error),
        _ => error.into(),
    }
}

impl Request {
    /// Returns the key at a revision, and that revision, where 0 means the newest.
    async fn read(&self, client: &Client, revision: Revision) -> Result<(Revision, Option<KeyValue>), Error> {
        let answer = client.get(self.key.0.clone()).revision(revision).at(level(self.stale)).await?;
        Ok((if revision == 0 { answer.header.revision } else { revision }, answer.kv))
    }

    /// A key that exists names the revision of its last change. For a missing one, the history is searched, which needs a
    /// quorum.
    async fn last_change(&self, client: &Client, until: Revision) -> Result<Option<Change>, Error> {
        let (until, pair) = self.read(client, until).await?;
        let revision = match &pair {
            Some(pair) => Some(pair.mod_revision),
            None if self.stale => None,
            None => newest_deletion(&client.clone().into(), self.key.0.clone(), until).await?,
        };

        let version = pair.map(|pair| Version::new(&pair, Preview::of(&pair.value)));
        Ok(revision.map(|revision| Change { revision, until, version, time: None }))
    }

    /// Stale reads get no times, because the leader may be out of reach.
    async fn timeline(&self, client: &Client) -> Option<Timeline> {
        if self.stale { None } else { Timeline::if_available(client, CallOptions::default()).await }
    }

    fn problem(&self, error: Error) -> Problem {
        match error {
            // A member that serves stale reads may still reach the revision.
            Error::FutureRevision { .. } if !self.stale => Problem::not_found(error),
            _ => unreadable(error),
        }
    }
}

impl<V> Version<V> {
    fn new(pair: &KeyValue, value: V) -> Version<V> {
        let &KeyValue { create_revision, mod_revision, version, lease, .. } = pair;
        let lock = lock::queued_key(pair).map(|entry| Escaped(entry.name));
        Version { value, size: pair.value.len(), create_revision, mod_revision, version, lease, lock }
    }
}
