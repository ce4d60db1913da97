//! Tokens: what a client gets for its password, and sends with each call.
//!
//! The signing key is replicated, so every member accepts every token. A token names a user and grants nothing:
//! rights are looked up at each call. `claims` has the format, and `known` remembers the tokens that are in use.

mod claims;
mod known;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use quorate_common::env::Env;
use quorate_raft::format::ROTATION_FORMAT;
use quorate_store::state::{Auth, AuthUpdate, Caller, SigningKey};
use quorate_types::{CallOptions, Error, Refusal};

pub use self::{claims::Expiry, known::Tokens};
use self::{
    claims::{Claims, revision_of},
    known::{Conditions, Known},
};
use crate::{Node, login::has_weak_secrets};

/// Keeps a sliding token valid during a call. Dropping it restarts the token's time to live.
pub struct TokenInUse {
    known: Arc<Known>,
    env: Env,
    ttl_ms: u64,
}

impl Drop for TokenInUse {
    fn drop(&mut self) {
        self.known.end_call(unix_ms(&self.env).saturating_add(self.ttl_ms));
    }
}

impl fmt::Debug for TokenInUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.known.fmt(f)
    }
}

impl Node {
    /// Issues a token for a user whose password was checked against `auth`. It is void from the start if the
    /// password has changed since.
    pub(crate) async fn issue_token(
        &self,
        auth: &Auth,
        user: &str,
        expiry: Expiry,
        options: CallOptions,
    ) -> Result<String, Error> {
        let password_version = auth.user(user).ok_or(Refusal::LoginFailed)?.password_version;
        if self.auth().signing_key().is_none() {
            Box::pin(self.create_signing_key(options)).await?;
        }
        let present = self.auth();
        let key = present.signing_key().ok_or_else(|| match present.is_enabled() {
            true => Error::NotReady("the key for tokens has just been discarded".to_owned()),
            false => Refusal::AuthDisabled.into(),
        })?;
        let expires_ms = unix_ms(&self.inner.base.env).saturating_add(self.token_ttl_ms());
        let token =
            Claims { revision: present.revision(), expires_ms, password_version, user: user.into(), expiry }
                .sign(key);
        // This member remembers the token, in case the key is discarded before its first use.
        self.bearer_of(token.as_bytes());
        Ok(token)
    }

    pub fn token_ttl_ms(&self) -> u64 {
        u64::try_from(self.config().token_ttl.as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn random_signing_key(&self) -> SigningKey {
        let random = |_| if has_weak_secrets() { self.inner.base.env.random() as u8 } else { rand::random() };
        SigningKey(std::array::from_fn(random))
    }

    /// Offers a key to the cluster, and waits until this member has whichever key came first.
    pub(super) async fn create_signing_key(&self, options: CallOptions) -> Result<(), Error> {
        let member = self.on_behalf_of(self.origin, Caller::Trusted);
        let options = CallOptions {
            timeout: options.timeout,
            request_id: options.request_id,
            ..CallOptions::default()
        };
        let call = member.begin(options.clone());
        let offer = AuthUpdate::OfferSigningKey(self.random_signing_key());
        let answer =
            member.update_auth(offer, options).await.map_err(|error| match error.maybe_committed() {
                // Offering twice is harmless, so the client may simply log in again.
                true => Error::NotReady(format!("it could not create the key for tokens: {error}")),
                false => error,
            })?;
        self.inner.applied.wait_for(answer.write.log_index, &call).await
    }

    /// Returns who a token stands for, as far as this member knows. The call must keep the second value until it ends.
    pub fn bearer_of(&self, token: &[u8]) -> (Caller, Option<TokenInUse>) {
        let (node, auth, ttl_ms) = (&self.inner, self.auth(), self.token_ttl_ms());
        let outlives_key = node.members.log_format() >= ROTATION_FORMAT;
        let conditions =
            Conditions { key: auth.signing_key(), now_ms: unix_ms(&node.base.env), ttl_ms, outlives_key };
        let Some(known) = node.tokens.verify(token, conditions).filter(|_| auth.is_enabled()) else {
            return (Caller::BadToken, None);
        };
        let caller = known.caller.clone();
        let in_use = (known.expiry == Expiry::Sliding).then(|| {
            known.begin_call();
            TokenInUse { known, env: node.base.env.clone(), ttl_ms }
        });
        (caller, in_use)
    }

    /// Whether a token claims to be newer than this member's state.
    pub fn is_behind(&self, token: &[u8]) -> bool {
        revision_of(token).is_some_and(|revision| revision > self.auth().revision())
    }
}

fn unix_ms(env: &Env) -> u64 {
    env.clock().since_1970().as_millis() as u64
}
