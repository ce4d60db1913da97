//! The replies of the API: JSON, an error, or a stream of events.

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures::{Stream, StreamExt};
use quorate_types::{Error, ErrorClass, json};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

/// A JSON reply in which integers above 2^53 are strings, so that JavaScript reads them exactly.
pub struct Exact<T>(pub T);

impl<T: Serialize> IntoResponse for Exact<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], to_json(&self.0)).into_response()
    }
}

fn to_json(value: &impl Serialize) -> String {
    let mut text = Vec::new();
    json::write(&mut text, value).expect("the maps of the API have strings as keys");
    String::from_utf8(text).expect("JSON is UTF-8")
}

/// A failed request. The page shows its message.
#[derive(Debug, Serialize)]
pub struct Problem {
    #[serde(skip)]
    status: StatusCode,
    message: String,
    /// True for a write that may have been applied.
    maybe_committed: bool,
}

impl Problem {
    /// Creates a problem for a request that has changed nothing.
    pub fn new(status: StatusCode, message: impl ToString) -> Problem {
        Problem { status, message: message.to_string(), maybe_committed: false }
    }

    /// Refuses an invalid request.
    pub fn invalid(message: impl ToString) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, message)
    }

    /// Reports that the subject of a request does not exist.
    pub fn not_found(message: impl ToString) -> Problem {
        Problem::new(StatusCode::NOT_FOUND, message)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Problem {
        let status = match error {
            Error::TooLarge { .. } => StatusCode::BAD_REQUEST,
            _ if error.is_invalid() => StatusCode::BAD_REQUEST,
            _ => StatusCode::BAD_GATEWAY,
        };
        Problem { maybe_committed: error.maybe_committed(), ..Problem::new(status, error) }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.status, Exact(self)).into_response()
    }
}

/// A handler's argument that lets it reply with server-sent events.
pub struct Events {
    stopping: CancellationToken,
}

impl Events {
    /// Sends each item as JSON, until the stream ends, the page leaves or the server stops. The stream is
    /// polled only as fast as the page reads.
    pub fn send<T: Serialize>(self, items: impl Stream<Item = T> + Send + 'static) -> Response {
        let events = items.map(|item| Ok::<_, !>(Event::default().data(to_json(&item))));
        let events = events.take_until(self.stopping.cancelled_owned());
        Sse::new(events).keep_alive(KeepAlive::default()).into_response()
    }
}

impl<S: Sync> FromRequestParts<S> for Events {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Events, !> {
        Ok(Events { stopping: parts.extensions.get::<CancellationToken>().cloned().unwrap_or_default() })
    }
}
