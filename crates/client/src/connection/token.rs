//! The token that names the client's user, and the metadata in which a request carries it.

use quorate_common::pb::metadata::{AUTHORIZATION, BEARER, CLUSTER_ID};
use quorate_types::{ClusterId, Error, Secret};
use tonic::{Request, metadata::AsciiMetadataValue};

/// Stands in for a token while authentication is off. Once it is on, members refuse this, and the client logs
/// in. Without it they would take the client for the user in its certificate.
const PLACEHOLDER: &str = "Bearer none";

/// A token as it is sent.
#[derive(Clone)]
pub(crate) struct Token {
    /// Counts the client's logins. Two of them can return the same text.
    pub generation: u64,
    value: AsciiMetadataValue,
}

impl Token {
    pub fn new(generation: u64, token: &Secret) -> Result<Token, Error> {
        let text = token.expose();
        let invalid = || Error::Invalid("a token must be non-empty printable ASCII without spaces".into());
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid());
        }

        // Not marked as sensitive: header compression then sends it once per connection, not once per call.
        let value = format!("{BEARER}{text}").parse().map_err(|_| invalid())?;
        Ok(Token { generation, value })
    }

    pub fn placeholder(generation: u64) -> Token {
        Token { generation, value: AsciiMetadataValue::from_static(PLACEHOLDER) }
    }

    pub fn secret(&self) -> Option<Secret> {
        let text = self.value.to_str().ok().filter(|text| *text != PLACEHOLDER)?;
        text.strip_prefix(BEARER).map(Secret::from)
    }
}

/// Wraps a message in a request that carries `token`, and that only `cluster` may serve.
pub(crate) fn request_with<M>(token: Option<&Token>, cluster: Option<ClusterId>, message: M) -> Request<M> {
    let mut request = Request::new(message);
    attach(token, &mut request);
    if let Some(cluster) = cluster {
        request.metadata_mut().insert(CLUSTER_ID, cluster.into());
    }
    request
}

/// Makes `request` carry `token`.
pub(crate) fn attach<M>(token: Option<&Token>, request: &mut Request<M>) {
    if let Some(token) = token {
        request.metadata_mut().insert(AUTHORIZATION, token.value.clone());
    }
}
