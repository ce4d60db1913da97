//! Tokens: what a client gets for its password, and sends with each call.
//!
//! ```text
//! token   claims "." base64url(HMAC-SHA256(signing key, claims))
//! claims  revision "." expiry "." password version "." base64url(user)
//! ```
//! The signing key is replicated, so every member accepts every token, and none keeps a list of them. A token
//! names a user and grants nothing: rights are looked up at each call. The revision is that of the users and roles
//! when the token was issued. A member that has not reached it cannot judge the token yet.

use std::collections::HashMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use parking_lot::RwLock;
use quorate_client::env::is_simulated;
use quorate_store::state::{Auth, AuthUpdate, Caller, SigningKey};
use quorate_types::{CallOptions, Error, Refusal};
use ring::hmac;

use crate::node::Node;

/// The maximum number of verified tokens that a member remembers.
const VERIFIED_MAX: usize = 4096;

/// Verifies tokens. It remembers the valid ones, which saves an HMAC and two allocations per call.
#[derive(Default)]
pub struct Tokens(RwLock<HashMap<Box<[u8]>, Verified>>);

#[derive(Clone)]
struct Verified {
    key: SigningKey,
    caller: Caller,
    /// In milliseconds since the Unix epoch.
    expires_ms: u64,
}

struct Claims<'a> {
    revision: u64,
    expires_ms: u64,
    password_version: u64,
    user: &'a str,
}

impl Claims<'_> {
    fn sign(&self, key: &SigningKey) -> String {
        let Claims { revision, expires_ms, password_version, user } = self;
        let claims = format!("{revision}.{expires_ms}.{password_version}.{}", BASE64.encode(user));
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), claims.as_bytes());
        format!("{claims}.{}", BASE64.encode(signature))
    }
}

impl Verified {
    fn of(token: &[u8], key: &SigningKey) -> Option<Verified> {
        let (claims, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), claims.as_bytes(), &signature).ok()?;
        let mut fields = claims.split('.').skip(1);
        let (expires_ms, password_version) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let user = String::from_utf8(BASE64.decode(fields.next()?).ok()?).ok()?;
        Some(Verified { key: *key, caller: Caller::user(user, Some(password_version)), expires_ms })
    }
}

impl Tokens {
    /// Returns the user of a token that `key` has signed and that has not expired.
    fn verify(&self, token: &[u8], key: &SigningKey, now_ms: u64) -> Option<Caller> {
        let known = self.0.read().get(token).filter(|known| known.key == *key).cloned();
        let verified = known.or_else(|| {
            let verified = Verified::of(token, key)?;
            let mut all = self.0.write();
            if all.len() >= VERIFIED_MAX {
                all.clear();
            }
            all.insert(token.into(), verified.clone());
            Some(verified)
        })?;
        (now_ms < verified.expires_ms).then_some(verified.caller)
    }
}

/// Returns the revision that a token claims, without verifying it.
fn revision_of(token: &[u8]) -> Option<u64> {
    str::from_utf8(token).ok()?.split_once('.')?.0.parse().ok()
}

impl Node {
    /// Issues a token for a user whose password was checked against `auth`. It is void from the start if the
    /// password has changed since.
    pub(crate) async fn issue_token(
        &self,
        auth: &Auth,
        user: &str,
        options: CallOptions,
    ) -> Result<String, Error> {
        let password_version = auth.user(user).ok_or(Refusal::LoginFailed)?.password_version;
        if self.auth().signing_key().is_none() {
            Box::pin(self.create_signing_key(options)).await?;
        }
        let present = self.auth();
        let key = present.signing_key().ok_or(Refusal::AuthDisabled)?;
        let ttl_ms = u64::try_from(self.config().token_ttl.as_millis()).unwrap_or(u64::MAX);
        let expires_ms = self.unix_ms().saturating_add(ttl_ms);
        Ok(Claims { revision: present.revision(), expires_ms, password_version, user }.sign(key))
    }

    /// Offers a key to the cluster, and waits until this member has whichever key came first.
    async fn create_signing_key(&self, options: CallOptions) -> Result<(), Error> {
        let member = self.on_behalf_of(self.origin, Caller::Trusted);
        let options = CallOptions {
            timeout: options.timeout,
            request_id: options.request_id,
            ..CallOptions::default()
        };
        let call = member.begin(options.clone());
        let random = |_| if is_simulated() { self.inner.env.random() as u8 } else { rand::random() };
        let offer = AuthUpdate::OfferSigningKey(SigningKey(std::array::from_fn(random)));
        let answer =
            member.update_auth(offer, options).await.map_err(|error| match error.maybe_committed() {
                // Offering twice is harmless, so the client may simply log in again.
                true => Error::NotReady(format!("it could not create the key for tokens: {error}")),
                false => error,
            })?;
        self.inner.applied.wait_for(answer.write.log_index, &call).await
    }

    /// Returns who a token stands for, as far as this member knows.
    pub(crate) fn bearer_of(&self, token: &[u8]) -> Caller {
        let verify = |key| self.inner.tokens.verify(token, key, self.unix_ms());
        let auth = self.auth();
        auth.signing_key().and_then(verify).unwrap_or(Caller::BadToken)
    }

    /// Whether a token claims to be newer than this member's state.
    pub(crate) fn is_behind(&self, token: &[u8]) -> bool {
        revision_of(token).is_some_and(|revision| revision > self.auth().revision())
    }

    fn unix_ms(&self) -> u64 {
        self.inner.env.clock().since_1970().as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: SigningKey = SigningKey([7; SigningKey::BYTES]);

    fn token(user: &str) -> Vec<u8> {
        Claims { revision: 12, expires_ms: 1000, password_version: 5, user }.sign(&KEY).into()
    }

    #[test]
    fn a_token_names_its_user_until_it_expires_or_the_key_changes() {
        let (tokens, token) = (Tokens::default(), token("ann.é"));
        assert_eq!(revision_of(&token), Some(12));
        // The second round finds the token among the verified ones.
        for _ in 0..2 {
            assert_eq!(tokens.verify(&token, &KEY, 999), Some(Caller::user("ann.é", Some(5))));
            assert_eq!(tokens.verify(&token, &KEY, 1000), None);
            assert_eq!(tokens.verify(&token, &SigningKey([8; SigningKey::BYTES]), 0), None);
        }
    }

    #[test]
    fn a_changed_or_shortened_token_is_invalid() {
        let (tokens, token) = (Tokens::default(), token("ann"));
        for at in 0..token.len() {
            let mut changed = token.clone();
            changed[at] ^= 1;
            assert_eq!(tokens.verify(&changed, &KEY, 0), None, "byte {at}");
            assert_eq!(tokens.verify(&token[..at], &KEY, 0), None, "{at} bytes");
        }
    }

    #[test]
    fn the_memory_for_verified_tokens_is_bounded() {
        let tokens = Tokens::default();
        for user in 0..=VERIFIED_MAX {
            assert!(tokens.verify(&token(&user.to_string()), &KEY, 0).is_some());
        }
        assert!(tokens.0.read().len() <= VERIFIED_MAX);
    }
}
