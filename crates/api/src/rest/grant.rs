//! The string by which a client names the lock that it holds.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use quorate_types::{Error, Guard, LeaseId, LockKey};
use serde::Deserialize;

use super::reply::HttpError;

/// A lock that was granted. As text it is the fencing token and the owner key, in characters that need no escape in
/// a URL, in JSON or in a shell. It is no secret, and gives no permission.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub struct Grant {
    pub guard: Guard,
    /// The lease of this lock alone.
    pub lease: LeaseId,
}

impl Grant {
    fn parse(text: &str) -> Option<Grant> {
        let (token, key) = text.split_once('.')?;
        let guard =
            Guard { owner_key: URL_SAFE_NO_PAD.decode(key).ok()?.into(), fencing_token: token.parse().ok()? };
        Some(Grant { lease: LockKey::decode(&guard.owner_key)?.session, guard })
    }

    pub fn lock_name(&self) -> Bytes {
        LockKey::name_in(&self.guard.owner_key).unwrap_or_default()
    }

    pub fn lost(&self) -> HttpError {
        let Guard { owner_key, fencing_token } = self.guard.clone();
        Error::LockLost { owner_key, token: fencing_token, current_token: 0 }.into()
    }

    /// Reports the end of the lease as the loss of the lock.
    pub fn explain(&self, failure: HttpError) -> HttpError {
        if matches!(failure, HttpError::Call(Error::LeaseNotFound(_))) { self.lost() } else { failure }
    }
}

impl TryFrom<String> for Grant {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Grant, Self::Error> {
        Grant::parse(&text).ok_or("expected the `grant` of an acquired lock")
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.guard.fencing_token, URL_SAFE_NO_PAD.encode(&self.guard.owner_key))
    }
}
