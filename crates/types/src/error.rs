//! The error type of the public API, and helpers for error messages.

use std::{any::Any, time::Duration};

use bytes::Bytes;

use crate::{Alarm, Limit, NodeId, Refusal, Revision, StartError, phrases};

/// The current leader, as reported by a member that refuses a request.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Error, LeaderHint};
///
/// fn redirect(error: &Error) -> Option<&LeaderHint> {
///     match error {
///         Error::NotLeader { leader, .. } => leader.as_ref(),
///         _ => None,
///     }
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderHint {
    /// The leader's id.
    pub id: NodeId,
    /// The leader's client address. May be empty.
    pub client_addr: String,
}

/// The error type for all requests, whether they go to an embedded node or through a client.
///
/// Two things determine what a caller can do: whether it is safe to retry the request
/// ([`retryable`](Error::retryable)), and whether a failed write may still take effect
/// ([`maybe_committed`](Error::maybe_committed)).
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Error, Refusal};
///
/// fn advice(error: &Error) -> &str {
///     match error {
///         Error::Refused { refusal: Refusal::PermissionDenied, .. } => "ask for the permission",
///         error if error.maybe_committed() => "read the key before you write again",
///         error if error.retryable() => "try again",
///         _ => "give up",
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is invalid. Retrying cannot help.
    #[error("{0}")]
    Invalid(String),
    /// The request was refused because of users, roles or permissions, and had no effect.
    #[error("{why}")]
    Refused {
        /// The kind of refusal.
        refusal: Refusal,
        /// The whole message.
        why: String,
    },
    /// A member cannot start with its settings, its data directory or its address.
    #[error(transparent)]
    Start(StartError),
    /// A stored key or value is not the text, or the type, that the caller expects.
    #[error("{why}")]
    Decode {
        /// The key.
        key: Bytes,
        /// The whole message.
        why: String,
    },
    /// The request, its result or a mirror exceeds a limit.
    #[error("{}", excess(.what, *.limit, *.actual))]
    TooLarge {
        /// The name of the limit, such as `limits.key_bytes_max`. [`Error::limit`] returns it as a type.
        what: String,
        /// The limit.
        limit: u64,
        /// The size of the request, in the unit of the limit.
        actual: u64,
    },
    /// The requested revision has been compacted.
    #[error("revision {requested} is compacted: the oldest readable one is {compacted}")]
    Compacted {
        /// The requested revision.
        requested: Revision,
        /// The oldest revision that can be read.
        compacted: Revision,
    },
    /// The member has not reached the requested revision.
    #[error("revision {requested} is in the future: this member is at {current}")]
    FutureRevision {
        /// The requested revision.
        requested: Revision,
        /// The member's newest revision.
        current: Revision,
    },
    /// The lease never existed, has expired, or was revoked.
    #[error("lease {0} does not exist")]
    LeaseNotFound(u64),
    /// The requested lease id is taken. Choose another one, or pass 0 to let the cluster generate
    /// one.
    #[error("lease {0} already exists")]
    LeaseExists(u64),
    /// The write tried to preserve the value or lease of a key that does not exist. Only clients of the etcd
    /// API send such writes.
    #[error("key {} does not exist", printable(.0))]
    KeyNotFound(Bytes),
    /// An alarm blocks the write. Fix the cause, then clear the alarm with `etcdctl alarm disarm`.
    #[error("alarm {0} is raised")]
    Alarm(Alarm),
    /// The session has expired or was closed, so this attempt had no effect. Open a new session.
    ///
    /// An earlier attempt at the same write may have been applied.
    #[error("session {0} has ended; this attempt had no effect")]
    SessionExpired(u64),
    /// The session has already acknowledged the response to this write, so the retry is not
    /// applied.
    #[error(
        "request {seq} was not applied: its session has acknowledged all requests below {acknowledged_below}"
    )]
    SessionSeq {
        /// The request's sequence number.
        seq: u64,
        /// The lowest sequence number that the session has not acknowledged.
        acknowledged_below: u64,
    },
    /// A guard did not hold: the caller has lost its lock. The write was not applied. Stop the work
    /// that the lock protects.
    #[error("lock lost: {} is not held with token {token}{}", printable(.owner_key), holder(*.current_token))]
    LockLost {
        /// The key that represented the caller in the lock's queue.
        owner_key: Bytes,
        /// The fencing token of the guard.
        token: Revision,
        /// The fencing token of the current holder. 0 if there is none, or if it is unknown because
        /// too many other keys start with the lock's name.
        current_token: Revision,
    },
    /// Only the leader can serve the request, and this member is not the leader. The request had no effect.
    #[error("member is not the leader{}", leader_id(.leader))]
    NotLeader {
        /// The leader, if this member knows it.
        leader: Option<LeaderHint>,
    },
    /// The read's route excludes this member. Try another member.
    #[error("route {asked} is not served here: member {member} is {role}")]
    WrongRoute {
        /// The requested route.
        asked: String,
        /// The member that refused.
        member: NodeId,
        /// The role of that member.
        role: String,
        /// The leader, if this member knows it.
        leader: Option<LeaderHint>,
    },
    /// No leader is known. The request had no effect and can be retried.
    #[error("no leader is known")]
    NoLeader,
    /// The leader cannot reach a quorum. The request had no effect and can be retried.
    #[error("the leader has no quorum")]
    NoQuorum,
    /// The member cannot serve for now, for example because it has not yet recovered its state. A client also returns this
    /// if it finds only members that are stopping. The request had no effect and can be retried.
    #[error("member is not ready: {0}")]
    NotReady(String),
    /// The node is shutting down, or has shut down. The request had no effect, and a retry on this node cannot succeed.
    #[error("member is shutting down")]
    ShuttingDown,
    /// The leader does not hold the valid lease that a read at [`Level::Lease`](crate::Level::Lease)
    /// requires. Try again, or read at [`Level::LeaseOrIndex`](crate::Level::LeaseOrIndex).
    #[error("the leader's lease has expired")]
    LeaseExpired,
    /// The member cannot prove that its data is as fresh as requested. Try another member, or raise
    /// `max_age`.
    #[error("too stale: this member can prove {}, but the read allows {} ms", age(.have), .want.as_millis())]
    TooStale {
        /// The staleness bound that the member can prove, if any.
        have: Option<Duration>,
        /// The staleness that the read allows.
        want: Duration,
    },
    /// The member did not reach the requested revision before the deadline. Try another member, or wait
    /// longer.
    #[error("revision {want} was not applied here within the deadline: this member is at {have}")]
    WaitTimeout {
        /// The member's newest revision.
        have: Revision,
        /// The requested revision.
        want: Revision,
    },
    /// The request was not answered before its deadline.
    #[error("deadline exceeded while waiting for {waiting_for}{}", warning(*.maybe_committed))]
    Deadline {
        /// What the request was waiting for.
        waiting_for: String,
        /// Whether the write may still be applied.
        maybe_committed: bool,
    },
    /// The outcome of a write is unknown: it may have been applied, or may still be. Read the data before
    /// retrying the write.
    #[error("the outcome of the write is unknown: {0}")]
    UnknownOutcome(String),
    /// The member is overloaded. The request had no effect. Back off and retry.
    #[error("overloaded: {what} is at its limit of {limit}")]
    Overloaded {
        /// The name of the limit that was reached.
        what: String,
        /// The limit.
        limit: u64,
        /// How long to wait before the next attempt.
        retry_after: Duration,
    },
    /// The leader, or a member needed for the quorum, is nearly out of disk space. The request had no effect.
    /// Reads, deletes and compaction still work.
    #[error(
        "disk space is low on member {member}: {free} {unit} are free, {needed} are kept in reserve (free space on its \
         disk, or delete keys and compact)"
    )]
    NoSpace {
        /// The member whose disk is nearly full.
        member: NodeId,
        /// The resource that is running low: `bytes` or `inodes`.
        unit: String,
        /// The amount that is free.
        free: u64,
        /// The amount that must stay free for this write.
        needed: u64,
    },
    /// The member has failed, or has learned of its removal, and serves no more requests, so a retry on this node
    /// cannot succeed. The text is the cause.
    #[error("member has stopped: {0}")]
    Stopped(String),
    /// No member could be reached, or the connection was lost before the answer arrived.
    #[error("{} {endpoint}: {why}{}", disconnected(*.maybe_committed), warning(*.maybe_committed))]
    Connection {
        /// The address of the member.
        endpoint: String,
        /// The cause.
        why: String,
        /// Whether the write was sent and may still be applied.
        maybe_committed: bool,
    },
    /// The peer sent a message that this version does not understand.
    #[error("unexpected answer: {0}")]
    Protocol(String),
    /// The peer belongs to another cluster, or is not the member that the call was meant for.
    #[error("wrong cluster or member: {0}")]
    WrongCluster(String),
    /// The cluster has no member with this id.
    #[error("the cluster has no member {0}")]
    MemberNotFound(NodeId),
    /// The change was not made: another membership change is in progress, too few members would remain
    /// available, or a member runs a version that is too old for the request.
    #[error("the change was refused: {0}")]
    ChangeRefused(String),
    /// This member was removed from its cluster. Its id is never reused.
    #[error(
        "member {0} was removed from its cluster: to add this machine again, restart it if it has --peers. Any other \
         member must join with an empty data directory (docs/runbook.md, \"Replace a member\")"
    )]
    Removed(NodeId),
}

impl Error {
    /// Creates the error for a request that timed out without taking effect. `waiting_for` is a noun phrase,
    /// such as `a session`.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Error;
    ///
    /// let error = Error::deadline("a session");
    /// assert_eq!(error.to_string(), "deadline exceeded while waiting for a session");
    /// assert!(!error.maybe_committed());
    /// ```
    pub fn deadline(waiting_for: impl Into<String>) -> Error {
        Error::Deadline { waiting_for: waiting_for.into(), maybe_committed: false }
    }

    /// Creates the error for a request that exceeds the limit `what`: a [`Limit`], or its name.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::{Error, Limit};
    ///
    /// let error = Error::too_large(Limit::KeyBytes, 8192, 10_000);
    /// assert!(!error.retryable());
    /// ```
    pub fn too_large(what: impl Into<String>, limit: usize, actual: usize) -> Error {
        Error::TooLarge { what: what.into(), limit: limit as u64, actual: actual as u64 }
    }

    /// The limit that the request has exceeded, if that is the error and this version knows the limit.
    pub fn limit(&self) -> Option<Limit> {
        if let Error::TooLarge { what, .. } = self { Limit::named(what) } else { None }
    }

    /// Whether a lock or an election was not won within the time that `wait` allows. The error is then a
    /// [`Deadline`](Error::Deadline).
    pub fn is_not_acquired(&self) -> bool {
        matches!(self, Error::Deadline { waiting_for, .. } if waiting_for == phrases::THE_LOCK)
    }

    /// Whether the failed write may have been applied, or may still be.
    pub fn maybe_committed(&self) -> bool {
        match self {
            Error::UnknownOutcome(_) => true,
            Error::Deadline { maybe_committed, .. } | Error::Connection { maybe_committed, .. } => {
                *maybe_committed
            }
            _ => false,
        }
    }

    /// A stable name for scripts and logs, such as `no_leader`. For a refusal, it is [`Refusal::name`].
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Error;
    ///
    /// assert_eq!(Error::NoLeader.reason(), "no_leader");
    /// assert_eq!(Error::LeaseNotFound(7).reason(), "lease_not_found");
    /// ```
    pub fn reason(&self) -> &'static str {
        match self {
            Error::Invalid(_) | Error::Start(_) | Error::Decode { .. } => "invalid",
            Error::Refused { refusal, .. } => refusal.name(),
            Error::TooLarge { .. } => "too_large",
            Error::Compacted { .. } => "compacted",
            Error::FutureRevision { .. } => "future_revision",
            Error::LeaseNotFound(_) => "lease_not_found",
            Error::LeaseExists(_) => "lease_exists",
            Error::KeyNotFound(_) => "key_not_found",
            Error::Alarm(_) => "alarm",
            Error::SessionExpired(_) => "session_expired",
            Error::SessionSeq { .. } => "session_seq",
            Error::LockLost { .. } => "lock_lost",
            Error::NotLeader { .. } => "not_leader",
            Error::WrongRoute { .. } => "wrong_route",
            Error::NoLeader => "no_leader",
            Error::NoQuorum => "no_quorum",
            Error::NotReady(_) => "not_ready",
            Error::ShuttingDown => "shutting_down",
            Error::LeaseExpired => "lease_expired",
            Error::TooStale { .. } => "too_stale",
            Error::WaitTimeout { .. } => "wait_timeout",
            Error::Deadline { .. } => "deadline",
            Error::UnknownOutcome(_) => "unknown_outcome",
            Error::Overloaded { .. } => "overloaded",
            Error::NoSpace { .. } => "no_space",
            Error::Stopped(_) => "stopped",
            Error::Connection { .. } => "connection",
            Error::Protocol(_) => "protocol",
            Error::WrongCluster(_) => "wrong_cluster",
            Error::MemberNotFound(_) => "member_not_found",
            Error::ChangeRefused(_) => "change_refused",
            Error::Removed(_) => "removed",
        }
    }
}

/// Formats the message for [`Error::TooLarge`].
fn excess(what: &str, limit: u64, actual: u64) -> String {
    let known = Limit::named(what).and_then(|known| known.excess(limit, actual));
    known.unwrap_or_else(|| format!("{what}: {actual} exceeds the limit of {limit}"))
}

/// The length at which [`printable`] truncates a key.
const PRINTABLE_BYTES_MAX: usize = 64;

/// Formats a key for an error message: quoted, escaped, and truncated to 64 bytes.
pub fn printable(key: &[u8]) -> String {
    let ellipsis = if key.len() > PRINTABLE_BYTES_MAX { "…" } else { "" };
    format!("\"{}{ellipsis}\"", key[..key.len().min(PRINTABLE_BYTES_MAX)].escape_ascii())
}

/// The message of a caught panic, or "no message" if its payload is not text.
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or(panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

fn leader_id(leader: &Option<LeaderHint>) -> String {
    leader.as_ref().map_or(String::new(), |leader| format!("; member {} is", leader.id))
}

fn holder(token: Revision) -> String {
    match token {
        0 => "; no holder is known".to_owned(),
        token => format!("; the holder has token {token}"),
    }
}

fn age(have: &Option<Duration>) -> String {
    have.map_or("no bound".to_owned(), |age| format!("{} ms", age.as_millis()))
}

fn disconnected(maybe_committed: bool) -> &'static str {
    if maybe_committed { "lost the connection to" } else { "cannot reach" }
}

fn warning(maybe_committed: bool) -> &'static str {
    if maybe_committed { "; the write may have been applied" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work;

    /// Covers the limit names used across the workspace.
    #[test]
    fn every_limit_has_a_readable_error_message() {
        let message = |what: &str| Error::too_large(what, 64, 70).to_string();
        for (what, expected) in [
            ("limits.key_bytes_max", "the key is 70 bytes; limits.key_bytes_max is 64"),
            ("limits.value_bytes_max", "the value is 70 bytes; limits.value_bytes_max is 64"),
            ("limits.request_bytes_max", "the request is 70 bytes; limits.request_bytes_max is 64"),
            ("limits.txn_ops_max", "the transaction has 70 operations; limits.txn_ops_max is 64"),
            ("limits.txn_depth_max", "the transaction is nested 70 deep; limits.txn_depth_max is 64"),
            (
                work::KEYS_VISITED,
                "the write visits at least 70 keys; the limit on keys visited by one write is 64",
            ),
            (
                work::KEYS_DELETED,
                "the write deletes at least 70 keys and must be split up; \
                 the limit on keys deleted by one write is 64",
            ),
            (
                work::BYTES_READ,
                "the write reads at least 70 bytes; the limit on bytes read by one write is 64",
            ),
            ("of a message", "the message has at least 70 operations; the limit on a message is 64"),
            (
                "of a watch with prev_kv",
                "one revision has at least 70 bytes; the limit on a watch with prev_kv is 64",
            ),
            (
                "of a watch without fragment",
                "one revision has at least 70 bytes; the limit on a watch without fragment is 64",
            ),
        ] {
            assert_eq!(message(what), expected);
        }
        for what in [
            "limits.guards_max",
            "limits.lock_permits_max",
            "x-request-id",
            "request id",
            "endpoints",
            "standard input",
            "the answer with prev_kv",
            "the calls of a pipeline message",
        ] {
            assert_eq!(message(what), format!("{what}: 70 exceeds the limit of 64"));
        }
    }
}
