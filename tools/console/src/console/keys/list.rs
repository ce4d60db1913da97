//! One page of a folder, or of the results of a search.
//!
//! Both use scans. A range read would visit every key of its range to count it, even with a limit.

use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, ScanStream};
use quorate_types::{CallOptions, Error, KeyRange, KeyValue, Scan};
use serde::{Deserialize, Serialize};

use super::level;
use crate::{
    console::rights,
    escaped::Escaped,
    server::{Exact, Problem},
};

/// The number of entries on a full page.
const ENTRIES_MAX: usize = 100;
/// A request stops after this many chunks of a scan, which have 256 KiB each, or after this time.
const CHUNKS_MAX: usize = 16;
const TIME_MAX: Duration = Duration::from_millis(200);
/// The longest text to search for. The cost of a search grows with its length.
const SEARCH_BYTES_MAX: usize = 256;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    prefix: Escaped,
    /// The `next` of the previous page.
    from: Escaped,
    /// Lists the keys that contain this text, at any depth, instead of a folder.
    search: Option<Escaped>,
    /// Searches the values instead of the keys.
    in_values: bool,
    stale: bool,
}

#[derive(Serialize)]
pub(super) struct Page {
    entries: Vec<Entry>,
    /// Where to continue, without the prefix. `None` if the end was reached.
    next: Option<Escaped>,
    /// The number of keys that were looked at.
    examined: u64,
    /// Whether the user may read only some of the keys with the prefix, or none.
    is_restricted: bool,
}

#[derive(Serialize)]
struct Entry {
    /// A key, or the prefix of a folder.
    key: Escaped,
    /// The same without the request's prefix.
    name: Escaped,
    is_folder: bool,
}

pub(super) async fn list(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<Exact<Page>, Problem> {
    if request.search.as_ref().is_some_and(|text| !(1..=SEARCH_BYTES_MAX).contains(&text.0.len())) {
        return Err(Problem::invalid(format!(
            "the text to search for must have 1 to {SEARCH_BYTES_MAX} bytes"
        )));
    }
    let cursor = [&request.prefix.0[..], &request.from.0[..]].concat().into();
    let walk = Walk { request, cursor, entries: Vec::new(), examined: 0, readable: None };
    Ok(Exact(walk.run(&client).await?))
}

/// A page in the making.
struct Walk {
    request: Request,
    /// The first key that the entries do not account for yet.
    cursor: Bytes,
    entries: Vec<Entry>,
    examined: u64,
    /// What the user may read. Looked up only after the cluster has refused the whole prefix.
    readable: Option<Vec<KeyRange>>,
}

impl Walk {
    async fn run(mut self, client: &Client) -> Result<Page, Error> {
        let started = Instant::now();
        let mut chunks = self.open(client).await?;
        for count in 1.. {
            let Some(chunk) = chunks.try_next().await? else { return Ok(self.into_page(false)) };
            // A slow link alone must not cut a list that fits into one chunk.
            let is_late = count > 1 && started.elapsed() > TIME_MAX;
            if !chunk.iter().all(|pair| self.visit(pair)) || count == CHUNKS_MAX || is_late {
                break;
            }
            // A new scan jumps over the rest of a folder, however large it is.
            if chunk.last().is_some_and(|last| self.folder_of(&last.key).is_some()) {
                chunks = self.open(client).await?;
            }
        }
        Ok(self.into_page(true))
    }

    async fn open(&mut self, client: &Client) -> Result<ScanStream, Error> {
        let keys = KeyRange { start: self.cursor.clone(), ..KeyRange::prefix(self.request.prefix.0.clone()) };
        let (owned, keys_only, level) = (client.clone(), !self.request.in_values, level(self.request.stale));
        let scan = move |keys| {
            let (client, scan) = (owned.clone(), Scan { keys, revision: 0, keys_only });
            async move { Ok(client.scan(scan, level.into(), CallOptions::default()).await?.chunks) }
        };
        let readable = match &self.readable {
            Some(readable) => readable,
            None => match scan(keys.clone()).await {
                Err(error) if rights::is_denied(&error) => {
                    self.readable.insert(rights::readable(client).await?)
                }
                whole => return whole,
            },
        };
        Ok(stream::iter(rights::within(readable, &keys)).then(scan).try_flatten().boxed())
    }

    /// Adds the entry for a pair, if it needs one. Returns false if the page has no room for it.
    fn visit(&mut self, pair: &KeyValue) -> bool {
        if pair.key < self.cursor {
            return true;
        }
        if self.entries.len() == ENTRIES_MAX {
            return false;
        }
        self.examined += 1;
        let folder = self.folder_of(&pair.key);
        let covered = folder.clone().map_or_else(|| KeyRange::key(pair.key.clone()), KeyRange::prefix);
        if self.matches(pair) {
            let name = Escaped(covered.start.slice(self.request.prefix.0.len()..));
            self.entries.push(Entry { key: Escaped(covered.start), name, is_folder: folder.is_some() });
        }
        self.cursor = covered.end.expect("the range of a key has an end, as has a prefix with a slash");
        true
    }

    /// Returns the key up to the first slash after the prefix. A search has no folders.
    fn folder_of(&self, key: &Bytes) -> Option<Bytes> {
        let Request { prefix, search: None, .. } = &self.request else { return None };
        let slash = key[prefix.0.len()..].iter().position(|byte| *byte == b'/')?;
        Some(key.slice(..=prefix.0.len() + slash))
    }

    fn matches(&self, pair: &KeyValue) -> bool {
        let Some(Escaped(text)) = &self.request.search else { return true };
        let subject = if self.request.in_values { &pair.value } else { &pair.key };
        subject.windows(text.len()).any(|window| window.eq_ignore_ascii_case(text))
    }

    fn into_page(self, is_cut: bool) -> Page {
        let next = is_cut.then(|| Escaped(self.cursor.slice(self.request.prefix.0.len()..)));
        Page { entries: self.entries, next, examined: self.examined, is_restricted: self.readable.is_some() }
    }
}
