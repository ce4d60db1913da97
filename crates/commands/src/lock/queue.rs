//! A lock's queue as `locks` and `lock inspect` show it.

use bytes::Bytes;
use quorate_types::{LockEntry, LockState};
use serde::Serialize;

use super::since::{Departures, times_given};
use crate::{
    Context,
    output::{self, LockEntryObject},
    times::{TimeRange, Timeline},
};

/// A holder or a waiter.
pub(super) struct TimedEntry {
    entry: LockEntry,
    /// Since when it has held the lock, or has waited for it.
    since: Option<TimeRange>,
}

#[derive(Serialize)]
pub struct TimedEntryObject {
    #[serde(flatten)]
    entry: LockEntryObject,
    since: Option<TimeRange>,
}

impl TimedEntry {
    /// Returns the entries of a queue. Without a timeline, they have no times.
    pub async fn all(
        context: &Context<'_>,
        name: &Bytes,
        queue: &LockState,
        timeline: Option<&Timeline>,
    ) -> Vec<TimedEntry> {
        TimedEntry::all_with(context, name, queue, timeline, &Departures::default()).await
    }

    /// Like [`TimedEntry::all`], but reads the queue's past only where `departures` leaves it in doubt.
    pub async fn all_with(
        context: &Context<'_>,
        name: &Bytes,
        queue: &LockState,
        timeline: Option<&Timeline>,
        departures: &Departures,
    ) -> Vec<TimedEntry> {
        let LockState { header, entries, .. } = queue;
        let times = match timeline {
            Some(timeline) => {
                let (client, options) = (&context.client, context.options());
                times_given(departures, client, name, entries, header.revision, timeline, options).await
            }
            None => Vec::new(),
        };

        let mut times = times.into_iter();
        entries.iter().map(|entry| TimedEntry { entry: entry.clone(), since: times.next() }).collect()
    }

    /// Returns the cells STATE, TOKEN, MODE, LEASE, VALUE, KEY and SINCE.
    pub fn row(&self, timeline: Option<&Timeline>) -> [String; 7] {
        let LockEntry { kv, mode, holds } = &self.entry;
        let since = self.since.zip(timeline).map(|(since, timeline)| since.ago(timeline.now_ms()));
        [
            if *holds { "holds" } else { "waits" }.to_owned(),
            kv.create_revision.to_string(),
            mode.to_string(),
            kv.lease.to_string(),
            output::bytes(&kv.value),
            output::bytes(&kv.key),
            since.unwrap_or_else(|| "-".to_owned()),
        ]
    }
}

impl From<TimedEntry> for TimedEntryObject {
    fn from(TimedEntry { entry, since }: TimedEntry) -> TimedEntryObject {
        TimedEntryObject { entry: entry.into(), since }
    }
}
