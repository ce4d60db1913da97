//! Reads the arguments of a request. Whatever a route would ignore is refused, because a guard or a condition that is
//! misspelled, misplaced or `null` would protect nothing.
//!
//! A body can have twice `limits.request_bytes_max`, and must arrive within `timeout_max`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::request::Parts;
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use quorate_common::pb::convert::{self, RequestKind};
use quorate_config::Config;
use quorate_transport::CallMemory;
use quorate_types::Error;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use tokio::time::timeout;
use tonic::body::Body;

use crate::json_body::{BodyCharge, BodyLimits};

/// How many times a request is in memory: as text, as arguments and as a message.
const COPIES: usize = 3;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub struct Input<'a> {
    query: &'a str,
    body: Vec<u8>,
}

impl<'a> Input<'a> {
    /// Receives a request, and charges it to `memory` until the call ends.
    pub async fn read(
        head: &'a Parts,
        body: Body,
        memory: &CallMemory,
        config: &Config,
    ) -> Result<Self, Error> {
        let query = head.uri.query().unwrap_or_default();
        let bytes_max = crate::json_bytes_max(&config.limits);
        let limits = BodyLimits { bytes_max, copies: COPIES, wait_max: config.timeout_max };
        let charge = BodyCharge::reserve(memory, head, &limits).await?;

        let body = receive(body, charge, bytes_max);
        let body =
            timeout(config.timeout_max, body).await.map_err(|_| Error::deadline("the request body"))??;
        check_headers(head)?;
        Ok(Input { query, body })
    }

    /// Parses the arguments of a GET or a DELETE.
    pub fn query<T: DeserializeOwned>(self) -> Result<T, Error> {
        if !self.body.is_empty() {
            return Err(invalid("this route takes no body: put its arguments in the query"));
        }
        // The parser would replace such bytes.
        percent_decode_str(self.query).decode_utf8().map_err(|_| invalid("the query is not UTF-8"))?;
        let parser = serde_urlencoded::Deserializer::new(form_urlencoded::parse(self.query.as_bytes()));
        serde_path_to_error::deserialize(parser).map_err(|error| invalid(format!("in the query: {error}")))
    }

    /// Parses the arguments of a PUT or a POST, whatever their content type.
    pub fn body<T: DeserializeOwned>(self) -> Result<T, Error> {
        if !self.query.is_empty() {
            return Err(invalid("this route takes no query: put its arguments in a JSON body"));
        }
        let text = self.body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&self.body);
        let mut parser = serde_json::Deserializer::from_slice(match text.trim_ascii_start() {
            [] => b"{}",
            [b'{', ..] => text,
            _ => return Err(invalid("the body must be a JSON object in UTF-8")),
        });
        let parsed = serde_path_to_error::deserialize(&mut parser);
        let arguments = parsed.map_err(|error| invalid(format!("in the body: {error}")))?;
        parser.end().map_err(|error| invalid(format!("in the body: {error}")))?;
        Ok(arguments)
    }
}

async fn receive(mut body: Body, mut charge: BodyCharge<'_>, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|status| convert::from_status(&status, "the client", RequestKind::Read))?;
        let Ok(data) = frame.into_data() else { continue };
        if received.len() + data.len() > bytes_max {
            return Err(Error::too_large(
                "bytes of the request body",
                bytes_max,
                received.len() + data.len(),
            ));
        }
        charge.add(data.len())?;
        received.extend_from_slice(&data);
    }
    Ok(received)
}

/// Refuses the headers with which other APIs take guards, levels and conditions.
fn check_headers(head: &Parts) -> Result<(), Error> {
    let is_argument = |name: &&str| {
        name.trim_start_matches("grpc-metadata-").starts_with("quorate")
            || (name.starts_with("if-") && !head.method.is_safe())
    };
    match head.headers.keys().map(|name| name.as_str()).find(is_argument) {
        Some(name) => Err(invalid(format!("unknown header {name}: put arguments in the query or the body"))),
        None => Ok(()),
    }
}

/// The arguments of a route that has none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nothing {}

/// A field that may be absent, but not `null`.
pub struct Optional<T>(pub Option<T>);

impl<T> Default for Optional<T> {
    fn default() -> Self {
        Optional(None)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Optional<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|value| Optional(Some(value)))
    }
}

/// Returns the bytes that are given as `value` or as `value_base64`.
pub fn value(text: Optional<String>, base64: Optional<String>) -> Result<Option<Bytes>, Error> {
    match (text.0, base64.0.map(|encoded| STANDARD.decode(encoded))) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(Ok(bytes))) => Ok(Some(bytes.into())),
        (None, Some(Err(error))) => Err(invalid(format!("value_base64 is not base64: {error}"))),
        (Some(_), Some(_)) => Err(invalid("give value or value_base64, not both")),
    }
}

pub fn invalid(why: impl Into<String>) -> Error {
    Error::Invalid(why.into())
}
