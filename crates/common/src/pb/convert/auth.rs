//! Conversions of permissions and of changes to users and roles.

use std::fmt;

use quorate_types::{Access, AuthChange, Error, Permission, Secret};

use super::{enumerated, kv::key_range, required};
use crate::pb::v1::{self, auth_change_request::Change, permission};

impl From<Permission> for v1::Permission {
    fn from(Permission { access, keys, .. }: Permission) -> Self {
        let access = match (access.reads(), access.writes()) {
            (true, true) => permission::Access::ReadWrite,
            (true, false) => permission::Access::Read,
            (false, _) => permission::Access::Write,
        };
        v1::Permission { access: access.into(), keys: Some(keys.into()) }
    }
}

impl TryFrom<v1::Permission> for Permission {
    type Error = Error;

    fn try_from(permission: v1::Permission) -> Result<Self, Error> {
        let access = match enumerated("access", permission.access)? {
            permission::Access::Unspecified => None,
            permission::Access::Read => Some(Access::Read),
            permission::Access::Write => Some(Access::Write),
            permission::Access::ReadWrite => Some(Access::ReadWrite),
        };
        Ok(Permission::new(required("access", access)?, key_range(permission.keys)?))
    }
}

impl TryFrom<AuthChange> for Change {
    type Error = Error;

    fn try_from(change: AuthChange) -> Result<Self, Error> {
        let with_password = |user, password: Option<Secret>| v1::UserPassword {
            user,
            password: password.map(|password| password.expose().into()),
        };
        Ok(match change {
            AuthChange::Enable => Change::SetEnabled(true),
            AuthChange::Disable => Change::SetEnabled(false),
            AuthChange::AddUser { user, password } => Change::AddUser(with_password(user, password)),
            AuthChange::DeleteUser { user } => Change::DeleteUser(user),
            AuthChange::SetPassword { user, password } => {
                Change::SetPassword(with_password(user, Some(password)))
            }
            AuthChange::GrantRole { user, role } => Change::GrantRole(v1::UserRole { user, role }),
            AuthChange::RevokeRole { user, role } => Change::RevokeRole(v1::UserRole { user, role }),
            AuthChange::AddRole { role } => Change::AddRole(role),
            AuthChange::DeleteRole { role } => Change::DeleteRole(role),
            AuthChange::GrantPermission { role, permission } => {
                Change::GrantPermission(v1::RolePermission { role, permission: Some(permission.into()) })
            }
            AuthChange::RevokePermission { role, keys } => {
                Change::RevokePermission(v1::RoleKeys { role, keys: Some(keys.into()) })
            }
            unknown => return Err(Error::Invalid(format!("this client cannot send {unknown:?}"))),
        })
    }
}

/// Converts the change of an `Auth.Change` request.
///
/// # Errors
/// `Invalid` if the change, or a part of it, is missing.
pub fn auth_change(change: Option<Change>) -> Result<AuthChange, Error> {
    Ok(match required("change", change)? {
        Change::SetEnabled(true) => AuthChange::Enable,
        Change::SetEnabled(false) => AuthChange::Disable,
        Change::AddUser(v1::UserPassword { user, password }) => {
            AuthChange::AddUser { user, password: password.map(Secret::from) }
        }
        Change::DeleteUser(user) => AuthChange::DeleteUser { user },
        Change::SetPassword(v1::UserPassword { user, password }) => {
            AuthChange::SetPassword { user, password: required("password", password)?.into() }
        }
        Change::GrantRole(v1::UserRole { user, role }) => AuthChange::GrantRole { user, role },
        Change::RevokeRole(v1::UserRole { user, role }) => AuthChange::RevokeRole { user, role },
        Change::AddRole(role) => AuthChange::AddRole { role },
        Change::DeleteRole(role) => AuthChange::DeleteRole { role },
        Change::GrantPermission(v1::RolePermission { role, permission }) => {
            AuthChange::GrantPermission { role, permission: required("permission", permission)?.try_into()? }
        }
        Change::RevokePermission(v1::RoleKeys { role, keys }) => {
            AuthChange::RevokePermission { role, keys: key_range(keys)? }
        }
    })
}

/// Implements `Debug` for a message with a secret, showing only one other field.
macro_rules! debug_only {
    ($message:ident . $field:ident) => {
        impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    .field(stringify!($field), &self.$field)
                    .finish_non_exhaustive()
            }
        }
    };
}

debug_only!(LoginRequest.user);
debug_only!(LoginResponse.ttl_ms);
debug_only!(UserPassword.user);
