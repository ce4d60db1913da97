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
    /// Deletes a user, and voids the user's tokens.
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
}
