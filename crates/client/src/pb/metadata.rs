//! The gRPC metadata that clients and members share.

/// The metadata key of the request id, in requests and responses.
pub const REQUEST_ID: &str = "x-request-id";

/// The maximum length of a request id in bytes. Every log entry stores one.
pub const REQUEST_ID_BYTES_MAX: usize = 64;

/// Whether a request id is non-empty printable ASCII without spaces. Members refuse all other ids.
pub fn is_printable_id(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_graphic())
}
