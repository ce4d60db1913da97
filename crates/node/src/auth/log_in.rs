//! The login itself: a password in exchange for a token.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_audit::Event;
use quorate_store::state::Auth;
use quorate_types::{CallOptions, Error, Header, Refusal, Secret};

use super::Expiry;
use crate::{
    Node,
    login::{Login, LoginOrigin, Logins},
};

impl Node {
    /// Checks a password, and issues a token.
    ///
    /// # Errors
    /// [`Refusal::LoginFailed`], [`Refusal::AuthDisabled`], or `Overloaded` after too many failures.
    pub fn log_in<'a>(
        &'a self,
        user: &'a str,
        password: Secret,
        expiry: Expiry,
        source: LoginOrigin,
        options: CallOptions,
    ) -> BoxFuture<'a, Result<(Header, String), Error>> {
        Box::pin(async move {
            let call = self.enter(options).await?;
            let options = || CallOptions {
                timeout: Some(call.left()),
                request_id: Some(call.request_id.clone()),
                ..CallOptions::default()
            };
            let mut line =
                self.audited.as_ref().map(|it| it.line(Event::Login, Some(user), &call.request_id));
            let logging_in = async {
                let (auth, doubt) = self.auth_for_login(options()).await?;
                let stored_hash = auth.user(user).and_then(|user| user.password_hash.as_deref());
                let is_identified =
                    self.caller.name() == Some(user) && auth.check_identity(&self.caller).is_ok();
                let login = Login { user, password: &password, stored_hash, source, is_identified };
                self.logins().verify(login, call.deadline).await.map_err(|error| doubt.unwrap_or(error))?;
                Ok((self.header(&call.request_id), self.issue_token(&auth, user, expiry, options()).await?))
            };
            let result = logging_in.await;
            if let Some(line) = &mut line {
                line.ended(&result);
            }
            result
        })
    }

    /// Returns the users to check a login against, and an error to report instead of a refusal if they may be
    /// outdated.
    ///
    /// A member without a leader uses its own state, so that an operator can still ask for its status. That is safe:
    /// a token for an old password is void on every member that knows the new one.
    async fn auth_for_login(&self, options: CallOptions) -> Result<(Arc<Auth>, Option<Error>), Error> {
        let own = self.auth();
        if self.lacks_leader() && own.signing_key().is_some() {
            return Ok((own, Some(Error::NoLeader)));
        }
        let (_, auth) = self.read_auth(options).await?;
        if auth.is_enabled() { Ok((auth, None)) } else { Err(Refusal::AuthDisabled.into()) }
    }

    pub fn logins(&self) -> &Logins {
        &self.inner.logins
    }
}
