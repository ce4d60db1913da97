//! Reads events from past revisions, for watches that start in the past or have fallen behind.

use quorate_types::Revision;

use crate::{
    state::{
        Event, ReadError, View,
        apply::PAIR_OVERHEAD_BYTES,
        core::Core,
        format::block::{self, RecordId},
    },
    storage::Key,
};

/// Events from consecutive revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryPage {
    /// All events from the revisions that were read, up to but excluding `next`, in order.
    pub events: Vec<Event>,
    /// The first revision that was not read. It is greater than `view.revision` if the read reached the end
    /// of the history.
    pub next: Revision,
    /// The state's position when the read began.
    pub view: View,
}

/// Limits on one read of the history. They are approximate, because they are checked only between revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryBounds {
    /// Bytes of records to scan.
    pub scan_bytes_max: usize,
    /// Bytes of events to return.
    pub event_bytes_max: usize,
}

/// Selects a part of the history.
pub struct HistoryQuery<'a> {
    pub from: Revision,
    /// The position in `from` at which to begin: [`HistoryPart::next_sub`] of the previous part, or 0.
    pub from_sub: u32,
    pub bounds: HistoryBounds,
    /// The read stops within a revision rather than return more than this of it, as encoded. It returns at least
    /// one event.
    pub revision_bytes_max: usize,
    /// Whether to return the event for a key. The second argument says whether the key was deleted.
    pub wants: &'a dyn Fn(&[u8], bool) -> bool,
}

/// Events from consecutive revisions, the last of which may be incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryPart {
    pub page: HistoryPage,
    /// If not 0, the page ends with events of the revision `page.next`, and another wanted event of that revision
    /// is at this position.
    pub next_sub: u32,
}

/// Reads events until a bound is reached.
///
/// Compaction moves records between blocks, so the compaction lock is held for the whole read.
pub(crate) fn read(core: &Core, query: &HistoryQuery) -> Result<HistoryPart, ReadError> {
    let HistoryQuery { from, from_sub, bounds, revision_bytes_max, wants } = *query;
    let _no_compaction = core.progress.lock();
    let view = {
        let published = core.published.read();
        published.check_readable(from)?;
        published.view()
    };
    let first = RecordId { main: from, sub: from_sub };
    let start = block::floor(&*core.engine, first)?.map_or(first, |block| block.id);
    let part = |events, next: RecordId| {
        Ok(HistoryPart { page: HistoryPage { events, next: next.main, view }, next_sub: next.sub })
    };
    let end = RecordId { main: from.max(view.revision + 1), sub: 0 };
    let (mut events, mut scanned, mut returned) = (Vec::new(), 0, 0);
    let (mut current, mut revision_bytes) = (from, 0);
    for block in block::scan(&*core.engine, start, &Key::blocks_end()) {
        for record in block?.records()?.into_iter().filter(|record| record.meta.id() >= first) {
            let (id, size) = (record.meta.id(), record.key.len() + record.value.len());
            if id.main > view.revision {
                return part(events, end);
            }
            if id.main > current {
                if scanned >= bounds.scan_bytes_max || returned >= bounds.event_bytes_max {
                    return part(events, RecordId { main: id.main, sub: 0 });
                }
                (current, revision_bytes) = (id.main, 0);
            }
            scanned += size + size_of::<Event>();
            if !wants(&record.key, record.meta.tombstone) {
                continue;
            }
            if revision_bytes > 0 && revision_bytes + PAIR_OVERHEAD_BYTES + size > revision_bytes_max {
                return part(events, id);
            }
            revision_bytes += PAIR_OVERHEAD_BYTES + size;
            returned += size + size_of::<Event>();
            events.push(Event::new(record));
        }
    }
    part(events, end)
}
