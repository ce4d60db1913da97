//! Who has sent a request.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

/// The sender of a request, as established by the member that received it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// The embedding program, or a member itself. It may do everything.
    #[default]
    Trusted,
    /// A client without credentials.
    Nobody,
    /// A client whose token has expired or was not signed by this cluster.
    BadToken,
    User(Arc<Identity>),
}

/// What a token or a certificate says. The user may have been deleted since, or may never have existed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub name: String,
    /// The version of the password that the user logged in with. `None` for a certificate.
    pub password_version: Option<u64>,
}

impl Caller {
    pub fn user(name: impl Into<String>, password_version: Option<u64>) -> Caller {
        Caller::User(Arc::new(Identity { name: name.into(), password_version }))
    }

    /// The name of the user, if there is one.
    pub fn name(&self) -> Option<&str> {
        if let Caller::User(identity) = self { Some(&identity.name) } else { None }
    }

    /// A number that tells users apart, for fair shares. It is 0 if there is no user.
    pub fn share(&self) -> u64 {
        self.name().map_or(0, |name| xxh3_64(name.as_bytes()).max(1))
    }
}
