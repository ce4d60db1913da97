//! Leases, exactly-once sessions, locks and elections.

use std::{fmt, time::Duration};

use bytes::Bytes;

use super::{Header, KeyValue, LeaseId, Revision};

/// A request for a lease or a session. A session is a lease that also makes writes safe to retry.
///
/// ```
/// # use quorate_types as quorate;
/// # use std::time::Duration;
/// use quorate::{Grant, Limits};
///
/// // The cluster generates the id.
/// let grant = Grant { id: 0, ttl: Duration::from_secs(10), session: false };
/// assert!(grant.ttl >= Limits::default().lease_ttl_min);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The id of the lease. 0 lets the cluster generate one. A session must use 0.
    pub id: LeaseId,
    /// How long the lease lives without a keep-alive, between `Limits::lease_ttl_min` and
    /// `Limits::lease_ttl_max`.
    pub ttl: Duration,
    /// Creates a session: the store keeps the responses to its writes, so that a retry is not
    /// applied twice.
    pub session: bool,
}

/// A lease that was granted.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Granted, Put};
///
/// fn attach(put: Put, lease: &Granted) -> Put {
///     Put { lease: lease.id, ..put }
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The id of the lease.
    pub id: LeaseId,
    /// How long the lease lives without a keep-alive.
    pub ttl: Duration,
}

/// The result of revoking a lease.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Revoked;
///
/// fn had_keys(lease: &Revoked) -> bool {
///     lease.deleted > 0
/// }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revoked {
    /// The number of keys that were deleted. The first 10,000 go at the revision in the answer's header, and
    /// the rest in later revisions, before the answer.
    pub deleted: u64,
}

/// The answer to a keep-alive. The leader renewed the lease after a quorum had confirmed its
/// leadership.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::KeptAlive;
///
/// fn renew_after(lease: &KeptAlive) -> std::time::Duration {
///     lease.ttl / 3
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptAlive {
    /// The member that answered.
    pub header: Header,
    /// The id of the lease.
    pub id: LeaseId,
    /// The time to live. The leader starts counting after the keep-alive was sent, so a client that
    /// counts from the moment of sending never overestimates the remaining time.
    pub ttl: Duration,
}

/// The current state of a lease.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LeaseInfo;
///
/// fn expires_soon(lease: &LeaseInfo) -> bool {
///     lease.remaining < lease.ttl / 3
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The member that answered.
    pub header: Header,
    /// The id of the lease.
    pub id: LeaseId,
    /// The time to live that was granted.
    pub ttl: Duration,
    /// The remaining time to live, by the leader's clock.
    pub remaining: Duration,
    /// Whether the lease is a session.
    pub session: bool,
    /// The number of attached keys.
    pub key_count: u64,
    /// The attached keys, in order, if the request asked for them.
    pub keys: Vec<Bytes>,
    /// Whether the key list was truncated. To continue, request the keys after the last one.
    pub more: bool,
}

/// An element of a [`LeaseList`].
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LeaseSummary;
///
/// fn is_unused(lease: &LeaseSummary) -> bool {
///     !lease.session && lease.key_count == 0
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseSummary {
    /// The id of the lease.
    pub id: LeaseId,
    /// The time to live that was granted. 0 means that the lease has expired or was revoked, and its
    /// remaining keys are being deleted.
    pub ttl: Duration,
    /// Whether the lease is a session.
    pub session: bool,
    /// The number of attached keys.
    pub key_count: u64,
}

/// One page of the list of all leases.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LeaseList;
///
/// fn count_sessions(page: &LeaseList) -> usize {
///     page.leases.iter().filter(|lease| lease.session).count()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseList {
    /// The member that answered.
    pub header: Header,
    /// The leases, ordered by id.
    pub leases: Vec<LeaseSummary>,
    /// Whether more leases follow the last one.
    pub more: bool,
}

/// The maximum number of unacknowledged responses per session. At the limit, writes are refused.
pub const SESSION_RESPONSES_MAX: usize = 1024;

/// Identifies a write within a session. A retry with the same `seq` is not applied again: it gets
/// the stored response.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{LeaseId, SessionSeq};
///
/// fn first_request(session: LeaseId) -> SessionSeq {
///     SessionSeq { id: session, seq: 1, ack_below: 1 }
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionSeq {
    /// The id of the session.
    pub id: LeaseId,
    /// The request's sequence number within the session. Must be positive and unique.
    pub seq: u64,
    /// Acknowledges the responses to all requests below this number, which is at most `seq`. The
    /// store drops those responses and refuses retries of those requests.
    pub ack_below: u64,
}

/// A condition that fences off a writer that has lost its lock.
///
/// A write that carries a guard is refused with [`Error::LockLost`](crate::Error::LockLost) unless the key
/// `owner_key` exists and was created at the revision `fencing_token`. The store checks this when it applies
/// the write, so a holder that was paused past the expiry of its lease does no harm.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{CallOptions, Guard, Revision};
///
/// // A worker fences its writes with the key and the token that the lock's holder sent it.
/// fn fenced(owner_key: Vec<u8>, fencing_token: Revision) -> CallOptions {
///     let guard = Guard { owner_key: owner_key.into(), fencing_token };
///     CallOptions { guards: vec![guard], ..CallOptions::default() }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Guard {
    /// The key that represents the holder in the lock's queue.
    pub owner_key: Bytes,
    /// The create revision of that key.
    pub fencing_token: Revision,
}

/// How many sessions can hold a lock at once.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LockMode;
///
/// let semaphore = LockMode::Permits(3);
/// assert_eq!(semaphore.to_string(), "permits(3)");
/// assert_eq!(LockMode::default(), LockMode::Exclusive);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LockMode {
    /// One holder.
    #[default]
    Exclusive,
    /// Any number of shared holders, or one exclusive holder.
    Shared,
    /// At most this many holders, as in a semaphore. If callers pass different numbers, each is bound by
    /// the lowest among its own and those of the holders and waiters ahead of it.
    Permits(u32),
}

impl fmt::Display for LockMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockMode::Exclusive => f.write_str("exclusive"),
            LockMode::Shared => f.write_str("shared"),
            LockMode::Permits(permits) => write!(f, "permits({permits})"),
        }
    }
}

/// A request for a lock.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Acquire, LeaseId, LockMode};
///
/// fn read_lock(session: LeaseId) -> Acquire {
///     Acquire { name: "ledger".into(), session, mode: LockMode::Shared, value: "ann".into() }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The name of the lock: a key prefix without the trailing `/`.
    pub name: Bytes,
    /// The lease that the lock is tied to: the lock is released when the lease expires or is revoked.
    pub session: LeaseId,
    /// How many sessions can hold the lock at once.
    pub mode: LockMode,
    /// A value that is shown when the lock is inspected. In an election, this is the candidate's value.
    pub value: Bytes,
}

/// A lock that was granted.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{CallOptions, Held};
///
/// fn fenced(lock: &Held) -> CallOptions {
///     CallOptions { guards: vec![lock.guard()], ..CallOptions::default() }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The key that represents the holder in the lock's queue.
    pub owner_key: Bytes,
    /// The create revision of that key. Each grant of a lock has a larger token than the grants
    /// before it.
    pub fencing_token: Revision,
    /// The member that confirmed the grant, and the revision at which no other entry blocked the holder.
    pub header: Header,
}

impl Held {
    /// The guard to attach to writes, so that they are refused once the lock is lost.
    pub fn guard(&self) -> Guard {
        Guard { owner_key: self.owner_key.clone(), fencing_token: self.fencing_token }
    }
}

/// The progress of a lock request.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LockProgress;
///
/// fn is_waiting(progress: &LockProgress) -> bool {
///     matches!(progress, LockProgress::Queued { .. })
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockProgress {
    /// The request is waiting in the lock's queue.
    Queued {
        /// The key that represents the request in the queue.
        owner_key: Bytes,
        /// The number of queue entries ahead of it.
        position: u64,
    },
    /// The lock was granted.
    Granted(Held),
}

/// An entry in a lock's queue: a session that holds the lock or waits for it.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{LockEntry, LockMode};
///
/// fn holds_exclusively(entry: &LockEntry) -> bool {
///     entry.holds && matches!(entry.mode, LockMode::Exclusive)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockEntry {
    /// The entry's key and value. `lease` is the session, `create_revision` the fencing token.
    pub kv: KeyValue,
    /// The mode that the session asked for.
    pub mode: LockMode,
    /// Whether the session holds the lock.
    pub holds: bool,
}

/// The holders and waiters of a lock.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::LockState;
///
/// fn is_free(lock: &LockState) -> bool {
///     lock.entries.is_empty()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockState {
    /// The member that answered, and the revision of this state.
    pub header: Header,
    /// The queue in order of arrival. Holders come before waiters.
    pub entries: Vec<LockEntry>,
    /// Whether more waiters follow the last one.
    pub more: bool,
}

/// The leader of an election.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::ElectionLeader;
///
/// fn address(election: &ElectionLeader) -> Option<&[u8]> {
///     election.leader.as_ref().map(|leader| &leader.value[..])
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionLeader {
    /// The member that answered. To resume observing, pass `header.revision`.
    pub header: Header,
    /// The leader's key and value. `lease` is its session, `create_revision` its fencing token.
    /// `None` if the election has no leader.
    pub leader: Option<KeyValue>,
}
