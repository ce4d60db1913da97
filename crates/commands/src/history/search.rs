//! Finds the newest changes of some keys.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_client::api::KvApi;
use quorate_types::{Consistency, Error, KeyRange, Range, Revision, SortBy, Watch, WatchEvent};

use super::{Kept, events::Events};
use crate::{Source, progress::Progress};

/// Each span of revisions that is read is this many times longer than the one before.
const SPAN_GROWTH: u64 = 4;

/// What one revision has done to the selected keys.
pub(super) struct Change {
    pub revision: Revision,
    pub puts: u64,
    pub deletes: u64,
    /// The lowest and the highest of the keys.
    pub first_key: Bytes,
    pub last_key: Bytes,
    /// The beginning of the new value, if the change is a single put.
    pub value: Option<Bytes>,
}

pub(super) struct Search<'a> {
    pub source: &'a Source,
    /// Selects the keys and the kinds of change. Its start revision is ignored.
    pub filter: Watch,
    /// How much of each value is kept.
    pub value_bytes: usize,
    pub progress: &'a Progress,
}

/// Returns the revision of a key's newest deletion up to the revision `until`, unless the kept history has none.
///
/// # Errors
/// Fails if the history cannot be read.
pub async fn newest_deletion(
    source: &Source,
    key: Bytes,
    until: Revision,
) -> Result<Option<Revision>, Error> {
    let filter = Watch { no_put: true, ..Watch::new(KeyRange::key(key)) };
    let mut kept = Kept::read(source, &filter.keys).await?;

    let search = Search { source, filter, value_bytes: 0, progress: &Progress::silent() };
    Ok(search.newest(until, &mut kept.oldest, 1).await?.first().map(|change| change.revision))
}

impl Search<'_> {
    /// Returns up to `limit` changes from the revision `until` back to `oldest`, newest first. Raises `oldest` if the
    /// history is compacted meanwhile.
    ///
    /// A watch runs only forwards, and sends every value. So this reads the newest `limit` revisions first, and then ever
    /// longer spans before them.
    pub async fn newest(
        &self,
        until: Revision,
        oldest: &mut Revision,
        limit: usize,
    ) -> Result<Vec<Change>, Error> {
        let (mut changes, mut last, mut span) = (Vec::new(), until, limit as u64);
        let (mut was_quiet, mut hint) = (false, None);

        while last >= *oldest && changes.len() < limit {
            let mut first = (last.saturating_sub(span) + 1).max(*oldest);

            // A long span across a quiet time would also fetch many of the changes before it. So the spans begin small
            // again at the newest change. The member visits every selected key to find that change, so it is looked up
            // repeatedly only for a single key.
            if was_quiet && (hint.is_none() || self.filter.keys.single().is_some()) {
                hint = Some(self.newest_change(first, last).await.unwrap_or(0));
            }
            let restart = hint.filter(|revision| (first..=last).contains(revision));
            if let Some(revision) = restart {
                first = (revision.saturating_sub((limit - changes.len()) as u64) + 1).max(*oldest);
            }

            self.progress.print(&format!("reading the revisions {first} to {last}"), false);

            match self.last_changes(first, last, limit - changes.len()).await {
                Ok(found) => {
                    was_quiet = found.is_empty();
                    changes.extend(found.into_iter().rev());
                    span = if restart.is_some() { limit as u64 } else { span.saturating_mul(SPAN_GROWTH) };
                    last = first - 1;
                }
                Err(Error::Compacted { compacted, .. }) if compacted > *oldest => *oldest = compacted,
                Err(error) => return Err(error),
            }
        }
        Ok(changes)
    }

    /// Returns the highest mod revision of the keys at the revision `last`. If no key exists, returns the newest deletion
    /// since the revision `first`. This is only a hint, so an error results in `None`.
    async fn newest_change(&self, first: Revision, last: Revision) -> Option<Revision> {
        let newest = Range {
            revision: last,
            sort_by: SortBy::ModRevision,
            descending: true,
            limit: 1,
            keys_only: true,
            ..Range::new(self.filter.keys.clone())
        };
        let Source { client, options } = self.source;
        let answer = client.range_with(newest, Consistency::default(), options.clone()).await.ok()?;
        if let Some(pair) = answer.result.kvs.first() {
            return Some(pair.mod_revision);
        }

        let deletions = Search { filter: Watch { no_put: true, ..self.filter.clone() }, ..*self };
        let newest = deletions.last_changes(first, last, 1).await.ok()?;
        newest.back().map(|change| change.revision)
    }

    /// Returns the last `limit` changes in the revisions `first..=last`, oldest first.
    async fn last_changes(
        &self,
        first: Revision,
        last: Revision,
        limit: usize,
    ) -> Result<VecDeque<Change>, Error> {
        let mut events = Events::new(self.source, Watch { start_revision: first, ..self.filter.clone() });

        let mut changes = VecDeque::<Change>::new();
        while let Some(part) = events.next_until(last).await? {
            for event in part.events {
                match changes.back_mut().filter(|change| change.revision == part.revision) {
                    Some(change) => change.add(event),
                    None => changes.push_back(Change::new(part.revision, &event, self.value_bytes)),
                }
            }
            if changes.len() > limit {
                changes.pop_front();
            }
        }
        Ok(changes)
    }
}

impl Change {
    /// Copies the key and the value, because a slice would keep its whole response in memory.
    fn new(revision: Revision, WatchEvent { deleted, kv, .. }: &WatchEvent, value_bytes: usize) -> Change {
        let key = Bytes::copy_from_slice(&kv.key);
        Change {
            revision,
            puts: u64::from(!deleted),
            deletes: u64::from(*deleted),
            first_key: key.clone(),
            last_key: key,
            value: (!deleted).then(|| Bytes::copy_from_slice(&kv.value[..kv.value.len().min(value_bytes)])),
        }
    }

    fn add(&mut self, WatchEvent { deleted, kv, .. }: WatchEvent) {
        self.puts += u64::from(!deleted);
        self.deletes += u64::from(deleted);
        self.value = None;

        if kv.key < self.first_key {
            self.first_key = Bytes::copy_from_slice(&kv.key);
        } else if kv.key > self.last_key {
            self.last_key = Bytes::copy_from_slice(&kv.key);
        }
    }
}
