//! What a client proves its identity with.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use quorate_common::env::blocking;
use quorate_types::{Error, Secret};

/// A password or a token, for [`ClientBuilder::credentials`](crate::ClientBuilder::credentials). `Debug` hides
/// both.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{Client, Credentials};
///
/// let credentials = Credentials::password("checkout", "open sesame");
/// assert!(!format!("{credentials:?}").contains("sesame"));
/// let client = Client::builder(["10.0.0.1:7401"]).credentials(credentials).build();
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The user whose password `secret` is, or `None` if `secret` is a token.
    pub(crate) user: Option<String>,
    pub(crate) secret: Secret,
    pub(crate) reload: Option<Reload>,
}

type ReloadFn = dyn Fn(&Secret) -> Result<Secret, Error> + Send + Sync;

/// The function of [`Credentials::reload_with`].
#[derive(Clone)]
pub(crate) struct Reload(Arc<AssertUnwindSafe<Box<ReloadFn>>>);

impl fmt::Debug for Reload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reload")
    }
}

impl PartialEq for Reload {
    fn eq(&self, other: &Reload) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Reload {}

impl Credentials {
    /// The client logs in as `user`, and again whenever it needs a new token.
    ///
    /// After two failed logins in a row, it tries at most once a second. If it changes its own password, it uses the
    /// new one.
    pub fn password(user: impl Into<String>, password: impl Into<Secret>) -> Credentials {
        Credentials { user: Some(user.into()), secret: password.into(), reload: None }
    }

    /// The client uses a token from an earlier login, such as [`Client::token`](crate::Client::token) returns.
    /// It cannot renew the token: once that has expired, calls fail with
    /// [`Refusal::InvalidToken`](crate::Refusal::InvalidToken).
    pub fn token(token: impl Into<Secret>) -> Credentials {
        Credentials { user: None, secret: token.into(), reload: None }
    }

    /// Lets the client get a new password or token while it runs, so that it keeps its locks when the secret changes.
    ///
    /// When the cluster refuses the secret, the client calls `reload` with it, and tries the result. `reload` runs on a
    /// thread where it may block. If it fails or returns the same secret, the call fails with the refusal, and a later
    /// call reloads again.
    ///
    /// ```no_run
    /// # use quorate_client as quorate;
    /// use quorate::{Credentials, Error, Secret};
    ///
    /// fn read_password() -> Result<Secret, Error> {
    ///     let text = std::fs::read_to_string("/run/secrets/checkout");
    ///     Ok(text.map_err(|error| Error::Invalid(error.to_string()))?.trim_end().into())
    /// }
    /// let credentials = Credentials::password("checkout", read_password()?).reload_with(|_| read_password());
    /// # Ok::<(), Error>(())
    /// ```
    pub fn reload_with(
        self,
        reload: impl Fn(&Secret) -> Result<Secret, Error> + Send + Sync + 'static,
    ) -> Credentials {
        Credentials { reload: Some(Reload(Arc::new(AssertUnwindSafe(Box::new(reload))))), ..self }
    }

    /// Returns the secret that replaces the refused one, if there is another.
    pub(crate) async fn reloaded(&self) -> Option<Secret> {
        let (Reload(reload), refused) = (self.reload.clone()?, self.secret.clone());
        let reloaded = blocking(move || reload.0(&refused)).await.ok()?;
        let secret =
            reloaded.inspect_err(|error| tracing::warn!(%error, "cannot reload the credentials")).ok()?;
        (secret != self.secret).then_some(secret)
    }
}

// For the commands, which also log in to etcd.
#[doc(hidden)]
impl Credentials {
    /// The token, unless this is a password.
    pub fn as_token(&self) -> Option<&Secret> {
        self.user.is_none().then_some(&self.secret)
    }

    /// The user and the password, unless this is a token.
    pub fn as_password(&self) -> Option<(&str, &Secret)> {
        Some((self.user.as_deref()?, &self.secret))
    }
}
