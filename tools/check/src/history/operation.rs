//! Client operations.

use quorate_types::{Level, Mechanism, MemberRole, NodeId, Revision};

use super::{Nanos, Text};
use crate::effect::{self, Effect};

/// A request and its outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// Index of the operation, unique in the history.
    pub index: u64,
    /// Process that made the request. A process runs one operation at a time. After an unknown
    /// outcome, the client continues as a new process, because the old request may still take
    /// effect.
    pub process: u64,
    /// Session of the operation. Session guarantees apply to the operations of one session, in
    /// order.
    pub session: u64,
    /// Part of the workload, such as `register` or `lock`. Shown in the report.
    pub part: Option<Text>,
    /// Time of the request.
    pub call: Nanos,
    /// Time at which the answer arrived or the client gave up. An operation with an unknown outcome
    /// may take effect later.
    pub ret: Nanos,
    /// The request and, if it was answered, the result.
    pub action: Action,
    /// Outcome of the operation.
    pub outcome: Outcome,
    /// Requested level of a read. `None` for writes, and for reads in histories without levels. An
    /// operation without a level must be linearizable.
    pub level: Option<Level>,
    /// Header of the answer.
    pub seen: Option<Seen>,
}

/// Outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation was executed and answered, even if a comparison in it failed.
    Ok,
    /// The operation was definitely not applied. Contains the reason.
    Fail(Text),
    /// The operation may have been applied, may be applied later, or may never be. Contains the
    /// reason.
    Unknown(Text),
}

/// Header of an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Seen {
    /// Member that answered; 0 if unknown.
    pub node: NodeId,
    /// Term of the member.
    pub term: u64,
    /// For a read, the revision of the state that it read. For a write, the store's revision after the
    /// write was applied.
    pub revision: Revision,
    /// Applied log index of the member at that revision.
    pub applied: u64,
    /// Role of the member that served the read.
    pub role: Option<MemberRole>,
    /// The mechanism that the member used to provide the level.
    pub mechanism: Option<Mechanism>,
    /// Level at which the read was served.
    pub served: Option<Level>,
    /// Staleness bound that the member could prove.
    pub staleness_bound: Option<Nanos>,
    /// Whether the write was deduplicated and returned the stored answer of an earlier attempt.
    pub stored: bool,
}

/// A request. Fields that hold its result are `None` unless the outcome is `Ok`.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Reads a key.
    Read {
        /// The key.
        key: Text,
        /// What was found; `Some(None)` if the key did not exist.
        found: Option<Option<Found>>,
    },
    /// Sets a key.
    Write {
        /// The key.
        key: Text,
        /// The new value.
        value: Text,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Text,
        /// Whether the key existed.
        existed: Option<bool>,
    },
    /// Sets a key if it has the expected value (compare-and-set).
    Cas {
        /// The key.
        key: Text,
        /// Expected value; `None` if the key must not exist.
        old: Option<Text>,
        /// The new value.
        new: Text,
        /// Whether the expected value matched.
        swapped: Option<bool>,
    },
    /// Reads all keys with a prefix.
    Range {
        /// The prefix.
        prefix: Text,
        /// Keys and values in key order.
        found: Option<Vec<(Text, Found)>>,
    },
    /// Runs all steps atomically if all conditions hold, otherwise none.
    Txn {
        /// The conditions.
        when: Vec<Condition>,
        /// The steps. Each sees the effects of those before it.
        steps: Vec<Step>,
        /// Whether the conditions held.
        applied: Option<bool>,
    },
    /// Acquires a lock, or leadership in an election.
    Acquire {
        /// Name of the lock.
        lock: Text,
        /// Fencing token. It increases with every holder.
        token: Option<u64>,
        /// Time until which the holder may assume that it holds the lock without renewing it.
        sure_until: Option<Nanos>,
    },
    /// Renews a lock by keeping its lease alive.
    Renew {
        /// Name of the lock.
        lock: Text,
        /// Token of the holder.
        token: u64,
        /// New time until which the holder may assume that it holds the lock.
        sure_until: Option<Nanos>,
    },
    /// Releases a lock. The client stops relying on the lock as soon as it makes the call.
    Release {
        /// Name of the lock.
        lock: Text,
        /// Token of the holder; 0 for a lock without tokens.
        token: u64,
    },
    /// Sets a key if the lock is still held with this token.
    Guarded {
        /// Name of the lock.
        lock: Text,
        /// Token of the writer.
        token: u64,
        /// The key.
        key: Text,
        /// The new value.
        value: Text,
        /// Whether the write was applied; `false` if the lock was lost.
        done: Option<bool>,
    },
    /// Grants a lease.
    Grant {
        /// Time to live without a keep-alive.
        ttl: Nanos,
        /// Id of the new lease.
        lease: Option<u64>,
    },
    /// Keeps a lease alive.
    KeepAlive {
        /// Id of the lease.
        lease: u64,
        /// New time to live; `Some(0)` if the lease has expired or been revoked.
        ttl: Option<Nanos>,
    },
    /// Revokes a lease and deletes its keys.
    Revoke {
        /// Id of the lease.
        lease: u64,
    },
    /// Sets a key and attaches it to a lease.
    Attach {
        /// Id of the lease.
        lease: u64,
        /// The key.
        key: Text,
        /// The new value.
        value: Text,
    },
}

/// A key's value with its metadata. Numbers are 0 if the answer did not contain them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The value.
    pub value: Text,
    /// Revision of the last change.
    pub mod_revision: Revision,
    /// Revision at which the key was created.
    pub create_revision: Revision,
    /// Number of changes since the key was created.
    pub version: u64,
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The key.
    pub key: Text,
    /// Expected state of the key.
    pub expected: Expected,
}

/// Expected state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The key must have this value; `None` if the key must not exist.
    Value(Option<Text>),
    /// The key must have this modification revision; 0 if the key must not exist.
    ModRevision(Revision),
}

/// A step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reads a key. The result is `Some(None)` if the key did not exist.
    Read(Text, Option<Option<Found>>),
    /// Sets a key to a value.
    Write(Text, Text),
    /// Reads a list. A missing key is an empty list.
    List(Text, Option<Vec<Text>>),
    /// Appends an element to a list. Elements are unique in their list. The store represents a list
    /// as space-separated elements.
    Append(Text, Text),
}

impl Operation {
    /// Returns whether the operation was executed and answered, even if a comparison in it failed.
    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Returns whether the outcome is unknown.
    pub fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown(_))
    }

    /// Returns the keys that the operation has changed, or may have changed if its outcome is unknown.
    pub fn written_keys(&self) -> Vec<&Text> {
        let mut keys = Vec::new();
        if effect::effect(self) != Effect::None {
            effect::changes(&self.action, |key, _| keys.push(key));
        }
        keys
    }

    /// Returns the revision in the answer, or 0 if there is none.
    pub fn revision(&self) -> Revision {
        self.seen.map_or(0, |seen| seen.revision)
    }
}
