//! Answers and errors, in the JSON forms of the command line.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use quorate_common::pb::convert::{self, RequestKind};
use quorate_types::{
    Error, ErrorClass,
    json::{
        self,
        objects::{ErrorObject, FailureObject},
    },
};
use serde::Serialize;
use tonic::{Code, Status, body::Body};

use crate::browser::FromPage;

/// The result of a route.
pub type Reply = Result<Response<Body>, HttpError>;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Call(#[from] Error),
    #[error("the condition does not hold, so nothing was changed")]
    Condition,
    #[error("the lock is taken; entries ahead in its queue: {ahead}")]
    Busy { ahead: u64 },
    #[error("{0}, so the cluster was rebuilt or replaced: list the keys again")]
    ForeignCursor(String),
    #[error(transparent)]
    Page(#[from] FromPage),
    #[error("this path takes only {0}")]
    Method(&'static str),
    #[error("there is no such route: GET /v1/openapi.yaml lists them")]
    NoRoute,
}

impl From<Status> for HttpError {
    fn from(status: Status) -> HttpError {
        HttpError::Call(error_of(status))
    }
}

/// Converts the failure of a call to this member's own gRPC services.
pub fn error_of(status: Status) -> Error {
    convert::from_status(&status, "this member", RequestKind::Write)
}

impl HttpError {
    pub fn into_response(self) -> Response<Body> {
        let local = |reason| ErrorObject::local(reason, &self);
        let (status, mut error) = match &self {
            HttpError::Call(error) => (status_of(error), ErrorObject::new(error)),
            HttpError::Condition => (StatusCode::PRECONDITION_FAILED, local("condition_failed")),
            HttpError::Busy { .. } => (StatusCode::LOCKED, local("lock_busy")),
            // Every program that follows a prefix already starts again after this status and reason.
            HttpError::ForeignCursor(_) => (StatusCode::GONE, local("compacted")),
            HttpError::Page(_) => (StatusCode::FORBIDDEN, local(FromPage::REASON)),
            HttpError::Method(_) => (StatusCode::METHOD_NOT_ALLOWED, local("wrong_method")),
            HttpError::NoRoute => (StatusCode::NOT_FOUND, local("no_route")),
        };
        error.retryable |= matches!(self, HttpError::Busy { .. });
        let mut response = with_status(status, &FailureObject { error });
        response.headers_mut().extend(self.remedy(status));
        response
    }

    /// Returns the standard header that tells a client how to succeed.
    fn remedy(&self, status: StatusCode) -> Option<(HeaderName, HeaderValue)> {
        match (self, status) {
            (HttpError::Method(allowed), _) => Some((header::ALLOW, HeaderValue::from_static(allowed))),
            (HttpError::Call(Error::Overloaded { retry_after, .. }), _) => {
                Some((header::RETRY_AFTER, retry_after.as_secs().max(1).into()))
            }
            (_, StatusCode::UNAUTHORIZED) => {
                Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")))
            }
            _ => None,
        }
    }
}

fn status_of(error: &Error) -> StatusCode {
    match (error, convert::code(error)) {
        // Proxies repeat a request after a 503, so that status must mean that nothing was done.
        _ if error.maybe_committed() => StatusCode::GATEWAY_TIMEOUT,
        (Error::LockLost { .. }, _) => StatusCode::CONFLICT,
        (Error::Compacted { .. }, _) => StatusCode::GONE,
        (Error::TooLarge { .. }, _) => StatusCode::PAYLOAD_TOO_LARGE,
        (Error::Overloaded { .. }, _) => StatusCode::TOO_MANY_REQUESTS,
        (Error::NoSpace { .. }, _) => StatusCode::INSUFFICIENT_STORAGE,
        (_, Code::Unauthenticated) => StatusCode::UNAUTHORIZED,
        (_, Code::PermissionDenied) => StatusCode::FORBIDDEN,
        _ if error.is_invalid() => StatusCode::BAD_REQUEST,
        (_, Code::DeadlineExceeded) => StatusCode::GATEWAY_TIMEOUT,
        (_, Code::Internal) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

pub fn ok(answer: &impl Serialize) -> Reply {
    Ok(with_status(StatusCode::OK, answer))
}

pub fn with_status(status: StatusCode, answer: &impl Serialize) -> Response<Body> {
    let mut text = Vec::new();
    json::write(&mut text, answer).expect("the maps of an answer have strings as keys");
    text.push(b'\n');
    with_type(status, "application/json", text.into())
}

pub fn with_type(status: StatusCode, content_type: &'static str, text: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
