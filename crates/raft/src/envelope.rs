//! The metadata of messages between members: the cluster, the sender, the recipient, and the client's
//! identity, request id, remaining time and trace.

use std::time::Duration;

use http::HeaderMap;
use prost::Message;
use quorate_common::pb::metadata::REQUEST_ID;
use quorate_store::state::Caller;
use quorate_telemetry::trace::{self, TRACEPARENT, TraceContext};
use quorate_types::{ClusterId, NodeId};
use tonic::{
    Request,
    metadata::{AsciiMetadataKey, AsciiMetadataValue, BinaryMetadataValue, MetadataMap},
};

use super::{
    codec::{caller_from_pb, caller_to_pb},
    wire,
};

const CLUSTER: &str = "quorate-cluster-id";
const FROM: &str = "quorate-from";
const TO: &str = "quorate-to";
pub const PROCESS: &str = "quorate-process";
pub const ADVERTISED: &str = "quorate-advertised";
/// The address that a call is meant for, as the caller knows it: before `peer_dial` and name servers.
pub const DIALLED: &str = "quorate-dialled";
const CALLER: &str = "quorate-caller-bin";
const TIMEOUT_MS: &str = "quorate-timeout-ms";

/// The sender and recipient of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The sender's cluster, or 0 if it has not joined one.
    pub cluster_id: ClusterId,
    pub from: NodeId,
    pub to: NodeId,
}

impl Envelope {
    /// Creates a request. It has no `grpc-timeout`: the sender cancels the call by dropping it.
    pub fn wrap<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        for (key, id) in [(CLUSTER, self.cluster_id), (FROM, self.from), (TO, self.to)] {
            request.metadata_mut().insert(AsciiMetadataKey::from_static(key), AsciiMetadataValue::from(id));
        }
        request
    }

    /// Reads the envelope of a request. The error names the invalid field.
    pub fn open(metadata: &MetadataMap) -> Result<Envelope, String> {
        let number = |key: &'static str| {
            let text = metadata.get(key).and_then(|value| value.to_str().ok());
            text.and_then(|text| text.parse().ok())
                .ok_or_else(|| format!("metadata {key} is missing or not a number"))
        };
        Ok(Envelope { cluster_id: number(CLUSTER)?, from: number(FROM)?, to: number(TO)? })
    }
}

/// Reads the sender from the headers of a request.
pub fn sender(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(FROM)?.to_str().ok()?.parse().ok()
}

/// Attaches the number of the sending process. The receiver checks that this process has the member's address.
pub fn with_process<T>(mut request: Request<T>, process: u64) -> Request<T> {
    request.metadata_mut().insert(PROCESS, AsciiMetadataValue::from(process));
    request
}

/// Attaches the address that the sender advertises, if it has named one.
pub fn with_advertised<T>(mut request: Request<T>, address: Option<&AsciiMetadataValue>) -> Request<T> {
    if let Some(address) = address {
        request.metadata_mut().insert(ADVERTISED, address.clone());
    }
    request
}

/// Reads the address that the sender advertises. It is empty if the sender has none.
pub fn advertised(metadata: &MetadataMap) -> &str {
    text(metadata, ADVERTISED).unwrap_or_default()
}

/// Reads a value as UTF-8. An address that an earlier release has stored need not be ASCII.
pub fn text<'a>(metadata: &'a MetadataMap, key: &str) -> Option<&'a str> {
    str::from_utf8(metadata.get(key)?.as_encoded_bytes()).ok()
}

/// Attaches the current span, if there is one.
pub fn with_trace<T>(mut request: Request<T>) -> Request<T> {
    if let Some(span) = trace::current().and_then(|span| span.to_string().parse().ok()) {
        request.metadata_mut().insert(TRACEPARENT, span);
    }
    request
}

/// Reads the sender's span from a request.
pub fn trace_context(metadata: &MetadataMap) -> Option<TraceContext> {
    TraceContext::parse(metadata.get(TRACEPARENT)?.to_str().ok()?)
}

/// Attaches the client's request id, if there is one.
pub fn with_request_id<T>(mut request: Request<T>, id: &str) -> Request<T> {
    if !id.is_empty()
        && let Ok(mut value) = AsciiMetadataValue::try_from(id)
    {
        // Sensitive values are not indexed by HPACK, HTTP/2's header compression. Request ids never
        // repeat, so indexing them is pointless.
        value.set_sensitive(true);
        request.metadata_mut().insert(REQUEST_ID, value);
    }
    request
}

/// Attaches the client on whose behalf the request is sent. The member's own requests have none.
pub fn with_client<T>(mut request: Request<T>, client: &Caller) -> Request<T> {
    if let Some(client) = caller_to_pb(client) {
        request.metadata_mut().insert_bin(CALLER, BinaryMetadataValue::from_bytes(&client.encode_to_vec()));
    }
    request
}

/// Reads the client on whose behalf a request was sent. One that cannot be read counts as nobody.
pub fn client(metadata: &MetadataMap) -> Caller {
    let decode = |value: &BinaryMetadataValue| wire::Caller::decode(value.to_bytes().ok()?).ok();
    caller_from_pb(metadata.get_bin(CALLER).map(|value| decode(value).unwrap_or_default()))
}

/// Adds the time remaining until the client's deadline.
pub fn with_timeout<T>(mut request: Request<T>, left: Duration) -> Request<T> {
    let left_ms = AsciiMetadataValue::from(left.as_millis() as u64);
    request.metadata_mut().insert(TIMEOUT_MS, left_ms);
    request
}

/// Reads the time remaining until the client's deadline, if the request includes it.
pub fn timeout(metadata: &MetadataMap) -> Option<Duration> {
    metadata.get(TIMEOUT_MS)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

/// Reads the client's request id from a request. Empty if there is none.
pub fn request_id(metadata: &MetadataMap) -> String {
    metadata.get(REQUEST_ID).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}
