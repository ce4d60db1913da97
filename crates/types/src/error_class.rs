//! Sorts errors into classes. Every rule about trying again reads the class, so a kind of error is judged in one place.
//!
//! Several rules take `fails_over`, which says whether the caller moves to another member when one stops. A client
//! does, and an embedded node does not.

use crate::{Error, Limit};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// The request or its destination is wrong, and stays wrong.
    Wrong,
    /// The id that the request asks for is in use.
    Taken,
    /// The lease, lock or revision that the request names no longer exists.
    Gone,
    /// The write is refused until room is made on a disk or in the index, an alarm is cleared, or the caller uses a new session.
    Blocked,
    /// The member has not reached the revision that the request names.
    Early,
    /// The member cannot serve the read at the requested level or on the requested route.
    Unqualified,
    /// The member waited for a revision until the request's deadline.
    Lagging,
    /// No leader could be reached, and the request had no effect.
    Unavailable,
    /// The member asks the caller to back off.
    Overloaded,
    /// The member is shutting down, or has failed.
    Stopping,
    /// The member no longer belongs to the cluster.
    Removed,
    /// The deadline passed, or the connection broke, before the response arrived.
    Unanswered,
    /// The member responded that it cannot tell whether the write was applied.
    Unknown,
}

impl Error {
    fn class(&self) -> Class {
        match self {
            Error::TooLarge { .. } if self.limit().is_some_and(Limit::is_on_stored_data) => Class::Blocked,
            Error::Invalid(_)
            | Error::Refused { .. }
            | Error::Start(_)
            | Error::Decode { .. }
            | Error::TooLarge { .. }
            | Error::KeyNotFound(_)
            | Error::MemberNotFound(_)
            | Error::ChangeRefused(_)
            | Error::Protocol(_)
            | Error::WrongCluster(_) => Class::Wrong,
            Error::LeaseExists(_) => Class::Taken,
            Error::Compacted { .. } | Error::LeaseNotFound(_) | Error::LockLost { .. } => Class::Gone,
            Error::Alarm(_) | Error::NoSpace { .. } | Error::SessionExpired(_) | Error::SessionSeq { .. } => {
                Class::Blocked
            }
            Error::FutureRevision { .. } => Class::Early,
            Error::WrongRoute { .. } | Error::LeaseExpired | Error::TooStale { .. } => Class::Unqualified,
            Error::WaitTimeout { .. } => Class::Lagging,
            Error::NotLeader { .. }
            | Error::NoLeader
            | Error::NoQuorum
            | Error::NotReady(_)
            | Error::Connection { maybe_committed: false, .. } => Class::Unavailable,
            Error::Overloaded { .. } => Class::Overloaded,
            Error::ShuttingDown | Error::Stopped(_) => Class::Stopping,
            Error::Removed(_) => Class::Removed,
            Error::Deadline { .. } | Error::Connection { maybe_committed: true, .. } => Class::Unanswered,
            Error::UnknownOutcome(_) => Class::Unknown,
        }
    }

    /// Whether a retry of the same request is safe and might succeed. A timeout is not retryable, because the call has
    /// used up the time that its caller allowed. Neither are [`ShuttingDown`](Error::ShuttingDown) and
    /// [`Stopped`](Error::Stopped), because a `Node` never serves again after them.
    pub fn retryable(&self) -> bool {
        matches!(self.class(), Class::Early | Class::Unqualified | Class::Unavailable | Class::Overloaded)
    }
}

/// The workspace's own questions about an error. Users have [`Error::retryable`] and [`Error::maybe_committed`].
pub trait ErrorClass {
    /// Like [`Error::retryable`], for a caller that can move to another member if this one is stopping.
    fn is_retryable_with_failover(&self) -> bool;

    /// The field `retryable` of an error in gRPC or JSON. Its reader has tried only one member, so the field also
    /// covers a timeout without effect, and a member that is stopping or was removed.
    ///
    /// A wait for a lock that has timed out is not retryable. A loop that follows the field would otherwise wait forever.
    fn is_retryable_on_wire(&self) -> bool;

    /// Whether the request got no definite response. It can be repeated if applying it twice does no harm.
    fn is_inconclusive(&self) -> bool;

    /// Whether the replicated state machine itself refused the write. The refusal then holds for earlier attempts
    /// too. `Invalid` and `TooLarge` do not count: they depend on the limits of one member, and another member may
    /// have accepted an earlier attempt.
    fn is_final_refusal(&self) -> bool;

    /// Whether the same linearizable read, or the same watch, may succeed later.
    fn is_temporary(&self, fails_over: bool) -> bool;

    /// Whether no leader could be reached, and the request had no effect.
    fn is_unavailable(&self) -> bool;

    /// Whether the cluster could not be reached, or had no leader.
    fn is_outage(&self, fails_over: bool) -> bool;

    /// Whether a new campaign, with a new lease, may succeed after this error. A write with an unknown outcome does
    /// no harm here, because the lease that it granted or used is given up.
    fn can_heal(&self, fails_over: bool) -> bool;

    /// Whether the error has the reason `INVALID` on the wire.
    fn is_invalid(&self) -> bool;
}

impl ErrorClass for Error {
    fn is_retryable_with_failover(&self) -> bool {
        self.retryable() || self.class() == Class::Stopping
    }

    fn is_retryable_on_wire(&self) -> bool {
        match self.class() {
            Class::Lagging | Class::Removed => true,
            Class::Unanswered => !self.maybe_committed() && !self.is_not_acquired(),
            _ => self.is_retryable_with_failover(),
        }
    }

    fn is_inconclusive(&self) -> bool {
        matches!(self.class(), Class::Lagging | Class::Unanswered | Class::Unknown)
    }

    fn is_final_refusal(&self) -> bool {
        matches!(self.class(), Class::Taken | Class::Gone | Class::Early)
    }

    fn is_temporary(&self, fails_over: bool) -> bool {
        match self.class() {
            Class::Unavailable | Class::Overloaded | Class::Unanswered => true,
            class => class == Class::Stopping && fails_over,
        }
    }

    fn is_unavailable(&self) -> bool {
        self.class() == Class::Unavailable
    }

    fn is_outage(&self, fails_over: bool) -> bool {
        match self.class() {
            Class::Unavailable | Class::Unanswered | Class::Unknown => true,
            class => class == Class::Stopping && fails_over,
        }
    }

    fn can_heal(&self, fails_over: bool) -> bool {
        match self.class() {
            Class::Wrong | Class::Taken => false,
            Class::Stopping | Class::Removed => fails_over,
            _ => true,
        }
    }

    fn is_invalid(&self) -> bool {
        matches!(self, Error::Invalid(_) | Error::Refused { .. } | Error::Start(_) | Error::Decode { .. })
    }
}
