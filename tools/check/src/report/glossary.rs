//! Short explanations of levels, guarantees, anomalies and faults, for readers who are new to them.

use quorate_types::Level;

use crate::{
    effect,
    history::{Action, FaultKind, Operation},
};

/// Classes of operations, with an explanation of each: the read levels from strong to weak, then
/// writes, then locks and leases.
pub const CLASSES: [(&str, &str); 10] = [
    ("linearizable", "Sees every write that was acknowledged before the read began. Needs no clocks."),
    ("log", "Like linearizable, but sends a marker through the log. A baseline for comparing costs."),
    ("lease", "Like linearizable, provided that clock drift is bounded. The leader answers locally."),
    ("lease-or-index", "Like lease, but falls back to a quorum check if the lease has expired."),
    ("bounded", "Sees every write that was acknowledged at least max_age before the read began."),
    ("session", "A client sees its own writes and never goes back in time. Other writes may appear late."),
    ("leader-local", "The state of a member that believes it is the leader, but may have been deposed."),
    ("eventual", "The state of any member, however old. Available without a quorum."),
    ("write", "Writes, and transactions that write."),
    ("locks, leases", "Locks, elections and leases."),
];

/// Returns the operation's index in [`CLASSES`]. A read without a level must be linearizable.
pub fn class(operation: &Operation) -> usize {
    match (operation.level, &operation.action) {
        (Some(level), _) => class_of(level),
        (None, Action::Read { .. } | Action::Range { .. }) => class_of(Level::Linearizable),
        (None, txn @ Action::Txn { .. }) if !effect::mutates(txn) => class_of(Level::Linearizable),
        (None, Action::Write { .. } | Action::Delete { .. } | Action::Cas { .. } | Action::Txn { .. }) => 8,
        (None, _) => 9,
    }
}

/// Returns the index of a level in [`CLASSES`].
pub fn class_of(level: Level) -> usize {
    match level {
        Level::Linearizable => 0,
        Level::Log => 1,
        Level::Lease => 2,
        Level::LeaseOrIndex => 3,
        Level::Bounded { .. } => 4,
        Level::Session { .. } => 5,
        Level::LeaderLocal => 6,
        Level::Eventual => 7,
    }
}

/// Returns the index of a name in [`CLASSES`].
pub fn class_named(name: &str) -> Option<usize> {
    CLASSES.iter().position(|(known, _)| *known == name)
}

/// Guarantees of reads and writes, in display order.
const GUARANTEES: [(&str, &str); 9] = [
    ("linearizable", "A read sees every write that was acknowledged before it began."),
    ("bounded", "A read sees every write that was acknowledged at least max_age before it began."),
    ("stated-bound", "A read is no older than the staleness bound in its answer."),
    ("read-your-writes", "A client sees its own acknowledged writes."),
    ("monotonic-reads", "A client never sees an older state than before."),
    ("monotonic-writes", "A client's writes take effect in the order it issued them."),
    ("writes-follow-reads", "A write takes effect after everything that its client had read."),
    ("monotonic-per-member", "A member never returns an older state than before to the same client."),
    ("consistent-prefix", "A read returns a single state of the store, never a mix of two."),
];

/// Returns the guarantee's position in display order, and its explanation.
pub fn guarantee(name: &str) -> (usize, &'static str) {
    let position = GUARANTEES.iter().position(|(known, _)| *known == name);
    position.map_or((GUARANTEES.len(), ""), |position| (position, GUARANTEES[position].1))
}

/// Guarantees of watches, leases and locks, in display order.
const PROMISES: [(&str, &str, &str); 22] = [
    ("watches", "reliable", "Every event is delivered."),
    ("watches", "live", "On a healthy cluster, a watch reaches the last write."),
    ("watches", "unique", "No event is delivered twice."),
    ("watches", "ordered", "Events are delivered in revision order."),
    ("watches", "atomic", "All events of a revision are delivered together."),
    ("watches", "filter", "Only requested events are delivered."),
    ("watches", "bookmark", "After a progress report, no older events are delivered."),
    ("watches", "progress", "A progress report is never behind the position of its watch."),
    ("watches", "consistent", "Events match the acknowledged writes and each other."),
    ("watches", "previous", "An event's previous value is what the key held before the change."),
    ("watches", "version", "Versions and create revisions match the earlier events."),
    ("watches", "cancel", "Nothing is delivered after a cancellation, and the stated reason is correct."),
    ("leases", "not-early", "A lease lives for its full TTL after each acknowledged keep-alive."),
    ("leases", "not-late", "A lease's keys are deleted soon after it expires."),
    ("leases", "not-revived", "A lease that has ended is not extended again."),
    ("leases", "revoked", "A lease's keys are gone once its revocation is acknowledged."),
    ("leases", "at-once", "All keys of a lease are deleted in one revision."),
    ("locks", "mutual-exclusion", "No two clients hold the same lock at the same time."),
    ("locks", "token-order", "Later holders have higher tokens."),
    ("locks", "waiter-order", "Waiters get the lock in the order of their tokens."),
    ("locks", "fencing", "Guarded writes from a client that has lost the lock are refused."),
    ("locks", "held-while-sure", "A client does not lose a lock while its lease is still valid."),
];

/// Returns the display position and explanation of a watch, lease or lock guarantee. Returns `None`
/// for the guarantees of consistency levels.
pub fn promise(subject: &str, name: &str) -> Option<(usize, &'static str)> {
    let position = PROMISES.iter().position(|(of, known, _)| (*of, *known) == (subject, name))?;
    Some((position, PROMISES[position].2))
}

pub fn anomaly(name: &str) -> &'static str {
    let name = name.strip_suffix("-realtime").or(name.strip_suffix("-process")).unwrap_or(name);
    ANOMALIES.iter().find(|(known, _)| *known == name).map_or("", |(_, meaning)| meaning)
}

const ANOMALIES: [(&str, &str); 72] = [
    // Reads and writes.
    ("malformed", "The history contradicts itself, so it was recorded incorrectly."),
    ("phantom-read", "A read returned a value that was never written."),
    ("aborted-read", "A read returned a value whose write was not applied."),
    ("future-read", "A read returned a value before its write was requested."),
    ("stale-read", "A read missed a change that had been acknowledged before it began."),
    ("lost-write", "An acknowledged write disappeared."),
    ("lost-update", "Two updates read the same state and both succeeded, so one of them ignored the other."),
    ("non-linearizable", "No order of the operations explains their answers and respects real time."),
    ("non-serializable", "No order of the transactions explains their answers and respects real time."),
    ("counter-out-of-bounds", "A counter was lower or higher than its additions allow."),
    ("causal-reverse", "A read saw a later write but missed an earlier one."),
    ("write-order", "A write began after another was acknowledged, yet took effect first."),
    ("no-recovery", "The client under test kept failing after all faults had ended."),
    ("broken-client", "The client under test crashed, hung, or printed something other than an answer."),
    ("applied-twice", "A write took effect twice."),
    ("duplicate-revision", "Two changes have the same revision."),
    ("unexplained-revision", "The store reached a revision that no request accounts for."),
    ("inconsistent-read", "The answer differs from the state at its revision."),
    ("wrong-answer", "The answer contradicts the changes before it."),
    ("wrong-refusal", "An operation was refused, although its conditions held."),
    ("wrong-version", "A version or create revision in the answer contradicts the changes before it."),
    ("changed-past", "A read at an old revision differed from what was read when that revision was current."),
    (
        "run-failed",
        "The test saw a failure that the history does not contain, such as a member that crashed.",
    ),
    ("diverged", "Members at the same revision ended with different states."),
    // Levels and sessions.
    ("stale-beyond-bound", "A read was older than its staleness bound allows."),
    ("missed-own-write", "A client did not see its own acknowledged write."),
    ("non-monotonic-read", "A client saw an older state than before."),
    ("non-monotonic-write", "A client's write took effect before an earlier write by the same client."),
    ("write-before-read", "A write took effect before something that its client had already read."),
    ("member-went-back", "A member returned an older state than before."),
    // Transactions, with Adya's names.
    ("G0", "Dirty write: the writes of several transactions are interleaved."),
    ("G1a", "Aborted read: a transaction read a write from an aborted transaction."),
    ("G1b", "Intermediate read: a transaction saw another transaction's partial result."),
    ("G1c", "Circular information flow: transactions read each other's writes in a cycle."),
    ("G-single", "Read skew: a transaction saw one part of another transaction and missed the rest."),
    (
        "G-nonadjacent",
        "A dependency cycle with several missed writes (anti-dependencies), none of them adjacent.",
    ),
    ("G2", "A dependency cycle with two or more adjacent missed writes (anti-dependencies)."),
    ("write-skew", "Two transactions each missed the other's writes."),
    ("long-fork", "Two readers saw two writes in opposite orders."),
    ("internal", "A transaction did not see its own earlier steps."),
    (
        "non-repeatable-read",
        "A transaction read a list twice, and another transaction's write showed only once.",
    ),
    ("torn-write", "A list contains only some of a transaction's appends, or has them in the wrong order."),
    ("write-conflict", "Concurrent transactions wrote to the same list, and all of them committed."),
    ("incompatible-order", "Two reads found the elements of a list in different orders."),
    ("phantom", "A list contains an element that was never appended."),
    ("duplicate-elements", "An element that was added once appears twice in a list or set."),
    // Watches.
    ("watch-gap", "A watch missed an event, but delivered later ones."),
    ("watch-stalled", "A watch stopped delivering events, although the cluster was healthy."),
    ("watch-progress-behind", "A watch reported progress up to a revision that it had passed already."),
    ("watch-duplicate", "A watch delivered an event twice."),
    ("watch-order", "A watch delivered events in the wrong order."),
    ("watch-atomic", "A watch delivered only some of the events of a revision in one message."),
    ("watch-filter", "A watch delivered an event that was not requested."),
    ("watch-bookmark", "A watch delivered an event after reporting progress beyond it."),
    ("watch-mismatch", "A watch delivered an event that contradicts a write or another watch."),
    ("watch-previous", "A watch delivered the wrong previous value."),
    ("watch-version", "A watch delivered the wrong version or create revision."),
    ("watch-cancel", "A watch was cancelled due to compaction, although its events were available."),
    ("watch-after-cancel", "A watch delivered something after it was cancelled."),
    // Leases, locks and elections.
    ("lease-early", "A lease expired early."),
    ("lease-late", "A lease's keys still existed long after its TTL had elapsed."),
    ("lease-revived", "A lease was renewed after it had ended."),
    ("lease-not-revoked", "A lease's keys still existed after its revocation was acknowledged."),
    ("lease-split", "The keys of a lease were deleted in several revisions."),
    ("split-brain-lock", "Two clients held the same lock at the same time."),
    ("release-without-lock", "A lock was released although no client held it."),
    ("token-order", "A later holder of a lock got a smaller token than an earlier one."),
    ("waiter-order", "A waiter got a lock before one that had joined the queue earlier."),
    ("token-reuse", "Two holders of a lock got the same token."),
    ("stale-token-write", "A guarded write was applied after its client had lost the lock."),
    ("guard-after-release", "A guarded write was applied after its client had released the lock."),
    ("lock-lost-early", "A client lost a lock while its lease was still valid."),
];

/// Returns the question that a tier answers.
pub fn tier(name: &str) -> &'static str {
    match name {
        "client" => {
            "Did the client under test answer and recover, with no sign of a repeated or unguarded write?"
        }
        "run" => "Did the members stay up, converge, pass the drills, and answer random requests correctly?",
        "servers" => "Does each server have every committed write at the end?",
        "t0" => "Is the history well-formed, and was every value read also written?",
        "t1" => "Does revision order explain every answer and respect real time?",
        "t2" => {
            "Are the keys linearizable, judged by their values alone? Does not trust the store's revisions."
        }
        "t3" => "Do transactions over lists lose elements or form dependency cycles?",
        "t4" => "Do watches, leases, locks and elections keep their guarantees?",
        "levels" => "Did each read get what its level guarantees, and how stale was it?",
        _ => "",
    }
}

pub fn fault(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Kill => "A process was killed.",
        FaultKind::KillAll => "All processes were killed.",
        FaultKind::Restart => "A process was shut down and restarted.",
        FaultKind::RollingRestart => "All processes were restarted, one after another.",
        FaultKind::Pause => "A process was suspended and later resumed.",
        FaultKind::Partition => "Groups of members could not communicate.",
        FaultKind::OneWay => "Messages were lost in one direction.",
        FaultKind::Slow => "Messages or a disk were slowed, or a process was starved of CPU time.",
        FaultKind::Drop => "Messages or connections were dropped.",
        FaultKind::Reset => "Connections were reset.",
        FaultKind::Client => "Clients could not reach a member.",
        FaultKind::Clock => "A clock ran at a different rate, or jumped.",
        FaultKind::DiskFull => "A disk was full.",
        FaultKind::Corrupt => "Files of a stopped member were damaged or deleted.",
        FaultKind::Transfer => "Leadership was transferred.",
        FaultKind::Compact => "Old revisions were compacted.",
        FaultKind::Hostile => {
            "Clients held idle connections, sent partial requests, ignored responses, and scanned all keys."
        }
        FaultKind::Members => "Members were promoted or demoted.",
    }
}
