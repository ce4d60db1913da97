//! Reads events from past revisions, for watches that start in the past or have fallen behind.

pub mod outline;
#[cfg(test)]
mod tests;

use quorate_types::{KeyRange, Revision};

use self::outline::Outline;
use crate::state::{
    Event, ReadError, View,
    apply::PAIR_OVERHEAD_BYTES,
    core::Core,
    format::block::{self, Record, RecordId, RecordReader},
};

/// What the lookup of one record counts against [`HistoryBounds::scan_bytes_max`] in addition to the record. It may
/// load a whole block.
const LOOKUP_BYTES: usize = 512;

/// Selects events by their key and their kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    pub keys: KeyRange,
    pub no_put: bool,
    pub no_delete: bool,
}

impl EventFilter {
    /// Selects all events of these keys.
    pub fn new(keys: KeyRange) -> EventFilter {
        EventFilter { keys, no_put: false, no_delete: false }
    }

    fn wants(&self, record: &Record) -> bool {
        self.keys.contains(&record.key) && self.wants_kind(record.meta.tombstone)
    }

    fn wants_kind(&self, is_deletion: bool) -> bool {
        if is_deletion { !self.no_delete } else { !self.no_put }
    }

    fn wants_all(&self) -> bool {
        self.keys == KeyRange::all() && !self.no_put && !self.no_delete
    }
}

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
    pub filter: &'a EventFilter,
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
    let HistoryQuery { from, filter, .. } = *query;
    let _no_compaction = core.progress.lock();
    let view = {
        let published = core.published.read();
        published.check_readable(from)?;
        published.view()
    };

    let read = Read { core, query, view };
    let end = from.max(view.revision + 1);
    if from == end || filter.wants_all() {
        return read.scan(end);
    }

    // If a key has several changes in the compact revision, the index may have only the last one.
    if from == view.compact_revision {
        return read.scan(from + 1);
    }

    let mut outlines = core.outlines.lock();
    let mut outline = outlines.take(filter, from).unwrap_or_else(|| Outline::new(filter, from, end));
    outline.advance(core);

    let part = match outline.since(read.first()) {
        Some((ids, end)) => read.look_up(ids, end),
        None => read.scan(end),
    };
    outlines.keep(outline);
    part
}

/// One read of the history.
struct Read<'a> {
    core: &'a Core,
    query: &'a HistoryQuery<'a>,
    view: View,
}

impl Read<'_> {
    fn first(&self) -> RecordId {
        RecordId { main: self.query.from, sub: self.query.from_sub }
    }

    /// Reads the records of all keys, up to but excluding the revision `end`.
    fn scan(&self, end: Revision) -> Result<HistoryPart, ReadError> {
        let (engine, first) = (&*self.core.engine, self.first());
        let start = block::floor(engine, first)?.map_or(first, |block| block.id);
        let end_key = RecordId { main: end, sub: 0 }.block_key();

        let mut collector = Collector::new(self.query);
        for block in block::scan(engine, start, &end_key) {
            for record in block?.records()? {
                let id = record.meta.id();
                if id >= first && id.main < end && !collector.add(record) {
                    return Ok(collector.finish(end, self.view));
                }
            }
        }
        Ok(collector.finish(end, self.view))
    }

    /// Reads only the records `ids`, which are all the wanted ones before the revision `end`.
    fn look_up(&self, ids: &[RecordId], end: Revision) -> Result<HistoryPart, ReadError> {
        let mut reader = RecordReader::new(&*self.core.engine);
        let mut collector = Collector::new(self.query);
        for id in ids {
            if !collector.add(self.core.stored(&mut reader, *id, self.query.from)?) {
                break;
            }
            collector.scanned_bytes += LOOKUP_BYTES;
        }
        Ok(collector.finish(end, self.view))
    }
}

/// Turns records into events until a bound of the query is reached.
struct Collector<'a> {
    query: &'a HistoryQuery<'a>,
    events: Vec<Event>,
    scanned_bytes: usize,
    event_bytes: usize,
    /// The revision of the last record, and the encoded size of its events so far.
    revision: Revision,
    revision_bytes: usize,
    /// Where the next read begins, if a bound was reached.
    stopped_at: Option<RecordId>,
}

impl<'a> Collector<'a> {
    fn new(query: &'a HistoryQuery<'a>) -> Self {
        Collector {
            query,
            events: Vec::new(),
            scanned_bytes: 0,
            event_bytes: 0,
            revision: query.from,
            revision_bytes: 0,
            stopped_at: None,
        }
    }

    /// Takes the next record. Returns false if it is left for the next read.
    fn add(&mut self, record: Record) -> bool {
        let HistoryQuery { bounds, revision_bytes_max, filter, .. } = *self.query;
        let (id, size) = (record.meta.id(), record.key.len() + record.value.len());

        if id.main > self.revision {
            if self.scanned_bytes >= bounds.scan_bytes_max || self.event_bytes >= bounds.event_bytes_max {
                self.stopped_at = Some(RecordId { main: id.main, sub: 0 });
                return false;
            }
            (self.revision, self.revision_bytes) = (id.main, 0);
        }

        self.scanned_bytes += size + size_of::<Event>();
        if !filter.wants(&record) {
            return true;
        }

        if self.revision_bytes > 0 && self.revision_bytes + PAIR_OVERHEAD_BYTES + size > revision_bytes_max {
            self.stopped_at = Some(id);
            return false;
        }

        self.revision_bytes += PAIR_OVERHEAD_BYTES + size;
        self.event_bytes += size + size_of::<Event>();
        self.events.push(Event::new(record));
        true
    }

    /// Returns the events. Unless a bound was reached, they are complete up to but excluding the revision `end`.
    fn finish(self, end: Revision, view: View) -> HistoryPart {
        let next = self.stopped_at.unwrap_or(RecordId { main: end, sub: 0 });
        HistoryPart { page: HistoryPage { events: self.events, next: next.main, view }, next_sub: next.sub }
    }
}
