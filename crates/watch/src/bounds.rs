//! The limits on watches that follow the member's memory.

use super::{PART_BYTES, WHOLE_REVISION_BYTES_MAX};

/// The memory of an idle watch, with keys of up to [`SHORT_KEYS_BYTES`](super::SHORT_KEYS_BYTES).
const WATCH_BYTES: usize = 2 << 10;

/// More buffered events than this would not make watches any faster.
pub(crate) const EVENT_BYTES_MAX: usize = 64 << 20;

/// The range of the memory for long keys. The lower end holds a range between two of the longest keys.
const LONG_KEYS_BYTES_MIN: usize = 4 << 20;
pub(crate) const LONG_KEYS_BYTES_MAX: usize = 16 << 20;

/// The largest revision that a member with ample memory sends whole to a reader that prefers that.
const PREFERRED_REVISION_BYTES_MAX: usize = 16 << 20;

/// The smallest part of a large revision. Reading smaller ones would cost mostly overhead.
const PART_BYTES_MIN: usize = 16 << 10;

/// The limits on all watches of a member together.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The number of open watches.
    pub watches: usize,
    /// The name of the limit that decides `watches`, for errors.
    pub(crate) watches_limit: &'static str,
    /// The bytes of events in inboxes and catch-up results. Above this, a subscription with a non-empty inbox becomes
    /// unsynced when it is offered more, and an unsynced watch reads one revision at a time.
    pub event_bytes: usize,
    /// The size of all keys, apart from each watch's allowance. A watch that would exceed it is refused.
    pub(crate) long_keys_bytes: usize,
}

impl Bounds {
    /// Returns the bounds for at most `watches_max` watches, which may take `bytes` without their events.
    pub fn new(watches_max: usize, bytes: usize) -> Bounds {
        let that_fit = bytes / WATCH_BYTES;
        Bounds {
            watches: watches_max.min(that_fit),
            watches_limit: if that_fit < watches_max {
                "the memory for watches"
            } else {
                "limits.watches_max"
            },
            event_bytes: (bytes / 2).min(EVENT_BYTES_MAX),
            long_keys_bytes: (bytes / 4).clamp(LONG_KEYS_BYTES_MIN, LONG_KEYS_BYTES_MAX),
        }
    }

    /// Returns the memory of this many watches, without their events and long keys.
    pub fn bytes_of(watches: usize) -> usize {
        watches * WATCH_BYTES
    }

    /// Returns the bytes of events that may be held beyond `event_bytes`, unless a single revision is larger. At this
    /// limit the oldest of these events are discarded, and their watches read them again.
    pub(crate) fn overdraft_bytes(&self) -> usize {
        self.event_bytes / 2
    }

    /// Returns the size of the largest revision to send whole to a reader that prefers that, but can take parts.
    pub fn preferred_revision_bytes(&self) -> usize {
        self.overdraft_bytes().clamp(WHOLE_REVISION_BYTES_MAX, PREFERRED_REVISION_BYTES_MAX)
    }

    /// Returns the size of the parts in which to read a large revision, so that all `open_watches` can read it at once.
    /// Each needs a part as events, which are up to twice as large in memory, and a buffer of that size for its stream.
    pub(crate) fn part_bytes(&self, open_watches: usize) -> usize {
        (self.event_bytes / 2 / open_watches.max(1)).clamp(PART_BYTES_MIN, PART_BYTES)
    }
}
