//! The errors that concern users, roles and permissions.

use std::fmt::Display;

use crate::Error;

/// Declares each refusal with its name and its phrase. Both are part of the protocol and never change.
macro_rules! refusals {
    ($($(#[$doc:meta])* $variant:ident: $name:literal, $phrase:literal;)*) => {
        /// Why a request was refused because of users, roles or permissions. [`Error::Refused`] carries it.
        ///
        /// A refused request had no effect.
        ///
        /// ```
        /// # use quorate_types as quorate;
        /// use quorate::{Error, Refusal};
        ///
        /// let error = Refusal::PermissionDenied.because("user \"app\" may not write this key");
        /// assert_eq!(error.refusal(), Some(Refusal::PermissionDenied));
        /// assert_eq!(error.reason(), "permission_denied");
        /// assert_eq!(Error::NoLeader.refusal(), None);
        /// ```
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Refusal {
            $($(#[$doc])* $variant,)*
        }

        impl Refusal {
            /// Every refusal that this version knows.
            pub const ALL: &[Refusal] = &[$(Refusal::$variant),*];

            /// A stable name for scripts and logs, such as `permission_denied`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Refusal::$variant => $name,)*
                }
            }

            fn phrase(self) -> &'static str {
                match self {
                    $(Refusal::$variant => $phrase,)*
                }
            }
        }
    };
}

refusals! {
    /// Authentication is on, and the request has neither a token nor a certificate that names a user.
    NoCredentials: "no_credentials", "credentials are required";
    /// The token has expired, is void, or was not issued by this cluster. Log in again.
    InvalidToken: "invalid_token", "the token is not valid";
    /// The user does not exist, has no password, or has a different one.
    LoginFailed: "login_failed", "wrong user name or password";
    /// The caller is known, but may not do this.
    PermissionDenied: "permission_denied", "permission denied";
    /// There is no login while authentication is off.
    AuthDisabled: "auth_disabled", "authentication is not enabled";
    /// A user with this name exists.
    UserExists: "user_exists", "the user already exists";
    /// No user has this name.
    UserNotFound: "user_not_found", "no such user";
    /// A role with this name exists.
    RoleExists: "role_exists", "the role already exists";
    /// No role has this name.
    RoleNotFound: "role_not_found", "no such role";
    /// The user does not have the role that was to be revoked.
    RoleNotGranted: "role_not_granted", "the user does not have the role";
    /// The role has no permission for exactly the range that was to be revoked.
    PermissionNotGranted: "permission_not_granted", "the role does not have the permission";
    /// Authentication cannot be enabled without a user `root`.
    RootUserMissing: "root_user_missing", "there is no user root";
    /// Authentication cannot be enabled unless the user `root` has the role `root`.
    RootRoleMissing: "root_role_missing", "the user root does not have the role root";
    /// While authentication is on, the user `root` and its role `root` cannot be removed.
    RootRequired: "root_required", "root is required while authentication is on";
    /// A user's name is empty.
    EmptyUserName: "empty_user_name", "the user name is empty";
    /// A role's name is empty.
    EmptyRoleName: "empty_role_name", "the role name is empty";
    /// The range of a permission contains no key.
    EmptyPermission: "empty_permission", "the permission covers no key";
    /// Authentication cannot be enabled while peer traffic goes beyond loopback without TLS, unless the members have the
    /// setting `peer_network_trusted`.
    PeerPortOpen: "peer_port_open", "a peer port would bypass authentication";
}

impl Refusal {
    /// Creates the error, with details or a remedy after the fixed phrase.
    pub fn because(self, why: impl Display) -> Error {
        Error::Refused { refusal: self, why: format!("{}: {why}", self.phrase()) }
    }

    /// The refusal with this [name](Refusal::name). `None` if only a newer version has it.
    #[doc(hidden)]
    pub fn named(name: &str) -> Option<Refusal> {
        Refusal::ALL.iter().copied().find(|refusal| refusal.name() == name)
    }

    /// Whether a new login may help.
    pub fn needs_login(self) -> bool {
        matches!(self, Refusal::NoCredentials | Refusal::InvalidToken)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Refused { refusal, why: refusal.phrase().into() }
    }
}

impl Error {
    /// The error that ends the watches of a deleted user. It tells the holder of a lock that the lock is gone.
    #[doc(hidden)]
    pub fn user_deleted() -> Error {
        Refusal::PermissionDenied.because("the user has been deleted")
    }

    /// The refusal, if the request failed because of users, roles or permissions.
    pub fn refusal(&self) -> Option<Refusal> {
        if let Error::Refused { refusal, .. } = self { Some(*refusal) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_is_recognized_as_itself_and_is_final() {
        for &refusal in Refusal::ALL {
            for error in [refusal.into(), refusal.because("permission denied: no such user")] {
                assert_eq!(error.refusal(), Some(refusal));
                assert_eq!(error.reason(), refusal.name());
                assert!(!error.retryable() && !error.maybe_committed());
            }
        }
    }

    #[test]
    fn no_text_can_pass_for_a_refusal() {
        for refusal in Refusal::ALL {
            assert_eq!(Error::Invalid(refusal.phrase().into()).refusal(), None);
        }
    }
}
