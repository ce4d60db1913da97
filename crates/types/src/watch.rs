use std::time::Duration;

use super::{Header, KeyRange, KeyValue, Revision};

/// A request to watch a range of keys.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyRange, Watch};
///
/// let deletions = Watch { no_put: true, ..Watch::new(KeyRange::prefix("users/")) };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The keys to watch.
    pub keys: KeyRange,
    /// The first revision to report. 0 starts after the current revision of the member that serves the watch. A start
    /// beyond the cluster's next revision fails with [`FutureRevision`](crate::Error::FutureRevision).
    pub start_revision: Revision,
    /// Omits puts.
    pub no_put: bool,
    /// Omits deletions.
    pub no_delete: bool,
    /// Includes the previous key-value pair in each event, unless it has been compacted.
    pub prev_kv: bool,
    /// Sends [`WatchUpdate::Progress`] when the watch has been idle for this long (minimum 100 ms). `None`
    /// or zero sends it only on request.
    pub progress_interval: Option<Duration>,
}

impl Watch {
    /// Watches every change to `keys` from now on.
    pub fn new(keys: KeyRange) -> Watch {
        Watch {
            keys,
            start_revision: 0,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_interval: None,
        }
    }
}

/// A change to one key.
///
/// ```
/// # use quorate_types as quorate;
/// # use {bytes::Bytes, std::collections::HashMap};
/// use quorate::WatchEvent;
///
/// fn apply(cache: &mut HashMap<Bytes, Bytes>, event: WatchEvent) {
///     if event.deleted {
///         cache.remove(&event.kv.key);
///     } else {
///         cache.insert(event.kv.key, event.kv.value);
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// Whether the key was deleted. If so, `kv` has only its key and `mod_revision` set.
    pub deleted: bool,
    /// The pair after the change. Its `mod_revision` is the revision of the change.
    pub kv: KeyValue,
    /// The pair before the change, if the watch asked for it and it has not been compacted.
    pub prev_kv: Option<KeyValue>,
}

/// An update from a watch. Revisions never decrease, and every event arrives exactly once.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Revision, WatchUpdate};
///
/// fn resume_at(update: &WatchUpdate) -> Revision {
///     let (WatchUpdate::Created(header) | WatchUpdate::Events { header, .. } | WatchUpdate::Progress(header)) =
///         update;
///     header.revision + 1
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchUpdate {
    /// The watch has started. Only events after `header.revision` follow.
    Created(Header),
    /// All matching events in one revision, in order.
    Events {
        /// The member that sent the events, and their revision.
        header: Header,
        /// The events.
        events: Vec<WatchEvent>,
    },
    /// All events up to and including `header.revision` have been sent.
    Progress(Header),
}
