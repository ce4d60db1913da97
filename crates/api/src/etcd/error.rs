//! etcd's errors. Clients match on both the code and the message, so both are part of the API.
//!
//! The code also decides whether a client's library sends the request again. clientv3 repeats every call after
//! `DEADLINE_EXCEEDED` or `CANCELLED`. After `UNAVAILABLE`, it repeats lease grants and revocations, and jetcd 0.7
//! repeats every write. A write whose outcome is unknown therefore has etcd's message, but the code `UNKNOWN`, unless
//! it is [harmless to repeat](EtcdError::repeatable).

use std::borrow::Cow;

use quorate_types::{Alarm, Error, ErrorClass, Limit, Refusal};
use tonic::{
    Code::{self, *},
    Status,
    metadata::AsciiMetadataValue,
};

/// An error as etcd reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct EtcdError {
    pub code: Code,
    pub text: Cow<'static, str>,
    /// The underlying node error. Its reason is sent in the metadata, because several Quorate
    /// errors map to the same etcd message.
    pub cause: Option<Box<Error>>,
}

const fn refusal(code: Code, text: &'static str) -> EtcdError {
    EtcdError { code, text: Cow::Borrowed(text), cause: None }
}

pub const KEY_EMPTY: EtcdError = refusal(InvalidArgument, "etcdserver: key is not provided");
pub const KEY_NOT_FOUND: EtcdError = refusal(InvalidArgument, "etcdserver: key not found");
pub const VALUE_PROVIDED: EtcdError = refusal(InvalidArgument, "etcdserver: value is provided");
pub const LEASE_PROVIDED: EtcdError = refusal(InvalidArgument, "etcdserver: lease is provided");
pub const DUPLICATE_KEY: EtcdError =
    refusal(InvalidArgument, "etcdserver: duplicate key given in txn request");
pub const TOO_MANY_OPS: EtcdError =
    refusal(InvalidArgument, "etcdserver: too many operations in txn request");
const TOO_LARGE: EtcdError = refusal(InvalidArgument, "etcdserver: request is too large");
pub const SORT_OPTION: EtcdError = refusal(InvalidArgument, "etcdserver: invalid sort option");
pub const COMPARE_OPTION: EtcdError = refusal(InvalidArgument, "etcdserver: invalid compare option");
pub const ALARM_OPTION: EtcdError = refusal(InvalidArgument, "etcdserver: invalid alarm option");
pub const API_VERSION_INVALID: EtcdError = refusal(InvalidArgument, "etcdserver: invalid client api version");
pub const COMPACTED: EtcdError =
    refusal(OutOfRange, "etcdserver: mvcc: required revision has been compacted");
const FUTURE_REVISION: EtcdError =
    refusal(OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub const LEASE_NOT_FOUND: EtcdError = refusal(NotFound, "etcdserver: requested lease not found");
const LEASE_EXISTS: EtcdError = refusal(FailedPrecondition, "etcdserver: lease already exists");
pub const TTL_TOO_LARGE: EtcdError = refusal(OutOfRange, "etcdserver: too large lease TTL");
const NO_SPACE: EtcdError = refusal(ResourceExhausted, "etcdserver: mvcc: database space exceeded");
const TOO_MANY_REQUESTS: EtcdError = refusal(ResourceExhausted, "etcdserver: too many requests");
const CORRUPT: EtcdError = refusal(DataLoss, "etcdserver: corrupt cluster");
const NO_LEADER: EtcdError = refusal(Unavailable, "etcdserver: no leader");
pub const NOT_LEADER: EtcdError = refusal(FailedPrecondition, "etcdserver: not leader");
const UNHEALTHY: EtcdError = refusal(Unavailable, "etcdserver: unhealthy cluster");
const STOPPED: EtcdError = refusal(Unavailable, "etcdserver: server stopped");
const TIMED_OUT: EtcdError = refusal(Unavailable, "etcdserver: request timed out");
const LEADER_FAILED: EtcdError =
    refusal(Unavailable, "etcdserver: request timed out, possibly due to previous leader failure");
const CONNECTION_LOST: EtcdError =
    refusal(Unavailable, "etcdserver: request timed out, possibly due to connection lost");
/// The client's own deadline has passed.
pub const DEADLINE: EtcdError = refusal(DeadlineExceeded, "context deadline exceeded");
pub const MEMBER_NOT_FOUND: EtcdError = refusal(NotFound, "etcdserver: member not found");
pub const URLS_INVALID: EtcdError = refusal(InvalidArgument, "etcdserver: given member URLs are invalid");
pub const URLS_TAKEN: EtcdError = refusal(FailedPrecondition, "etcdserver: Peer URLs already exists");
pub const LAST_VOTER: EtcdError =
    refusal(FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members");
pub const LEARNER_NOT_READY: EtcdError =
    refusal(FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader");
pub const TRANSFEREE: EtcdError = refusal(FailedPrecondition, "etcdserver: bad leader transferee");
pub const PERMISSION_NOT_GIVEN: EtcdError = refusal(InvalidArgument, "etcdserver: permission not given");
pub const PERMISSION_TYPE: EtcdError = refusal(InvalidArgument, "etcdserver: invalid permission type");
pub const DOWNGRADE_FORMAT: EtcdError =
    refusal(InvalidArgument, "etcdserver: wrong downgrade target version format");
pub const DOWNGRADE_TARGET: EtcdError =
    refusal(InvalidArgument, "etcdserver: invalid downgrade target version");
pub const NO_DOWNGRADE: EtcdError = refusal(FailedPrecondition, "etcdserver: no inflight downgrade job");
pub const STREAM_ORDER: EtcdError = refusal(Unimplemented, "RangeStream does not support custom sort orders");
pub const STREAM_FILTERS: EtcdError = refusal(Unimplemented, "RangeStream does not support revision filters");
pub const ELECTION_WITHOUT_LEADER: EtcdError = refusal(Unknown, "election: no leader");
pub const ELECTION_LOST: EtcdError = refusal(Unknown, "election: not leader");
pub const LEADER_MISSING: EtcdError = refusal(Unknown, "\"leader\" field must be provided");

/// Reasons for cancelling a watch.
pub const WATCH_RANGE_EMPTY: &str = "mvcc: watcher range is empty";
pub const WATCH_ID_TAKEN: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Maps a Quorate error to its etcd equivalent. If etcd has no equivalent, the error keeps its own message.
fn counterpart(error: &Error) -> EtcdError {
    match error {
        Error::KeyNotFound(_) => KEY_NOT_FOUND,
        Error::LeaseNotFound(_) => LEASE_NOT_FOUND,
        Error::LeaseExists(_) => LEASE_EXISTS,
        Error::Compacted { .. } => COMPACTED,
        Error::FutureRevision { .. } => FUTURE_REVISION,
        Error::TooLarge { .. } => match error.limit() {
            Some(Limit::TxnOps | Limit::TxnDepth | Limit::MessageParts) => TOO_MANY_OPS,
            Some(
                Limit::KeyBytes
                | Limit::ValueBytes
                | Limit::RequestBytes
                | Limit::Guards
                | Limit::LockPermits,
            ) => TOO_LARGE,
            Some(Limit::IndexBytes | Limit::LeaseBytes) => NO_SPACE,
            _ => own(ResourceExhausted, error),
        },
        Error::Overloaded { .. } => TOO_MANY_REQUESTS,
        Error::NoSpace { .. } | Error::Alarm(Alarm::NoSpace) => NO_SPACE,
        Error::Alarm(Alarm::Corrupt) => CORRUPT,
        Error::NotLeader { .. } => NOT_LEADER,
        Error::NoLeader | Error::NoQuorum => NO_LEADER,
        Error::NotReady(_) => UNHEALTHY,
        Error::MemberNotFound(_) => MEMBER_NOT_FOUND,
        Error::ShuttingDown | Error::Stopped(_) | Error::Removed(_) => STOPPED,
        Error::Deadline { .. } | Error::WaitTimeout { .. } => TIMED_OUT,
        Error::UnknownOutcome(_) => LEADER_FAILED,
        Error::Connection { .. } => CONNECTION_LOST,
        Error::Refused { refusal: Refusal::PeerPortOpen, .. } => own(FailedPrecondition, error),
        _ if error.is_invalid() => {
            error.refusal().and_then(about_users).unwrap_or_else(|| own(InvalidArgument, error))
        }
        Error::ChangeRefused(_)
        | Error::SessionExpired(_)
        | Error::SessionSeq { .. }
        | Error::LockLost { .. }
        | Error::WrongRoute { .. }
        | Error::WrongCluster(_) => own(FailedPrecondition, error),
        Error::LeaseExpired | Error::TooStale { .. } => own(Aborted, error),
        _ => own(Unknown, error),
    }
}

/// Maps the errors about users and roles. etcd's clients log in again after the first two.
fn about_users(why: Refusal) -> Option<EtcdError> {
    let (code, text) = match why {
        Refusal::NoCredentials | Refusal::EmptyUserName => (InvalidArgument, "user name is empty"),
        Refusal::InvalidToken => (Unauthenticated, "invalid auth token"),
        Refusal::LoginFailed => (InvalidArgument, "authentication failed, invalid user ID or password"),
        Refusal::PermissionDenied => (PermissionDenied, "permission denied"),
        Refusal::AuthDisabled => (FailedPrecondition, "authentication is not enabled"),
        Refusal::UserExists => (FailedPrecondition, "user name already exists"),
        Refusal::UserNotFound => (FailedPrecondition, "user name not found"),
        Refusal::RoleExists => (FailedPrecondition, "role name already exists"),
        Refusal::RoleNotFound => (FailedPrecondition, "role name not found"),
        Refusal::RoleNotGranted => (FailedPrecondition, "role is not granted to the user"),
        Refusal::PermissionNotGranted => (FailedPrecondition, "permission is not granted to the role"),
        Refusal::RootUserMissing => (FailedPrecondition, "root user does not exist"),
        Refusal::RootRoleMissing => (FailedPrecondition, "root user does not have root role"),
        Refusal::RootRequired | Refusal::EmptyPermission => (InvalidArgument, "invalid auth management"),
        Refusal::EmptyRoleName => (InvalidArgument, "role name is empty"),
        _ => return None,
    };
    Some(EtcdError { code, text: format!("etcdserver: {text}").into(), cause: None })
}

fn own(code: Code, error: &Error) -> EtcdError {
    EtcdError { code, text: Cow::Owned(format!("quorate: {error}")), cause: None }
}

impl From<Error> for EtcdError {
    fn from(error: Error) -> EtcdError {
        let EtcdError { code, text, .. } = counterpart(&error);
        let code = if error.maybe_committed() { Unknown } else { code };
        EtcdError { code, text, cause: Some(Box::new(error)) }
    }
}

/// Adds metadata that carries Quorate's error reason and says whether a write may still be applied.
impl From<EtcdError> for Status {
    fn from(EtcdError { code, text, cause }: EtcdError) -> Status {
        let mut status = Status::new(code, text);
        let Some(error) = cause else { return status };

        let metadata = status.metadata_mut();
        metadata.insert("quorate-reason", error.reason().parse().expect("error reasons are ASCII"));
        if error.maybe_committed() {
            metadata.insert("quorate-maybe-committed", AsciiMetadataValue::from_static("true"));
        }
        if error.maybe_committed() && code == Unknown {
            // This overrules a retry policy in the client's gRPC service config (gRFC A6).
            metadata.insert("grpc-retry-pushback-ms", AsciiMetadataValue::from_static("-1"));
        }
        status
    }
}

impl EtcdError {
    /// Converts a timeout into the error that the client's own timer reports, unless the outcome of a write is
    /// unknown.
    pub fn at_deadline(self) -> EtcdError {
        match self.cause.as_deref() {
            Some(Error::Deadline { maybe_committed: false, .. }) => {
                EtcdError { cause: self.cause, ..DEADLINE }
            }
            _ => self,
        }
    }

    /// Gives an unknown outcome a code after which clients try again. This is for the calls that do no harm if they
    /// are applied twice.
    pub fn repeatable(self) -> EtcdError {
        match self.cause.as_deref() {
            Some(error) if error.maybe_committed() => EtcdError { code: Unavailable, ..self },
            _ => self,
        }
    }

    /// Replaces the code of an overload with `Unavailable`, for a stream of watches. clientv3 resumes them only
    /// after `Unavailable` or `Internal`.
    pub fn resumable(self) -> EtcdError {
        let is_overload = matches!(self.cause.as_deref(), Some(Error::Overloaded { .. }));
        EtcdError { code: if is_overload { Unavailable } else { self.code }, ..self }
    }

    /// Replaces the code with `Unknown`, as etcd's lock and election services do. A deadline error
    /// keeps its code. So does a shutdown, after which an etcd server would have closed the connection.
    pub fn unknown(self) -> EtcdError {
        let keeps_code = self.code == DeadlineExceeded || self.text == STOPPED.text;
        let code = if keeps_code { self.code } else { Unknown };
        EtcdError { code, ..self }
    }
}
