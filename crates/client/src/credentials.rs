//! What a client proves its identity with.

use quorate_types::Secret;

/// A password or a token, for [`ClientBuilder::credentials`](crate::ClientBuilder::credentials). `Debug` hides
/// both.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{ClientBuilder, Credentials};
///
/// let credentials = Credentials::password("checkout", "open sesame");
/// assert!(!format!("{credentials:?}").contains("sesame"));
/// let client = ClientBuilder::new(["10.0.0.1:7401"]).credentials(credentials).build();
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials(pub(crate) Proof);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    Password { user: String, password: Secret },
    Token(Secret),
}

impl Credentials {
    /// The client logs in as `user`, and again whenever it needs a new token.
    pub fn password(user: impl Into<String>, password: impl Into<Secret>) -> Credentials {
        Credentials(Proof::Password { user: user.into(), password: password.into() })
    }

    /// The client uses a token from an earlier login, such as [`Client::token`](crate::Client::token) returns.
    /// It cannot renew the token: once that has expired, calls fail with
    /// [`Refusal::InvalidToken`](crate::Refusal::InvalidToken).
    pub fn token(token: impl Into<Secret>) -> Credentials {
        Credentials(Proof::Token(token.into()))
    }

    /// The user and the password, unless this is a token.
    #[doc(hidden)]
    pub fn as_password(&self) -> Option<(&str, &Secret)> {
        match &self.0 {
            Proof::Password { user, password } => Some((user, password)),
            Proof::Token(_) => None,
        }
    }
}
