//! Reads events from past revisions, for watches that start in the past or have fallen behind.

use quorate_types::{KeyRange, Revision};

use crate::{
    state::{
        Event, ReadError, View,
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

/// Limits on one read of the history. They are approximate, because a read never stops within a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryBounds {
    /// Bytes of records to scan.
    pub scan_bytes_max: usize,
    /// Bytes of events to return.
    pub event_bytes_max: usize,
}

/// Reads the events for `keys`, starting at revision `from`, until a bound is reached.
///
/// Compaction moves records between blocks, so the compaction lock is held for the whole read.
pub(crate) fn read(
    core: &Core,
    keys: &KeyRange,
    from: Revision,
    bounds: HistoryBounds,
) -> Result<HistoryPage, ReadError> {
    let _no_compaction = core.progress.lock();
    let view = {
        let published = core.published.read();
        published.check_readable(from)?;
        published.view()
    };
    let first = RecordId { main: from, sub: 0 };
    let start = block::floor(&*core.engine, first)?.map_or(first, |block| block.id);
    let mut page = HistoryPage { events: Vec::new(), next: from.max(view.revision + 1), view };
    let (mut scanned, mut returned, mut current) = (0, 0, from);
    for block in block::scan(&*core.engine, start, &Key::blocks_end()) {
        for record in block?.records()? {
            let main = record.meta.main;
            if main < from {
                continue;
            }
            if main > view.revision {
                return Ok(page);
            }
            if main > current && (scanned >= bounds.scan_bytes_max || returned >= bounds.event_bytes_max) {
                page.next = main;
                return Ok(page);
            }
            current = main;
            let bytes = record.key.len() + record.value.len() + size_of::<Event>();
            scanned += bytes;
            if keys.contains(&record.key) {
                returned += bytes;
                page.events.push(Event::new(record));
            }
        }
    }
    Ok(page)
}
