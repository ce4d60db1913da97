//! The changes that an administrator can make.

use super::{Permission, Secret};
use crate::KeyRange;

/// One change to the users, the roles, or the switch that turns authentication on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthChange {
    /// Starts checking permissions. Needs a user `root` with the role `root`.
    Enable,
    /// Stops checking permissions. Users and roles are kept.
    Disable,
    /// Adds a user without roles.
    AddUser {
        /// The new user's name.
        user: String,
        /// `None` for a user whom only a certificate can name.
        password: Option<Secret>,
    },
    /// Deletes a user, voids the user's tokens, and ends the user's sessions and locks.
    DeleteUser {
        /// The user's name.
        user: String,
    },
    /// Gives a user a new password, or a first one, and voids the user's tokens.
    SetPassword {
        /// The user's name.
        user: String,
        /// The new password.
        password: Secret,
    },
    /// Gives a role to a user.
    GrantRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Takes a role from a user.
    RevokeRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Adds a role without permissions.
    AddRole {
        /// The new role's name.
        role: String,
    },
    /// Deletes a role, and takes it from all users.
    DeleteRole {
        /// The role's name.
        role: String,
    },
    /// Adds a permission to a role, or replaces the one that it has for the same range.
    GrantPermission {
        /// The role's name.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Takes from a role its permission for exactly this range.
    RevokePermission {
        /// The role's name.
        role: String,
        /// The range, as it was granted.
        keys: KeyRange,
    },
    /// Adds a user, or gives an existing user this password. If the user already has the password, nothing changes
    /// and the user's tokens stay valid, so a script can repeat this.
    DeclareUser {
        /// The user's name.
        user: String,
        /// `None` for a user whom only a certificate can name.
        password: Option<Secret>,
    },
    /// Replaces the key that signs tokens, and voids all tokens. Clients that have a password log in again.
    RotateSigningKey,
}
