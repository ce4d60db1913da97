//! Reads the history for a watch that is catching up.

use quorate_store::state::{EventFilter, HistoryBounds, HistoryPart, HistoryQuery, ReadError, StateReader};
use quorate_types::{Revision, Watch};

use super::{
    HISTORY_BYTES,
    ring::Commit,
    subscription::{Found, Span, Subscription},
};

/// Selects one read of the history. Only its first revision can be incomplete.
#[derive(Clone, Copy)]
pub struct Chunk {
    pub from: Revision,
    /// The position in `from` at which to begin.
    pub from_sub: u32,
    /// A revision of up to this size is read whole.
    pub whole_bytes_max: usize,
    /// The size of the part that is read of a larger revision.
    pub part_bytes: usize,
}

impl Chunk {
    /// Returns the chunk that has about `bytes` of the revision `from`. The same arguments yield the same part again.
    pub fn part(from: Revision, from_sub: u32, bytes: usize) -> Chunk {
        Chunk { from, from_sub, whole_bytes_max: bytes, part_bytes: bytes }
    }

    /// Reads the events that `subscription` wants, and begins no further revision beyond `event_bytes_max`. Slow.
    pub fn read(
        self,
        state: &StateReader,
        subscription: &Subscription,
        event_bytes_max: usize,
    ) -> Result<Found, ReadError> {
        let Chunk { from, from_sub, whole_bytes_max, part_bytes } = self;
        let Watch { keys, no_put, no_delete, .. } = &subscription.watch;
        let filter = &EventFilter { keys: keys.clone(), no_put: *no_put, no_delete: *no_delete };
        let bounds = HistoryBounds { scan_bytes_max: HISTORY_BYTES, event_bytes_max };
        let query = HistoryQuery { from, from_sub, bounds, revision_bytes_max: whole_bytes_max, filter };
        let HistoryPart { mut page, mut next_sub } = state.history_part(&query)?;

        if page.next > from {
            // The beginning of a large revision may follow. The next read starts with it again.
            page.events.retain(|event| event.kv.mod_revision < page.next);
            next_sub = 0;
        } else if next_sub > 0 && part_bytes < whole_bytes_max {
            // The revision must be split, and a large first part would only take more memory.
            drop(page);
            return Chunk::part(from, from_sub, part_bytes).read(state, subscription, event_bytes_max);
        }

        let mut found = subscription.find([&Commit::new(page.next, page.events)], from);
        let is_part = from_sub > 0 || next_sub > 0;
        if is_part && let Some(first) = found.groups.front_mut().filter(|first| first.revision == from) {
            first.span = Span { from_sub, next_sub, bytes_max: whole_bytes_max };
        }
        Ok(found)
    }
}
