//! The commands of the replicated state machine and their answers.

use std::time::Duration;

use bytes::Bytes;
use quorate_types::{
    Alarm, Delete, DeleteResult, Error, Granted, Guard, KeyRange, KeyValue, LeaseId, Limit, NodeId, OpResult,
    Put, Revision, Revoked, SessionSeq, Txn, TxnResult,
};

use super::{
    AuthUpdate, Caller, Denial, Part, Parts,
    apply::{
        claims::{Claim, LockCall},
        etcd::EtcdTxn,
        import::Import,
    },
};

/// A decoded command from the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Identifies the request in the members' log messages. Has no effect on the state.
    pub request_id: String,
    /// Makes the command exactly-once: a retry returns the stored response.
    pub session: Option<SessionSeq>,
    /// Fencing guards. The command is refused unless all of them hold.
    pub guards: Vec<Guard>,
    /// The command is refused unless this caller may run it.
    pub caller: Caller,
    pub op: Operation,
}

impl From<Operation> for Command {
    /// Creates a trusted command without a request id, session or guards.
    fn from(op: Operation) -> Command {
        Command { request_id: String::new(), session: None, guards: Vec::new(), caller: Caller::Trusted, op }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Put(Put),
    Delete(Delete),
    Txn(Txn),
    Compact(Revision),
    /// A no-op. Reads at level `log` append this entry to the log and wait until it is applied.
    Marker,
    Grant(GrantLease),
    Revoke(LeaseId),
    Expire(Expire),
    /// Timestamps the newest revision with the leader's clock, in milliseconds since the Unix epoch.
    Time {
        unix_ms: u64,
    },
    EtcdTxn(EtcdTxn),
    SetAlarm(SetAlarm),
    LeaseProgress(LeaseProgress),
    Claim(Box<Claim>),
    /// Withdraws the claims of calls that have failed.
    Withdraw(Vec<LockCall>),
    Import(Import),
    Auth(Box<AuthUpdate>),
}

impl Operation {
    /// Whether the operation can store a pair or a lease.
    pub fn adds_data(&self) -> bool {
        self.puts_keys() || matches!(self, Operation::Grant(_))
    }

    /// Whether the operation contains a put, in any branch.
    pub fn puts_keys(&self) -> bool {
        match self {
            Operation::Import(import) => !import.pairs.is_empty(),
            _ => self.any_part(|part| matches!(part, Part::Put(_))),
        }
    }

    /// Calls `visit` with the lease that each put names, in any branch. That is 0 for a put without a lease.
    pub fn for_each_put_lease(&self, visit: &mut dyn FnMut(LeaseId)) {
        match self {
            Operation::Import(import) => import.pairs.iter().for_each(|pair| visit(pair.lease)),
            _ => self.for_each_part(|part| {
                if let Part::Put(put) = part {
                    visit(put.lease);
                }
            }),
        }
    }

    /// Whether the operation is a transaction without a put or a delete, in any branch.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Operation::Txn(_) | Operation::EtcdTxn(_))
            && !self.any_part(|part| matches!(part, Part::Put(_) | Part::Delete(_)))
    }

    /// Whether the operation contains a range of keys. Such an operation does bounded work, but can take much
    /// longer than an operation on individual keys.
    pub fn has_ranges(&self) -> bool {
        self.any_keys(&mut |keys, _| is_range(keys))
    }

    /// Whether `is` holds for the keys of any compare, delete or read. It also receives the revision that is read.
    pub(crate) fn any_keys(&self, is: &mut dyn FnMut(&KeyRange, Revision) -> bool) -> bool {
        self.any_part(|part| part.selection().is_some_and(|(keys, revision)| is(keys, revision)))
    }

    /// The maximum number of stored values that the operation copies into new records. The command does not
    /// contain these values, so its size does not reflect their cost.
    pub fn copied_values(&self) -> usize {
        if let Operation::EtcdTxn(txn) = self { txn.copied_values() } else { 0 }
    }

    /// The total size of the ends of the operation's ranges, including those that select a single key.
    pub fn end_bytes(&self) -> usize {
        EtcdTxn::of(self).map_or(0, |txn| txn.end_bytes())
    }

    /// Whether the operation has ranges or copies values, and can therefore be slow even if it is small.
    pub fn is_expensive(&self) -> bool {
        self.has_ranges() || self.copied_values() > 0
    }
}

pub(super) fn is_range(keys: &KeyRange) -> bool {
    keys.single().is_none()
}

/// A lease to grant. It carries the proposer's limits, because members may be configured
/// differently and must still agree on the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantLease {
    /// The id; 0 generates one from `generated_id_min` and the index of the log entry.
    pub lease: LeaseId,
    /// Time to live without a keep-alive. The state stores it, and the leader counts it down.
    pub ttl_ms: u64,
    pub session: bool,
    /// The maximum number of leases, sessions included.
    pub leases_max: u64,
    pub sessions_max: u64,
    /// The lowest id to generate. Log entries written by older versions have 0, which stands for 2^62.
    pub generated_id_min: LeaseId,
}

/// Raises an alarm for a member, or clears it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetAlarm {
    pub member: NodeId,
    pub alarm: Alarm,
    pub raised: bool,
}

/// Leases that have expired, as measured by the leader of `term`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expire {
    /// The leases to expire. Those that no longer exist are skipped.
    pub leases: Vec<ExpiredLease>,
    /// The proposer's term. The command has no effect if its log entry has a different term, because the
    /// new leader may have renewed the leases.
    pub term: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredLease {
    pub lease: LeaseId,
    /// The index of the log entry that granted the lease; 0 matches any. This keeps the command from expiring
    /// a newer lease that has reused the id.
    pub granted_at: u64,
}

/// How far leases have run out, as measured by the leader of `term`. The next leader continues from there.
///
/// The *lease clock* counts milliseconds. Each leader continues it from the last recorded reading, so it never
/// runs faster than real time. A lease that is marked as idle has not been renewed since its reading, and no
/// leader renews it until the log has resumed it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseProgress {
    /// The proposer's term. The command has no effect if its log entry has a different term.
    pub term: u64,
    pub clock_ms: u64,
    /// The proposer had applied this entry when it chose `idle`. Leases that were granted later are skipped.
    pub applied_index: u64,
    pub idle: Vec<IdleLease>,
    pub resumed: Vec<LeaseId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleLease {
    pub lease: LeaseId,
    /// A reading of the lease clock that is not earlier than the last renewal.
    pub since_ms: u64,
}

/// The result of applying a command. It is the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub log_index: u64,
    pub log_term: u64,
    /// The store's revision after the command.
    pub revision: Revision,
    pub outcome: Outcome,
    /// Whether this is the stored response to an earlier attempt at the same request.
    pub deduplicated: bool,
}

/// The answer to an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The pair that the put replaced, if `prev_kv` was set.
    Put(Option<KeyValue>),
    /// The number of deleted keys, and their pairs if `prev_kv` was set.
    Delete(DeleteResult),
    /// The branch that was executed, and the results of its operations.
    Txn(TxnResult),
    /// The results of a put, a delete or a transaction whose pairs are too many for an answer, without those
    /// pairs. [`Plan`](super::Plan) reads them. A put or a delete has one result.
    Deferred(TxnResult),
    Compact,
    /// The answer to an operation that has no result of its own, such as a marker or a recorded time.
    Marker,
    Grant(Granted),
    Revoke(Revoked),
    SetAlarm,
    Expire {
        /// The number of leases that were removed or had some of their keys deleted.
        leases: u64,
        /// The number of keys deleted with them.
        deleted: u64,
    },
    /// The command was refused and changed nothing.
    Refused(Rejection),
}

impl Outcome {
    /// Returns the results of a transaction, or the one result of a put or a delete. Any other outcome is
    /// returned as the error.
    pub fn into_results(self) -> Result<TxnResult, Outcome> {
        let only = |result| Ok(TxnResult { succeeded: true, results: vec![result] });
        match self {
            Outcome::Put(previous) => only(OpResult::Put(previous)),
            Outcome::Delete(result) => only(OpResult::Delete(result)),
            Outcome::Txn(result) => Ok(result),
            other => Err(other),
        }
    }
}

/// Why a command was refused. Deterministic: all members refuse the same commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    Compacted {
        requested: Revision,
        compacted: Revision,
    },
    FutureRevision {
        requested: Revision,
        current: Revision,
    },
    LeaseNotFound(LeaseId),
    LeaseExists(LeaseId),
    /// A put tried to preserve the value or lease of a key that does not exist.
    KeyNotFound(Bytes),
    /// An alarm blocks the command.
    Alarm(Alarm),
    Denied(Denial),
    TooMany {
        what: String,
        limit: u64,
    },
    /// The command would delay all others for too long.
    TooMuchWork {
        what: String,
        limit: u64,
        /// The work that was counted when the limit was exceeded.
        actual: u64,
    },
    SessionExpired(LeaseId),
    /// The client has acknowledged the response to this request, so the response is no longer stored and a
    /// retry cannot be answered.
    SessionSeq {
        seq: u64,
        /// The lowest sequence number that is not acknowledged.
        acknowledged_below: u64,
    },
    /// A guard does not hold: the client has lost its lock.
    LockLost {
        /// The key that represents the client's hold on the lock.
        owner_key: Bytes,
        token: Revision,
        /// The fencing token of the current holder; 0 if the lock is free, or if finding the holder
        /// would have meant scanning too many keys.
        current_token: Revision,
    },
    /// The pairs do not fit into one answer, and the rules do not allow to defer it.
    AnswerTooLarge {
        /// The maximum size of an answer in bytes.
        limit: u64,
        /// A lower bound on the size that the answer would have had.
        actual: u64,
    },
}

/// The suggested backoff after a limit is reached. A retry cannot succeed until another client's lease
/// expires or is revoked.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl From<Denial> for Rejection {
    fn from(denial: Denial) -> Rejection {
        Rejection::Denied(denial)
    }
}

impl From<Rejection> for Error {
    fn from(refusal: Rejection) -> Error {
        match refusal {
            Rejection::Compacted { requested, compacted } => Error::Compacted { requested, compacted },
            Rejection::FutureRevision { requested, current } => Error::FutureRevision { requested, current },
            Rejection::LeaseNotFound(lease) => Error::LeaseNotFound(lease),
            Rejection::LeaseExists(lease) => Error::LeaseExists(lease),
            Rejection::KeyNotFound(key) => Error::KeyNotFound(key),
            Rejection::Alarm(alarm) => Error::Alarm(alarm),
            Rejection::Denied(denial) => denial.into(),
            Rejection::TooMany { what, limit } => Error::Overloaded { what, limit, retry_after: RETRY_AFTER },
            Rejection::TooMuchWork { what, limit, actual } => Error::TooLarge { what, limit, actual },
            Rejection::SessionExpired(session) => Error::SessionExpired(session),
            Rejection::SessionSeq { seq, acknowledged_below } => {
                Error::SessionSeq { seq, acknowledged_below }
            }
            Rejection::LockLost { owner_key, token, current_token } => {
                Error::LockLost { owner_key, token, current_token }
            }
            Rejection::AnswerTooLarge { limit, actual } => {
                Error::TooLarge { what: Limit::PrevKvAnswerBytes.into(), limit, actual }
            }
        }
    }
}
