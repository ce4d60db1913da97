//! Conversions between [`Error`], [`v1::ErrorDetail`] and [`tonic::Status`]. docs/api.md lists the status
//! code of each error.
//!
//! A status carries a `google.rpc.Status` in `grpc-status-details-bin`, as gRPC tools expect, with one
//! `ErrorDetail` in an `Any`. The detail contains every field of the error, so the client can reconstruct the
//! server's error. Times are rounded to milliseconds, and strings are truncated to [`TEXT_BYTES_MAX`]. A
//! status without details does not come from a member: see [`from_status`].

use std::{error::Error as _, time::Duration};

use bytes::Bytes;
use prost::Message;
use quorate_types::{Alarm, Capacity, Error, ErrorClass, LimitKind, Refusal, error::LeaderHint};
use tonic::{Code, ConnectError, Status, TimeoutExpired};

use super::{RequestKind, millis_ceil, millis_floor};
use crate::pb::v1::{self, Reason, error_detail};

/// The maximum length of an error string, in bytes. A status is sent in HTTP/2 headers, which clients limit
/// to 16 KiB.
pub const TEXT_BYTES_MAX: usize = 1024;

/// The prefix of `waiting_for` in [`Error::Deadline`] when a member did not answer at all.
pub const ANSWER_FROM: &str = "an answer from";

const TYPE_URL: &str = "type.googleapis.com/quorate.v1.ErrorDetail";

/// The `google.rpc.Status` message.
#[derive(Clone, PartialEq, prost::Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<prost_types::Any>,
}

/// Maps an error to a gRPC code, for proxies, dashboards and other generic tools.
pub fn code(error: &Error) -> Code {
    match error {
        Error::Refused { refusal, .. } => refusal_code(*refusal),
        _ if error.is_invalid() => Code::InvalidArgument,
        Error::LeaseNotFound(_) | Error::MemberNotFound(_) | Error::KeyNotFound(_) => Code::NotFound,
        Error::Compacted { .. } | Error::FutureRevision { .. } => Code::OutOfRange,
        Error::TooLarge { .. } | Error::Overloaded { .. } | Error::NoSpace { .. } => Code::ResourceExhausted,
        Error::NotLeader { .. }
        | Error::WrongRoute { .. }
        | Error::WrongCluster(_)
        | Error::LeaseExists(_)
        | Error::Alarm(_)
        | Error::SessionExpired(_)
        | Error::SessionSeq { .. }
        | Error::LockLost { .. }
        | Error::ChangeRefused(_)
        | Error::Removed(_) => Code::FailedPrecondition,
        Error::LeaseExpired | Error::TooStale { .. } => Code::Aborted,
        Error::NoLeader
        | Error::NoQuorum
        | Error::NotReady(_)
        | Error::ShuttingDown
        | Error::Stopped(_)
        | Error::Connection { .. } => Code::Unavailable,
        Error::Deadline { .. } | Error::WaitTimeout { .. } => Code::DeadlineExceeded,
        Error::UnknownOutcome(_) => Code::Unknown,
        _ => Code::Internal,
    }
}

fn refusal_code(refusal: Refusal) -> Code {
    match refusal {
        Refusal::NoCredentials | Refusal::InvalidToken | Refusal::LoginFailed => Code::Unauthenticated,
        Refusal::PermissionDenied => Code::PermissionDenied,
        Refusal::UserNotFound | Refusal::RoleNotFound => Code::NotFound,
        Refusal::UserExists | Refusal::RoleExists => Code::AlreadyExists,
        Refusal::EmptyUserName | Refusal::EmptyRoleName | Refusal::EmptyPermission => Code::InvalidArgument,
        _ => Code::FailedPrecondition,
    }
}

/// Converts an error into a status with details.
pub fn to_status(error: &Error, request_id: &str) -> Status {
    let (code, message) = (code(error), truncate(&error.to_string()));
    let any =
        prost_types::Any { type_url: TYPE_URL.into(), value: detail(error, request_id).encode_to_vec() };
    let details = RpcStatus { code: code.into(), message: message.clone(), details: vec![any] };
    Status::with_details(code, message, details.encode_to_vec().into())
}

/// Converts the status of a failed request to `endpoint` into an error.
///
/// A status without details comes from a proxy or the transport, and is classified by its code. Unless the
/// code proves that a write was not applied, the error has `maybe_committed` set.
pub fn from_status(status: &Status, endpoint: &str, kind: RequestKind) -> Error {
    match (details_of(status), status.source()) {
        (Some(detail), _) => from_detail(detail, status.message()),
        (None, Some(cause)) => from_transport(status, cause, endpoint, kind),
        (None, None) => from_code(status, endpoint, kind),
    }
}

/// Converts an error into the `Failure` message that a pipeline answer carries.
pub fn to_failure(error: &Error, request_id: &str) -> v1::Failure {
    let status = to_status(error, request_id);
    let details = Bytes::copy_from_slice(status.details());
    v1::Failure { code: status.code().into(), message: status.message().into(), details }
}

/// Converts a failure inside a pipeline answer into the status that a separate call would have returned.
pub fn status_of_failure(failure: v1::Failure) -> Status {
    Status::with_details(failure.code.into(), failure.message, failure.details)
}

/// The request id in the details of a status. `None` if the status does not come from a member.
pub fn request_id(status: &Status) -> Option<String> {
    details_of(status).map(|detail| detail.request_id)
}

fn details_of(status: &Status) -> Option<v1::ErrorDetail> {
    let details = RpcStatus::decode(status.details()).ok()?.details;
    let any = details.into_iter().find(|any| any.type_url == TYPE_URL)?;
    v1::ErrorDetail::decode(any.value.as_slice()).ok()
}

/// Converts a failure of the local transport. Only a `ConnectError` proves that the request was not
/// sent. After any other failure, the member may have applied it.
fn from_transport(
    status: &Status,
    cause: &(dyn std::error::Error + 'static),
    endpoint: &str,
    kind: RequestKind,
) -> Error {
    let maybe_committed = kind == RequestKind::Write && !caused_by::<ConnectError>(status);
    if caused_by::<TimeoutExpired>(status) {
        return Error::Deadline { waiting_for: format!("{ANSWER_FROM} {endpoint}"), maybe_committed };
    }
    Error::Connection { endpoint: endpoint.into(), why: root_cause(cause), maybe_committed }
}

/// Whether an error of type `E` is among the causes of `status`.
fn caused_by<E: std::error::Error + 'static>(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<E>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// The innermost cause of an error, such as "Connection refused".
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

fn from_code(status: &Status, endpoint: &str, kind: RequestKind) -> Error {
    let maybe_committed = kind == RequestKind::Write;
    let why = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => {
            Error::Deadline { waiting_for: format!("{ANSWER_FROM} {endpoint} ({why})"), maybe_committed }
        }
        Code::InvalidArgument => Error::Invalid(status.message().into()),
        Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied | Code::NotFound => {
            Error::Protocol(why)
        }
        Code::OutOfRange => kind.unreadable(why),
        _ => Error::Connection { endpoint: endpoint.into(), why, maybe_committed },
    }
}

/// Maps an error to its protobuf `Reason`, whose name is [`Error::reason`] in upper case. A refusal is
/// `INVALID`, which clients of every version know not to retry.
fn reason(error: &Error) -> Reason {
    if error.is_invalid() {
        return Reason::Invalid;
    }
    Reason::from_str_name(&error.reason().to_ascii_uppercase()).unwrap_or_default()
}

/// Converts an error into details, to be sent in a status or embedded in an answer.
pub fn detail(error: &Error, request_id: &str) -> v1::ErrorDetail {
    let base = v1::ErrorDetail {
        reason: reason(error).into(),
        maybe_committed: error.maybe_committed(),
        retryable: error.is_retryable_on_wire(),
        request_id: request_id.into(),
        ..Default::default()
    };
    match error {
        Error::Refused { refusal, why } => {
            v1::ErrorDetail { subject: refusal.name().into(), why: truncate(why), ..base }
        }
        Error::NotReady(why)
        | Error::UnknownOutcome(why)
        | Error::Stopped(why)
        | Error::Protocol(why)
        | Error::WrongCluster(why)
        | Error::ChangeRefused(why) => v1::ErrorDetail { why: truncate(why), ..base },
        Error::NoLeader | Error::NoQuorum | Error::ShuttingDown | Error::LeaseExpired => base,
        Error::LeaseNotFound(lease) | Error::LeaseExists(lease) | Error::SessionExpired(lease) => {
            v1::ErrorDetail { want: Some(*lease), ..base }
        }
        Error::KeyNotFound(key) => v1::ErrorDetail { owner_key: key.clone(), ..base },
        Error::Alarm(alarm) => v1::ErrorDetail { want: Some(alarm.number().into()), ..base },
        Error::LockLost { owner_key, token, current_token } => v1::ErrorDetail {
            owner_key: owner_key.clone(),
            want: Some(*token),
            have: Some(*current_token),
            ..base
        },
        Error::Compacted { requested: want, compacted: have }
        | Error::FutureRevision { requested: want, current: have }
        | Error::WaitTimeout { want, have }
        | Error::SessionSeq { seq: want, acknowledged_below: have } => {
            v1::ErrorDetail { want: Some(*want), have: Some(*have), ..base }
        }
        Error::MemberNotFound(member) | Error::Removed(member) => {
            v1::ErrorDetail { member_id: *member, ..base }
        }
        Error::NoSpace { member, unit, free, needed } => v1::ErrorDetail {
            member_id: *member,
            subject: truncate(unit),
            want: Some(*needed),
            have: Some(*free),
            ..base
        },
        Error::TooStale { have, want } => {
            v1::ErrorDetail { want: Some(millis_floor(*want)), have: have.map(millis_ceil), ..base }
        }
        Error::TooLarge { what, limit, actual } => {
            v1::ErrorDetail { limit: Some(exceeded(error, what, *limit, *actual)), ..base }
        }
        Error::Overloaded { what, limit, retry_after } => v1::ErrorDetail {
            limit: Some(exceeded(error, what, *limit, *limit)),
            retry_after_ms: millis_ceil(*retry_after),
            ..base
        },
        Error::NotLeader { leader } => v1::ErrorDetail { leader: leader.as_ref().map(Into::into), ..base },
        Error::WrongRoute { asked, member, role, leader } => v1::ErrorDetail {
            subject: truncate(asked),
            have: Some(*member),
            why: truncate(role),
            leader: leader.as_ref().map(Into::into),
            ..base
        },
        Error::Deadline { waiting_for, .. } => v1::ErrorDetail { subject: truncate(waiting_for), ..base },
        Error::Connection { endpoint, why, .. } => {
            v1::ErrorDetail { subject: truncate(endpoint), why: truncate(why), ..base }
        }
        // `Invalid`, and the variants that travel as it.
        _ => v1::ErrorDetail { why: truncate(&error.to_string()), ..base },
    }
}

/// Converts details into an error: the inverse of [`detail`]. A reason that this version does not
/// know becomes `UnknownOutcome` if the write may have been applied, `NotReady` if it is retryable, and `Protocol`
/// otherwise.
pub fn from_detail(detail: v1::ErrorDetail, message: &str) -> Error {
    let reason = detail.reason();
    let v1::ErrorDetail { maybe_committed, subject, why, .. } = detail;
    let (want, have) = (detail.want.unwrap_or(0), detail.have.unwrap_or(0));
    let limit = detail.limit.unwrap_or_default();
    let leader = detail.leader.map(LeaderHint::from);
    match reason {
        Reason::Unspecified if maybe_committed => Error::UnknownOutcome(message.into()),
        Reason::Unspecified if detail.retryable => Error::NotReady(message.into()),
        Reason::Unspecified => Error::Protocol(message.into()),
        Reason::Invalid => match Refusal::named(&subject) {
            Some(refusal) => Error::Refused { refusal, why },
            None => Error::Invalid(why),
        },
        Reason::TooLarge => Error::TooLarge { what: limit.name, limit: limit.limit, actual: limit.actual },
        Reason::Compacted => Error::Compacted { requested: want, compacted: have },
        Reason::FutureRevision => Error::FutureRevision { requested: want, current: have },
        Reason::NotLeader => Error::NotLeader { leader },
        Reason::WrongRoute => Error::WrongRoute { asked: subject, member: have, role: why, leader },
        Reason::NoLeader => Error::NoLeader,
        Reason::NoQuorum => Error::NoQuorum,
        Reason::NotReady => Error::NotReady(why),
        Reason::ShuttingDown => Error::ShuttingDown,
        Reason::LeaseExpired => Error::LeaseExpired,
        Reason::TooStale => Error::TooStale {
            have: detail.have.map(Duration::from_millis),
            want: Duration::from_millis(want),
        },
        Reason::WaitTimeout => Error::WaitTimeout { have, want },
        Reason::Deadline => Error::Deadline { waiting_for: subject, maybe_committed },
        Reason::UnknownOutcome => Error::UnknownOutcome(why),
        Reason::Overloaded => {
            let retry_after = Duration::from_millis(detail.retry_after_ms);
            Error::Overloaded { what: limit.name, limit: limit.limit, retry_after }
        }
        Reason::NoSpace => {
            Error::NoSpace { member: detail.member_id, unit: subject, free: have, needed: want }
        }
        Reason::Stopped => Error::Stopped(why),
        Reason::Connection => Error::Connection { endpoint: subject, why, maybe_committed },
        Reason::Protocol => Error::Protocol(why),
        Reason::WrongCluster => Error::WrongCluster(why),
        Reason::MemberNotFound => Error::MemberNotFound(detail.member_id),
        Reason::ChangeRefused => Error::ChangeRefused(why),
        Reason::Removed => Error::Removed(detail.member_id),
        Reason::LeaseNotFound => Error::LeaseNotFound(want),
        Reason::LeaseExists => Error::LeaseExists(want),
        Reason::KeyNotFound => Error::KeyNotFound(detail.owner_key),
        Reason::Alarm => match Alarm::from_number(want) {
            Some(alarm) => Error::Alarm(alarm),
            None => Error::Protocol(message.into()),
        },
        Reason::SessionExpired => Error::SessionExpired(want),
        Reason::SessionSeq => Error::SessionSeq { seq: want, acknowledged_below: have },
        Reason::LockLost => Error::LockLost { owner_key: detail.owner_key, token: want, current_token: have },
    }
}

impl From<&LeaderHint> for error_detail::Leader {
    fn from(leader: &LeaderHint) -> Self {
        Self { id: leader.id, client_addr: truncate(&leader.client_addr) }
    }
}

impl From<error_detail::Leader> for LeaderHint {
    fn from(leader: error_detail::Leader) -> Self {
        LeaderHint { id: leader.id, client_addr: leader.client_addr }
    }
}

fn exceeded(error: &Error, name: &str, limit: u64, actual: u64) -> error_detail::Limit {
    error_detail::Limit { name: truncate(name), limit, actual, kind: limit_kind(error).into() }
}

fn limit_kind(error: &Error) -> error_detail::limit::Kind {
    use error_detail::limit::Kind;

    // A member can relay a limit of a newer leader. It must not guess the kind, because the client may know the name.
    match Capacity::of(error).and(error.limit_kind()) {
        None => Kind::Unspecified,
        Some(LimitKind::Load) => Kind::Load,
        Some(LimitKind::Member) => Kind::Member,
        Some(LimitKind::Cluster) => Kind::Cluster,
        Some(LimitKind::Session) => Kind::Session,
    }
}

/// Truncates a string to [`TEXT_BYTES_MAX`] at a character boundary.
fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    text[..end].to_owned()
}
