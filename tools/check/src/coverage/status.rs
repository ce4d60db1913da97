//! The status of a guarantee, and which guarantee an anomaly violates.

use serde::{Serialize, Serializer};

use super::Guarantee;

/// What a check says about one guarantee. The variants are in ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The guarantee had no chance to fail.
    NotChecked,
    /// It had chances to fail, and the check has passed.
    Kept,
    /// It had chances to fail, but the check has not passed. One anomaly can break several guarantees, and is counted
    /// against only one, so this one may not have held either.
    Undecided,
    /// It was violated only while a fault broke the bound on clock drift.
    Excused,
    /// It was violated.
    Violated,
}

impl Status {
    /// Returns the word that the commands and the report show.
    pub fn name(self) -> &'static str {
        match self {
            Status::NotChecked => "not checked",
            Status::Kept => "kept",
            Status::Undecided => "undecided",
            Status::Excused => "excused",
            Status::Violated => "violated",
        }
    }
}

impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Guarantee {
    /// Returns the guarantee that an anomaly violates, unless it is one of transactions. `level` is that of the read.
    /// Returns `None` if the anomaly does not point to one guarantee, as with a malformed history.
    pub(crate) fn violated_by(anomaly: &str, level: Option<&str>) -> Option<Guarantee> {
        let of_level = |property| Guarantee::of_level(level.unwrap_or("linearizable"), property);

        Some(match anomaly {
            "stale-read"
            | "phantom-read"
            | "aborted-read"
            | "future-read"
            | "non-linearizable"
            | "causal-reverse"
            | "long-fork"
            | "counter-out-of-bounds" => of_level("linearizable")?,
            "stale-beyond-bound" => of_level("bounded")?,
            "missed-own-write" => of_level("read-your-writes")?,
            "member-went-back" => Guarantee::EventualReads,
            "changed-past" => Guarantee::OldRevisions,

            "lost-update" | "wrong-refusal" => Guarantee::Conditions,
            "applied-twice" | "duplicate-elements" => Guarantee::AtMostOnce,
            "lost-write" => Guarantee::Retention,

            "watch-gap" | "watch-duplicate" | "watch-order" | "watch-atomic" | "watch-filter"
            | "watch-mismatch" | "watch-previous" | "watch-version" | "watch-after-cancel" => {
                Guarantee::WatchEvents
            }
            "watch-stalled" => Guarantee::WatchLiveness,
            "watch-cancel" => Guarantee::WatchCompaction,
            "watch-bookmark" | "watch-progress-behind" => Guarantee::WatchProgress,

            "lease-early" | "lock-lost-early" => Guarantee::LeaseLifetime,
            "lease-late" => Guarantee::LeaseExpiry,
            "lease-not-revoked" => Guarantee::LeaseRevocation,
            "lease-revived" => Guarantee::LeaseEnd,
            "lease-split" => Guarantee::LeaseKeys,

            "split-brain-lock" | "release-without-lock" => Guarantee::MutualExclusion,
            "token-order" | "token-reuse" => Guarantee::Tokens,
            "waiter-order" => Guarantee::WaiterOrder,
            "stale-token-write" | "guard-after-release" => Guarantee::Fencing,
            _ => return None,
        })
    }

    /// Returns the guarantee that a cell of [`Findings::guarantees`](crate::Findings::guarantees) measures, if there
    /// is one.
    pub fn of_level(level: &str, property: &str) -> Option<Guarantee> {
        match (level, property) {
            ("linearizable" | "log", "linearizable") => Some(Guarantee::Linearizability),
            ("lease" | "lease-or-index", "linearizable") => Some(Guarantee::LeaseReads),
            ("bounded", "bounded") => Some(Guarantee::BoundedReads),
            ("session", "read-your-writes") => Some(Guarantee::SessionReads),
            ("eventual", "monotonic-per-member") => Some(Guarantee::EventualReads),
            _ => None,
        }
    }
}
