//! Locks and elections, with their holders and queues.
//!
//! The cluster has no list of locks, and their keys can be anywhere. But each of those keys is attached to a lease,
//! so the search goes through the leases, and costs the same however many other keys there are.

use std::collections::BTreeSet;

use axum::extract::{Query, State};
use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate_client::{Client, api::LeaseApi, recipes::lock};
use quorate_commands::{times::Timeline, times_of_entries};
use quorate_types::{
    CallOptions, Error, KeyValue, LeaseId, LeaseSummary, LockEntry, LockKey, LockState, Revision,
};
use serde::{Deserialize, Serialize};

use super::{
    leases::{self, CALLS_MAX},
    preview::Preview,
    rights, suggestions,
};
use crate::{
    escaped::Escaped,
    server::{Exact, Problem},
};

/// One request lists this many leases, and looks at the keys of fewer: each of those takes a call.
const LEASES_LISTED_MAX: u64 = 5000;
const LEASES_SEARCHED_MAX: usize = 100;
/// A lease with more keys than this is not searched.
const LEASE_KEYS_MAX: u64 = 500;
/// The number of locks in one answer, and of entries in each.
const LOCKS_MAX: usize = 200;
const ENTRIES_MAX: usize = 50;
/// A queue is not read if more keys than this share its prefix, because that would read them all.
const QUEUE_KEYS_MAX: u64 = 20_000;

#[derive(Deserialize)]
pub(super) struct Request {
    /// The `next` of the previous page.
    #[serde(default)]
    after: LeaseId,
    /// Shows only the locks whose names contain this text, ignoring ASCII case.
    name: Option<Escaped>,
}

#[derive(Default, Serialize)]
pub(super) struct Page {
    locks: Vec<Lock>,
    next: Option<LeaseId>,
    /// Whether locks may be missing that no later page shows either.
    is_partial: bool,
    /// Whether there may be locks that the user cannot see.
    is_restricted: bool,
}

#[derive(Default, Serialize)]
struct Lock {
    name: Escaped,
    /// The name as an argument of a command.
    argument: Option<String>,
    /// The first entries of the queue.
    entries: Vec<Entry>,
    holders: usize,
    waiters: usize,
    /// Whether the queue is longer than `holders` and `waiters` say.
    has_more: bool,
}

#[derive(Serialize)]
struct Entry {
    holds: bool,
    mode: String,
    token: Revision,
    lease: LeaseId,
    value: Preview,
    /// Since when the entry has held the lock or has waited, in words.
    since: Option<String>,
}

pub(super) async fn list(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<Exact<Page>, Problem> {
    let (names, mut page) = find_names(&client, &request).await?;
    page.is_restricted = rights::hides_leases(&client).await?;

    let calls = stream::iter(names.clone()).map(|name| inspect(&client, name));
    let answers: Vec<_> = calls.buffered(CALLS_MAX).collect().await;
    let mut queues = Vec::new();
    for (name, answer) in names.into_iter().zip(answers) {
        match answer {
            Err(error) if rights::is_denied(&error) => {}
            answer => queues.push((name, answer?)),
        }
    }

    let timeline = Timeline::if_available(&client, CallOptions::default()).await;
    let locks = stream::iter(queues).map(|(name, queue)| Lock::new(&client, name, queue, timeline.as_ref()));
    page.locks = locks.buffered(CALLS_MAX).collect().await;
    page.locks.retain(|lock| lock.has_more || !lock.entries.is_empty());
    Ok(Exact(page))
}

/// Returns the names that the keys of some leases suggest, and a page that says how far the search went.
async fn find_names(client: &Client, request: &Request) -> Result<(Vec<Bytes>, Page), Error> {
    let list = client.leases(request.after, LEASES_LISTED_MAX, CallOptions::default()).await?;
    let is_searched = |lease: &&LeaseSummary| (1..=LEASE_KEYS_MAX).contains(&lease.key_count);
    let mut ids: Vec<_> = list.leases.iter().filter(is_searched).map(|lease| lease.id).collect();
    let next = if ids.len() > LEASES_SEARCHED_MAX {
        ids.truncate(LEASES_SEARCHED_MAX);
        ids.last().copied()
    } else {
        list.leases.last().filter(|_| list.more).map(|lease| lease.id)
    };
    let mut names = BTreeSet::new();
    for lease in leases::inspect(client, ids, Some(Bytes::new())).await? {
        names.extend(lease.keys.into_iter().filter_map(|key| lock_name(key, lease.id)));
    }

    let text = request.name.as_ref().map(|text| &text.0).filter(|text| !text.is_empty());
    if let Some(text) = text {
        names.retain(|name| name.windows(text.len()).any(|window| window.eq_ignore_ascii_case(text)));
    }
    let is_partial =
        names.len() > LOCKS_MAX || list.leases.iter().any(|lease| lease.key_count > LEASE_KEYS_MAX);
    let mut names: BTreeSet<_> = names.into_iter().take(LOCKS_MAX).collect();

    // A whole name finds its lock even if the search does not reach the lock's leases.
    names.extend(text.filter(|_| request.after == 0).cloned());
    Ok((Vec::from_iter(names), Page { next, is_partial, ..Page::default() }))
}

/// Returns the lock of which a key may be an entry. The version is unknown here, so this assumes one that admits
/// the most keys. Reading the queue settles the question.
fn lock_name(key: Bytes, lease: LeaseId) -> Option<Bytes> {
    let pair =
        KeyValue { key, lease, version: u64::MAX, value: Bytes::new(), create_revision: 0, mod_revision: 0 };
    lock::queued_key(&pair).map(|entry| entry.name).filter(|name| !name.is_empty())
}

/// Returns `None` if too many keys share the queue's prefix.
async fn inspect(client: &Client, name: Bytes) -> Result<Option<LockState>, Error> {
    if client.range(LockKey::queue(&name)).keys_only().limit(1).await?.result.count > QUEUE_KEYS_MAX {
        return Ok(None);
    }
    lock::inspect(client, &name, CallOptions::default()).await.map(Some)
}

impl Lock {
    async fn new(
        client: &Client,
        name: Bytes,
        queue: Option<LockState>,
        timeline: Option<&Timeline>,
    ) -> Lock {
        let argument = suggestions::argument(&name);
        let Some(queue) = queue else {
            return Lock { name: Escaped(name), argument, has_more: true, ..Lock::default() };
        };
        let shown = &queue.entries[..queue.entries.len().min(ENTRIES_MAX)];
        let mut entries: Vec<_> = shown.iter().map(Entry::new).collect();

        if let Some(timeline) = timeline {
            let revision = queue.header.revision;
            let times =
                times_of_entries(client, &name, shown, revision, timeline, CallOptions::default()).await;
            for (entry, time) in entries.iter_mut().zip(times) {
                entry.since = Some(time.ago(timeline.now_ms()));
            }
        }

        let holders = queue.entries.iter().filter(|entry| entry.holds).count();
        Lock {
            name: Escaped(name),
            argument,
            entries,
            holders,
            waiters: queue.entries.len() - holders,
            has_more: queue.more,
        }
    }
}

impl Entry {
    fn new(LockEntry { kv, mode, holds }: &LockEntry) -> Entry {
        Entry {
            holds: *holds,
            mode: mode.to_string(),
            token: kv.create_revision,
            lease: kv.lease,
            value: Preview::of(&kv.value),
            since: None,
        }
    }
}
