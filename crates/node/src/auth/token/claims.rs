//! The text of a token.
//!
//! ```text
//! token   claims "." base64url(HMAC-SHA256(signing key, claims))
//! claims  revision "." expiry "." password version "." base64url(user) [".sliding"]
//! ```

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use quorate_store::state::SigningKey;
use ring::hmac;

const SLIDING: &str = "sliding";

/// How a token expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The token expires `token_ttl` after the login.
    Fixed,
    /// On each member, the token expires `token_ttl` after its last use. Several clients of etcd rely on that, and
    /// never log in again.
    Sliding,
}

/// What a token says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Claims {
    /// The revision of the users and roles at the login. A member that has not reached it cannot judge the token yet.
    pub revision: u64,
    /// In milliseconds since the Unix epoch.
    pub expires_ms: u64,
    pub password_version: u64,
    pub user: String,
    pub expiry: Expiry,
}

impl Claims {
    pub fn sign(&self, key: &SigningKey) -> String {
        let Claims { revision, expires_ms, password_version, user, expiry } = self;
        let mut claims = format!("{revision}.{expires_ms}.{password_version}.{}", BASE64.encode(user));
        if *expiry == Expiry::Sliding {
            claims.extend([".", SLIDING]);
        }
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), claims.as_bytes());
        format!("{claims}.{}", BASE64.encode(signature))
    }

    /// Returns the claims of a token, if `key` has signed it.
    pub fn verify(token: &[u8], key: &SigningKey) -> Option<Claims> {
        let (claims, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), claims.as_bytes(), &signature).ok()?;
        let mut fields = claims.split('.');
        Some(Claims {
            revision: fields.next()?.parse().ok()?,
            expires_ms: fields.next()?.parse().ok()?,
            password_version: fields.next()?.parse().ok()?,
            user: String::from_utf8(BASE64.decode(fields.next()?).ok()?).ok()?,
            expiry: if fields.next() == Some(SLIDING) { Expiry::Sliding } else { Expiry::Fixed },
        })
    }
}

/// Returns the revision that a token claims, without verifying it.
pub(super) fn revision_of(token: &[u8]) -> Option<u64> {
    str::from_utf8(token).ok()?.split_once('.')?.0.parse().ok()
}
