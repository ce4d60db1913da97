//! Translates the errors that tonic returns before a handler runs.
//!
//! tonic answers a message that it cannot decode with a bare `INTERNAL`, and one that is too large
//! with `OUT_OF_RANGE`. Both are client errors, so they become [`Error::Invalid`] and
//! [`Error::TooLarge`], which tell the client what to change. tonic also passes on the transport's refusals, which
//! etcd's clients must get in etcd's words.

use http::{HeaderValue, Response};
use quorate_common::pb::convert::{self, RequestKind};
use quorate_types::{Error, Limit};
use tonic::{Code, Status, body::Body};

use crate::etcd::EtcdError;

/// Replaces the response if tonic itself refused the request. Statuses from our own handlers carry
/// details and pass unchanged.
pub fn explain(mut response: Response<Body>, request_id: &str, is_etcd: bool) -> Response<Body> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    if is_etcd && let Some(overload) = etcd_overload(&status) {
        return overload.into_http();
    }

    // tonic refuses an unknown compression with a list of those that it knows. It never sees gzip.
    if let Some(known) = response.headers_mut().get_mut("grpc-accept-encoding") {
        *known = HeaderValue::from_static("gzip,identity");
    }
    match translate(&status) {
        Some(error) => convert::to_status(&error, request_id).into_http(),
        None => response,
    }
}

/// Returns etcd's error for a request that the transport has refused for lack of memory, or `None` for any other status.
pub fn etcd_overload(status: &Status) -> Option<Status> {
    // The statuses of etcd's handlers have no details.
    if status.details().is_empty() {
        return None;
    }
    let error = convert::from_status(status, "the client", RequestKind::Read);
    matches!(error, Error::Overloaded { .. }).then(|| EtcdError::from(error).into())
}

/// Returns the error behind a refusal by tonic itself, or `None` for any other status.
pub fn translate(status: &Status) -> Option<Error> {
    if !status.details().is_empty() {
        return None;
    }
    match status.code() {
        Code::OutOfRange => too_large(status.message()),
        Code::Internal => Some(Error::Invalid(format!("the request cannot be read: {}", status.message()))),
        _ => None,
    }
}

/// Parses both numbers in tonic's message: `… found 17 bytes, the limit is: 16 bytes`.
fn too_large(message: &str) -> Option<Error> {
    let number_after = |words: &str| {
        let (_, rest) = message.split_once(words)?;
        rest.split_once(' ')?.0.parse().ok()
    };
    let (actual, limit) = (number_after("found ")?, number_after("limit is: ")?);
    Some(Error::TooLarge { what: Limit::RequestBytes.into(), limit, actual })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_by_tonic_are_translated_and_other_statuses_are_not() {
        let large = Status::out_of_range(
            "Error, decoded message length too large: found 17 bytes, the limit is: 16 bytes",
        );
        let what = "limits.request_bytes_max".to_owned();
        assert_eq!(translate(&large), Some(Error::TooLarge { what, limit: 16, actual: 17 }));
        assert!(matches!(translate(&Status::internal("bad varint")), Some(Error::Invalid(_))));
        assert_eq!(translate(&Status::unimplemented("")), None);
        assert_eq!(translate(&Status::out_of_range("something else")), None);
        let ours = convert::to_status(&Error::Protocol("ours".into()), "id");
        assert_eq!(translate(&ours), None);
    }
}
