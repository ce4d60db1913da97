//! The guarantees whose chances are counted, in plain words.

use crate::Standard;

/// A guarantee of a store or of its client. The variants are in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Guarantee {
    /// Reads are linearizable.
    Linearizability,
    /// A repeated read sees the change.
    Freshness,
    /// Lease reads are current.
    LeaseReads,
    /// Bounded reads keep their age.
    BoundedReads,
    /// A session sees its own writes.
    SessionReads,
    /// A member never goes back in time.
    EventualReads,
    /// Old revisions do not change.
    OldRevisions,
    /// Conditional writes are atomic.
    Conditions,
    /// Transactions are strictly serializable.
    Transactions,
    /// Transactions meet a weaker standard.
    Isolation(Standard),
    /// A write is applied at most once.
    AtMostOnce,
    /// No acknowledged write is lost. Linearizability implies it, so it is listed only if reads may be stale, or if a
    /// write was lost.
    Retention,
    /// Writes survive a killed member.
    Crashes,
    /// Writes survive a power cut.
    Durability,
    /// Watches deliver each event once, in order.
    WatchEvents,
    /// Watches do not stall.
    WatchLiveness,
    /// Watches replay old revisions.
    WatchCatchUp,
    /// Watches wait for their start.
    WatchFuture,
    /// Watches report lost events.
    WatchCompaction,
    /// Progress reports are true.
    WatchProgress,
    /// Leases do not end early.
    LeaseLifetime,
    /// Leases expire.
    LeaseExpiry,
    /// Revoking a lease deletes its keys.
    LeaseRevocation,
    /// An ended lease cannot be renewed.
    LeaseEnd,
    /// A lease's keys go together.
    LeaseKeys,
    /// A lock has one holder.
    MutualExclusion,
    /// Fencing tokens increase.
    Tokens,
    /// Waiters are served in order.
    WaiterOrder,
    /// A former holder cannot write.
    Fencing,
    /// A guard and its write are atomic.
    AtomicGuards,
    /// A paused holder notices its loss.
    PausedHolders,
    /// The lock of a dead holder is freed.
    DeadHolders,
}

impl Guarantee {
    /// Returns the guarantee that transactions meet this standard.
    pub(crate) fn of_transactions(standard: Standard) -> Guarantee {
        if standard.is_strict() { Guarantee::Transactions } else { Guarantee::Isolation(standard) }
    }

    /// Returns the name in JSON, and in the list of what was not checked.
    pub fn name(self) -> &'static str {
        self.words().0
    }

    /// Returns what is promised, as a sentence.
    pub fn promise(self) -> &'static str {
        self.words().1
    }

    /// Returns what counts as a chance to fail, as a noun in the plural.
    pub fn chance(self) -> &'static str {
        self.words().2
    }

    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Guarantee::Linearizability => {
                ("linearizability", "Reads are linearizable.", "reads after another client's write")
            }
            Guarantee::Freshness => (
                "freshness",
                "A repeated read sees the change.",
                "repeated reads of a key that another client had changed",
            ),
            Guarantee::LeaseReads => {
                ("lease-reads", "Lease reads are current.", "`lease` reads after another client's write")
            }
            Guarantee::BoundedReads => (
                "bounded-reads",
                "Bounded reads keep their age.",
                "`bounded` reads of a write older than their bound",
            ),
            Guarantee::SessionReads => (
                "session-reads",
                "A session sees its own writes.",
                "`session` reads after the client's own write",
            ),
            Guarantee::EventualReads => (
                "eventual-reads",
                "A member never goes back in time.",
                "repeated `eventual` reads from one member",
            ),
            Guarantee::OldRevisions => (
                "old-revisions",
                "Old revisions do not change.",
                "reads at an old revision of keys that had changed since",
            ),
            Guarantee::Conditions => (
                "conditions",
                "Conditional writes are atomic.",
                "conditional writes that met another client's write",
            ),
            Guarantee::Transactions => Guarantee::Isolation(Standard::StrictSerializability).words(),
            Guarantee::Isolation(standard) => {
                let promise = match standard {
                    Standard::ReadCommitted => "Transactions read only committed data.",
                    Standard::SnapshotIsolation => "Transactions have snapshot isolation.",
                    Standard::Serializability => "Transactions are serializable.",
                    Standard::StrictSerializability => "Transactions are strictly serializable.",
                };
                ("transactions", promise, "transactions after another client's write")
            }
            Guarantee::AtMostOnce => (
                "at-most-once",
                "A write is applied at most once.",
                "writes whose answer was lost or at risk",
            ),
            Guarantee::Retention => {
                ("retention", "No acknowledged write is lost.", "writes that a final read looked for")
            }
            Guarantee::Crashes => {
                ("crashes", "Writes survive a killed member.", "writes that were read back after a kill")
            }
            Guarantee::Durability => {
                ("durability", "Writes survive a power cut.", "writes that were read back after a power cut")
            }
            Guarantee::WatchEvents => (
                "watch-events",
                "Watches deliver each event once, in order.",
                "changes that a watch had to deliver",
            ),
            Guarantee::WatchLiveness => {
                ("watch-liveness", "Watches do not stall.", "watches that had to reach the last write")
            }
            Guarantee::WatchCatchUp => {
                ("watch-catch-up", "Watches replay old revisions.", "watches that had to catch up")
            }
            Guarantee::WatchFuture => {
                ("watch-future", "Watches wait for their start.", "watches from a future revision")
            }
            Guarantee::WatchCompaction => (
                "watch-compaction",
                "Watches report lost events.",
                "watches that needed a compacted revision",
            ),
            Guarantee::WatchProgress => ("watch-progress", "Progress reports are true.", "progress reports"),
            Guarantee::LeaseLifetime => {
                ("lease-lifetime", "Leases do not end early.", "leases that were observed for a whole TTL")
            }
            Guarantee::LeaseExpiry => ("lease-expiry", "Leases expire.", "leases that had to expire"),
            Guarantee::LeaseRevocation => (
                "lease-revocation",
                "Revoking a lease deletes its keys.",
                "leases whose keys were read after a revocation",
            ),
            Guarantee::LeaseEnd => {
                ("lease-end", "An ended lease cannot be renewed.", "keep-alives after the end of their lease")
            }
            Guarantee::LeaseKeys => {
                ("lease-keys", "A lease's keys go together.", "leases whose keys a watch saw deleted")
            }
            Guarantee::MutualExclusion => (
                "mutual-exclusion",
                "A lock has one holder.",
                "holds during which another client asked for the lock",
            ),
            Guarantee::Tokens => ("tokens", "Fencing tokens increase.", "grants after an earlier holder"),
            Guarantee::WaiterOrder => (
                "waiter-order",
                "Waiters are served in order.",
                "waiters seen in the queue before the next one asked",
            ),
            Guarantee::Fencing => {
                ("fencing", "A former holder cannot write.", "guarded writes after the lock had moved")
            }
            Guarantee::AtomicGuards => (
                "atomic-guards",
                "A guard and its write are atomic.",
                "locks that moved during guarded writes",
            ),
            Guarantee::DeadHolders => {
                ("dead-holders", "A dead holder's lock is freed.", "holders that were killed")
            }
            Guarantee::PausedHolders => {
                ("expiry", "A paused holder notices its loss.", "locks that were lost during a pause")
            }
        }
    }
}
