//! The gRPC metadata that clients and members share.

use quorate_types::{CallOptions, Error, Limit};

/// The metadata key of the request id, in requests and responses.
pub const REQUEST_ID: &str = "x-request-id";

/// The metadata key of the cluster that a request is meant for. A member of another cluster refuses the request.
pub const CLUSTER_ID: &str = "x-quorate-cluster-id";

/// The metadata key of a token. The value is [`BEARER`] followed by the token.
pub const AUTHORIZATION: &str = "authorization";

/// The metadata key of the present password, which a user sends to set a new one.
pub const PASSWORD: &str = "quorate-password-bin";

/// What precedes a token in the metadata.
pub const BEARER: &str = "Bearer ";

/// The maximum length of a request id in bytes. Every log entry stores one.
pub const REQUEST_ID_BYTES_MAX: usize = 64;

/// Whether a request id is non-empty printable ASCII without spaces. Members refuse all other ids.
pub fn is_printable_id(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Checks the request id and the timeout of a call. The client and the embedded node both begin with this.
///
/// # Errors
/// `Invalid` or `TooLarge` for a request id that members would not accept; `Deadline` for a timeout of zero.
pub fn check_options(options: &CallOptions) -> Result<(), Error> {
    options.request_id.as_deref().map_or(Ok(()), check_request_id)?;
    match options.timeout {
        Some(timeout) if timeout.is_zero() => Err(Error::deadline("the call to start")),
        _ => Ok(()),
    }
}

fn check_request_id(id: &str) -> Result<(), Error> {
    if id.len() > REQUEST_ID_BYTES_MAX {
        return Err(Error::too_large(Limit::RequestIdOption, REQUEST_ID_BYTES_MAX, id.len()));
    }
    if !is_printable_id(id) {
        return Err(Error::Invalid(format!(
            "request id {id:?} must be non-empty printable ASCII without spaces"
        )));
    }
    Ok(())
}

/// In the response to the removal of a replica that would join again: its peer address.
pub const REJOINS: &str = "quorate-rejoins-bin";
