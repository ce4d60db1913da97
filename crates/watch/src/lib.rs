//! Watches: each one receives every change to its keys exactly once, in revision order, with the
//! changes of one revision grouped together.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! A *revision* numbers one write, and an *event* is that write's change to one key. Most watches are *synced*: they
//! have every past event, and are handed each new one. A watch that starts in the past, or falls behind, is
//! *unsynced*, and fetches events itself until it has caught up.
//!
//! ```text
//!   apply ──publish──▶ ring ──▶ dispatcher ──▶ inbox of a synced subscription ──▶ Watcher::next
//!                       │                                                               ▲
//!                       └──▶ an unsynced watch reads the ring or the state's history ───┘
//! ```
//!
//! - *The apply path never waits.* [`Hub::publish`] pushes the events of a commit into a bounded
//!   ring.
//! - One task, [`Hub::dispatch`], moves events from the ring to the *synced* subscriptions. The
//!   index finds the subscriptions for a key without scanning all of them. If the ring has
//!   overtaken the dispatcher, the dispatcher reads the state's history instead.
//! - Each subscription has a bounded inbox. When the inbox is full, the subscription becomes
//!   *unsynced*: its watcher drains the inbox, then reads what it missed from the ring or from the
//!   history, at its reader's pace, until it has caught up with the dispatcher. A slow reader
//!   therefore costs one inbox and delays neither writers nor other watches.
//! - A read of the history skips the changes of other keys, with the help of the state's index. Watches of the
//!   same keys share that work, so many of them can resume at once after a restart.
//! - A watcher only runs while its reader polls it. It must not hold anything that others wait for,
//!   so history is read in a separate task, which releases its permit even if the reader is gone.
//! - All events that wait for a reader count against one budget, which follows the member's memory
//!   ([`Bounds`]). Those that do not fit may be discarded, even if they are partly sent. The watcher reads
//!   them again when it is polled.
//!
//! *Invariant.* A watch always knows the first revision it has not received (`next`). It becomes synced only
//! if the dispatcher has not passed `next`, which is checked under the same lock that the dispatcher holds
//! when it advances. No event is lost or sent twice.
//!
//! A large revision is sent in parts, and [`Output::Events`] says whether more parts follow. A revision with
//! millions of events is never in memory as a whole: each watch that wants many of them reads them from the
//! history, part by part (`sieve`).
//!
//! The history is complete back to the compact revision. A watch that still needs older events ends
//! with [`Error::Compacted`](quorate_types::Error::Compacted).
//!
//! A watch reports what this member has applied, which may be behind the leader. `quorate-node` adds the
//! response headers, and `quorate-api` handles gRPC.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod bounds;
mod budget;
mod chunk;
mod hub;
mod index;
mod overdraft;
mod ring;
mod sieve;
mod slots;
mod subscription;
#[cfg(test)]
mod tests;
mod watcher;

use std::time::Duration;

pub use self::{
    bounds::Bounds,
    hub::Hub,
    subscription::ProgressRequest,
    watcher::{Output, Watcher, wire_bytes},
};

/// Maximum size of the events in the ring. Older events are read from the history.
const RING_BYTES_MAX: usize = 2 << 20;

/// Maximum number of revisions in the ring. This covers a few seconds of typical load, so that a
/// watch that moves to another member rarely has to read the history.
const RING_REVISIONS_MAX: u64 = 4096;

/// Maximum number of revisions in an inbox. On overflow, the subscription becomes unsynced.
const INBOX_REVISIONS_MAX: usize = 256;

/// The capacity that a drained queue of revisions keeps, so that a watch whose reader keeps up does not
/// allocate for each revision.
const IDLE_QUEUE_SLOTS: usize = 4;

/// Maximum size of an inbox. An empty inbox accepts one revision of any size.
const INBOX_BYTES_MAX: usize = 256 << 10;

/// Only connections with fewer open watches than this may use the last quarter of the limit on watches.
const RESERVE_WATCHES: usize = 16;

/// The bytes that each watch may use for its start and end keys without counting against the memory for long keys.
/// This allowance keeps watches with long keys from locking out ordinary ones.
const SHORT_KEYS_BYTES: usize = 512;

/// Maximum number of steps (hashes, comparisons and matches) spent on looking up one revision's events in the
/// index. Beyond this limit, the dispatcher sorts the events and searches them for each subscription's range,
/// under a similar limit. Subscriptions that it cannot serve within that second limit become unsynced.
const FAN_OUT_STEPS_MAX: usize = 1 << 17;

/// The number of bytes of history in one read. This bounds the memory of a watch that is catching up, and how
/// long the read blocks compaction.
const HISTORY_BYTES: usize = 256 << 10;

/// A revision with more events than this, as encoded, is read from the history in parts.
const WHOLE_REVISION_BYTES_MAX: usize = 4 << 20;

/// Maximum number of concurrent history reads by watches; others wait for a permit. Each read
/// occupies a thread, and the state runs them one at a time. The dispatcher needs no permit.
const HISTORY_READS_MAX: usize = 2;

/// Maximum number of concurrent reads of previous pairs on blocking threads; others wait for a permit. This
/// bounds the memory of reads in progress, which count against the budget only once they have finished.
const PREV_KV_READS_MAX: usize = 2;

/// Approximate size of the largest part of a revision, previous pairs included. Previous pairs are read
/// part by part, because a single deletion may have removed more values than fit into memory. An
/// event is never split.
const PART_BYTES: usize = 1 << 20;

/// A paced watch waits for room before it copies more events than this. That is about 500 small events.
const UNPACED_BYTES_MAX: usize = 64 << 10;

/// Upper bound for the encoded size of a key-value pair without its key and value.
const PAIR_BYTES: usize = 64;

/// Number of commits copied from the ring at a time.
const RING_COMMITS: usize = 32;

/// Up to this many previous pairs are read on the runtime's thread; more are read on a blocking thread. If
/// the storage engine reports that its reads are slow, all are read on a blocking thread.
const INLINE_READS_MAX: usize = 8;

/// Shortest progress interval that a client may ask for.
pub const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Suggested delay before a client retries a watch that was refused because the member was at a limit.
const RETRY_AFTER: Duration = Duration::from_secs(1);
