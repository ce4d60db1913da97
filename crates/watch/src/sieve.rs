//! Dispatches a revision that is too large for memory, such as the deletion of a million keys.
//!
//! The dispatcher passes the revision through a sieve, part by part. A subscription that matches many of its
//! events becomes unsynced, and its watch reads them from the history at its reader's pace. The events for all
//! others are few. They are kept, and delivered as if they were the whole revision.

use std::collections::BTreeMap;

use quorate_store::state::Event;

use super::{WHOLE_REVISION_BYTES_MAX, index::Index, ring::size, subscription::copy_event};

/// The maximum number of events that are kept for one subscription.
const EVENTS_MAX: usize = 16;

#[derive(Default)]
pub struct Sieve {
    /// All events that the synced subscriptions want.
    pub kept: Vec<Event>,
    kept_bytes: usize,
    /// The number of events that each subscription has matched, by its id.
    matches: BTreeMap<u64, usize>,
}

impl Sieve {
    /// Looks at the next event of the revision.
    pub fn sift(&mut self, event: &Event, index: &mut Index) {
        let is_full = self.kept_bytes + size(event) > WHOLE_REVISION_BYTES_MAX;

        // Decide first, because the index cannot change while it is searched.
        let mut is_wanted = false;
        let mut on_their_own = Vec::new();
        for subscription in index.matching(&event.kv.key).filter(|subscription| subscription.wants(event)) {
            let matches = self.matches.entry(subscription.id).or_default();
            *matches += 1;
            if is_full || *matches > EVENTS_MAX {
                on_their_own.push(subscription.clone());
            } else {
                is_wanted = true;
            }
        }

        for subscription in on_their_own {
            subscription.unsync(event.kv.mod_revision);
            index.remove(&subscription);
        }

        if is_wanted {
            self.kept_bytes += size(event);
            self.kept.push(copy_event(event));
        }
    }
}
