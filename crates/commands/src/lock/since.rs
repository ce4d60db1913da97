//! Since when each holder has held a lock, and each waiter has waited.
//!
//! A waiter's time is that of its entry. A holder may have waited first, and nothing is written when its turn comes.
//! So its time is searched for in the history of the queue: an entry that holds the lock never waits again.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_client::{Client, recipes::lock::holders_at};
use quorate_types::{CallOptions, KeyRange, LockEntry, LockKey, LockState, Revision, Watch};

use crate::{
    Context,
    history::Events,
    times::{TimeRange, Timeline},
};

/// The most reads of one queue's history. Further holders get a wider range. One holder needs a dozen at most.
const READS_MAX: usize = 100;

/// Replaying this many deletions costs about as much as one read of a queue's history.
const DELETIONS_PER_READ: usize = 64;

/// When an entry last left each queue. A waiter's turn comes only with such a departure, so one replay of the deletions
/// settles all locks whose holders have not waited.
#[derive(Default)]
pub(super) struct Departures {
    /// For each lock, a revision after which no entry has left. Nothing is known about the other locks.
    last: BTreeMap<Bytes, Revision>,
}

impl Departures {
    /// Replays the deletions of `keys` for `locks`, which were read at one revision. Nothing is known afterwards if that
    /// fails, or would take longer than reading each queue.
    pub async fn read(
        context: &Context<'_>,
        keys: &KeyRange,
        locks: &[(Bytes, LockState)],
        timeline: &Timeline,
    ) -> Departures {
        Departures { last: Departures::replay(context, keys, locks, timeline).await.unwrap_or_default() }
    }

    async fn replay(
        context: &Context<'_>,
        keys: &KeyRange,
        locks: &[(Bytes, LockState)],
        timeline: &Timeline,
    ) -> Option<BTreeMap<Bytes, Revision>> {
        // No search looks further back than the first timed revision of the oldest holder.
        let now = locks.first()?.1.header.revision;
        let tokens = locks.iter().filter_map(|(_, queue)| Some(queue.entries.first()?.kv.create_revision));
        let oldest = tokens.min()?;
        let start = timeline.revisions().find(|timed| *timed >= oldest).filter(|start| *start < now)?;

        let mut last: BTreeMap<_, _> = locks.iter().map(|(name, _)| (name.clone(), start)).collect();
        let mut deletions_left = DELETIONS_PER_READ * locks.len();

        let watch = Watch { start_revision: start + 1, no_put: true, ..Watch::new(keys.clone()) };
        let mut events = Events::new(&context.source(), watch);
        while let Some(part) = events.next_until(now).await.ok()? {
            deletions_left = deletions_left.checked_sub(part.events.len())?;
            for name in part.events.iter().filter_map(|event| LockKey::name_in(&event.kv.key)) {
                last.entry(name).and_modify(|revision| *revision = part.revision);
            }
        }
        Some(last)
    }
}

/// Returns the time of each entry of the lock `name`, whose queue was read at `revision`.
pub async fn times_of_entries(
    client: &Client,
    name: &Bytes,
    entries: &[LockEntry],
    revision: Revision,
    timeline: &Timeline,
    options: CallOptions,
) -> Vec<TimeRange> {
    times_given(&Departures::default(), client, name, entries, revision, timeline, options).await
}

/// Like [`times_of_entries`], but reads the queue's past only where `departures` leaves it in doubt.
pub(super) async fn times_given(
    departures: &Departures,
    client: &Client,
    name: &Bytes,
    entries: &[LockEntry],
    revision: Revision,
    timeline: &Timeline,
    options: CallOptions,
) -> Vec<TimeRange> {
    // Only the revisions that have a time are worth reading.
    let mut revisions = Vec::from_iter(timeline.revisions().filter(|timed| *timed < revision));
    revisions.dedup();
    revisions.push(revision);

    let settled = departures.last.get(name).copied().unwrap_or(revision);
    let mut queue = PastQueue { client, name, options, settled, holders: BTreeMap::new() };

    let mut times = Vec::new();
    for entry in entries {
        let token = entry.kv.create_revision;
        let since_entry = &revisions[revisions.partition_point(|revision| *revision < token)..];
        let grant = if entry.holds { queue.grant_of(token, since_entry).await } else { None };
        let (first, last) = grant.unwrap_or((token, token));
        times.push(timeline.time_of(first).through(timeline.time_of(last)));
    }
    times
}

struct PastQueue<'a> {
    client: &'a Client,
    name: &'a Bytes,
    options: CallOptions,
    /// No entry has left the queue after this revision.
    settled: Revision,
    /// The tokens of the holders at each revision that was read, or `None` if the read has failed.
    holders: BTreeMap<Revision, Option<Vec<Revision>>>,
}

impl PastQueue<'_> {
    /// Returns the earliest and the latest of `revisions` that can be the first at which `token` held the lock. It
    /// holds the lock at the last one.
    async fn grant_of(&mut self, token: Revision, revisions: &[Revision]) -> Option<(Revision, Revision)> {
        let (mut low, mut high) = (0, revisions.len().checked_sub(1)?);
        while low < high {
            // Most holders have not waited, so the search begins with the first revision.
            let middle = if low == 0 { 0 } else { low.midpoint(high) };
            match self.holds(token, revisions[middle]).await {
                Some(true) => high = middle,
                Some(false) => low = middle + 1,
                None => break,
            }
        }
        Some((revisions[low], revisions[high]))
    }

    /// Returns whether `token`, which holds the lock now, held it at a revision, if that can be read.
    async fn holds(&mut self, token: Revision, revision: Revision) -> Option<bool> {
        if revision >= self.settled {
            return Some(true);
        }

        if !self.holders.contains_key(&revision) && self.holders.len() < READS_MAX {
            let holders = holders_at(self.client, self.name, revision, self.options.clone()).await;
            self.holders.insert(revision, holders.ok());
        }
        Some(self.holders.get(&revision)?.as_ref()?.binary_search(&token).is_ok())
    }
}
