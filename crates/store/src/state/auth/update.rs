//! The commands that change users and roles. What they accept and refuse follows etcd.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_types::{Error, KeyRange, Limits, Permission, ROOT, Refusal};

use super::{Auth, Denial, SigningKey, UserRecord, op::AuthOp, rules::LOWEST_KEY};
use crate::state::{Rejection, Rules, apply::validate};

/// The maximum size of the name of a user or a role.
const NAME_BYTES_MAX: usize = 256;

/// The maximum number of users.
const USERS_MAX: usize = 10_000;

/// The maximum number of roles.
const ROLES_MAX: usize = 10_000;

/// The maximum number of roles of one user. A check may have to look at each.
const USER_ROLES_MAX: usize = 256;

/// The maximum number of permissions of one role.
const ROLE_PERMISSIONS_MAX: usize = 1024;

/// A change to the users, the roles or the switch. It holds hashes, never passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthUpdate {
    Enable,
    /// Also discards the signing key, which voids all tokens.
    Disable,
    AddUser {
        user: String,
        password_hash: Option<String>,
    },
    DeleteUser {
        user: String,
    },
    SetPassword {
        user: String,
        password_hash: Option<String>,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        role: String,
    },
    DeleteRole {
        role: String,
    },
    /// Replaces the permission for the same range, if the role has one.
    GrantPermission {
        role: String,
        permission: Permission,
    },
    RevokePermission {
        role: String,
        keys: KeyRange,
    },
    /// Sets the signing key, unless there is one. Members propose it themselves.
    OfferSigningKey(SigningKey),
    /// Replaces the signing key, and voids all tokens.
    RotateSigningKey(SigningKey),
}

impl AuthUpdate {
    /// Makes the checks that do not depend on the state.
    pub(crate) fn validate(&self, limits: &Limits) -> Result<(), Error> {
        match self {
            AuthUpdate::AddUser { user, .. } => validate_name(user, Refusal::EmptyUserName),
            AuthUpdate::AddRole { role } => validate_name(role, Refusal::EmptyRoleName),
            AuthUpdate::GrantPermission { permission: Permission { keys, .. }, .. } => {
                if keys.is_empty() || keys.end.as_deref() == Some(LOWEST_KEY) {
                    return Err(Refusal::EmptyPermission.because("its end must be above its start"));
                }
                validate::key_sizes(keys, limits)
            }
            _ => Ok(()),
        }
    }
}

fn validate_name(name: &str, if_empty: Refusal) -> Result<(), Error> {
    match name.len() {
        0 => Err(if_empty.into()),
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => {
            Err(Error::Invalid(format!("the name is {bytes} bytes: it must be at most {NAME_BYTES_MAX}")))
        }
    }
}

impl Auth {
    /// Returns the operations that carry out an update.
    pub(crate) fn effects(&self, update: &AuthUpdate, rules: Rules) -> Result<Vec<AuthOp>, Rejection> {
        let mut ops = match update {
            AuthUpdate::Enable => self.enable()?,
            AuthUpdate::RotateSigningKey(key) => {
                refuse_if(!self.is_enabled, Refusal::AuthDisabled)?;
                self.void_tokens(Some(*key))
            }
            AuthUpdate::Disable if self.is_enabled && rules >= Rules::V4 => self.void_tokens(None),
            AuthUpdate::Disable if self.is_enabled => vec![AuthOp::SigningKey(None)],
            AuthUpdate::OfferSigningKey(key) if self.is_enabled && self.signing_key.is_none() => {
                vec![AuthOp::SigningKey(Some(*key))]
            }
            AuthUpdate::Disable | AuthUpdate::OfferSigningKey(_) => return Ok(Vec::new()),
            AuthUpdate::AddUser { user, password_hash } => vec![self.add_user(user, password_hash.clone())?],
            AuthUpdate::DeleteUser { user } => vec![self.delete_user(user)?],
            AuthUpdate::SetPassword { user, password_hash } => {
                vec![self.set_password(user, password_hash.clone())?]
            }
            AuthUpdate::GrantRole { user, role } => vec![self.grant_role(user, role)?],
            AuthUpdate::RevokeRole { user, role } => vec![self.revoke_role(user, role)?],
            AuthUpdate::AddRole { role } => vec![self.add_role(role)?],
            AuthUpdate::DeleteRole { role } => self.delete_role(role)?,
            AuthUpdate::GrantPermission { role, permission } => {
                vec![self.grant_permission(role, permission, rules)?]
            }
            AuthUpdate::RevokePermission { role, keys } => vec![self.revoke_permission(role, keys)?],
        };
        let is_enabled = *update == AuthUpdate::Enable || (self.is_enabled && *update != AuthUpdate::Disable);
        ops.push(AuthOp::Switch { is_enabled, updates: self.updates + 1 });
        Ok(ops)
    }

    fn enable(&self) -> Result<Vec<AuthOp>, Rejection> {
        let root = self.user(ROOT).ok_or(refused(Refusal::RootUserMissing))?;
        refuse_if(!root.roles.contains(ROOT), Refusal::RootRoleMissing)?;
        Ok(Vec::new())
    }

    /// Replaces the signing key. Open streams and writes in flight have passed the check of their signature, so
    /// every user gets a new password version as well.
    fn void_tokens(&self, new_key: Option<SigningKey>) -> Vec<AuthOp> {
        let renewed =
            |user: &UserRecord| UserRecord { password_version: self.revision() + 1, ..user.clone() };
        let users = self.users().map(|(name, user)| AuthOp::User(name.clone(), Some(renewed(user))));
        users.chain([AuthOp::SigningKey(new_key)]).collect()
    }

    fn add_user(&self, name: &str, password_hash: Option<String>) -> Result<AuthOp, Rejection> {
        refuse_if(self.user(name).is_some(), Refusal::UserExists)?;
        within("users", USERS_MAX, self.users.size() + 1)?;
        let id = self.revision() + 1;
        let user = UserRecord { id, password_hash, password_version: id, roles: BTreeSet::new() };
        Ok(AuthOp::User(name.to_owned(), Some(user)))
    }

    fn delete_user(&self, name: &str) -> Result<AuthOp, Rejection> {
        refuse_if(self.is_enabled && name == ROOT, Refusal::RootRequired)?;
        self.existing_user(name)?;
        Ok(AuthOp::User(name.to_owned(), None))
    }

    fn set_password(&self, name: &str, password_hash: Option<String>) -> Result<AuthOp, Rejection> {
        let user =
            UserRecord { password_hash, password_version: self.revision() + 1, ..self.existing_user(name)? };
        Ok(AuthOp::User(name.to_owned(), Some(user)))
    }

    fn grant_role(&self, name: &str, role: &str) -> Result<AuthOp, Rejection> {
        let mut user = self.existing_user(name)?;
        refuse_if(role != ROOT && self.role(role).is_none(), Refusal::RoleNotFound)?;
        user.roles.insert(role.to_owned());
        within("roles of a user", USER_ROLES_MAX, user.roles.len())?;
        Ok(AuthOp::User(name.to_owned(), Some(user)))
    }

    fn revoke_role(&self, name: &str, role: &str) -> Result<AuthOp, Rejection> {
        refuse_if(self.is_enabled && name == ROOT && role == ROOT, Refusal::RootRequired)?;
        let mut user = self.existing_user(name)?;
        refuse_if(!user.roles.remove(role), Refusal::RoleNotGranted)?;
        Ok(AuthOp::User(name.to_owned(), Some(user)))
    }

    fn add_role(&self, name: &str) -> Result<AuthOp, Rejection> {
        refuse_if(self.role(name).is_some(), Refusal::RoleExists)?;
        within("roles", ROLES_MAX, self.roles.size() + 1)?;
        Ok(AuthOp::Role(name.to_owned(), Some(Vec::new())))
    }

    fn delete_role(&self, role: &str) -> Result<Vec<AuthOp>, Rejection> {
        refuse_if(self.is_enabled && role == ROOT, Refusal::RootRequired)?;
        self.existing_role(role)?;
        let holders = self.users.iter().filter(|(_, user)| user.roles.contains(role));
        let revocations = holders.map(|(name, _)| self.revoke_role(name, role));
        revocations.chain([Ok(AuthOp::Role(role.to_owned(), None))]).collect()
    }

    fn grant_permission(&self, role: &str, granted: &Permission, rules: Rules) -> Result<AuthOp, Rejection> {
        let mut permissions = self.existing_role(role)?;
        let is_same = if rules >= Rules::V4 { is_same_range } else { KeyRange::eq };
        permissions.retain(|other| !is_same(&other.keys, &granted.keys));
        // Copied, because a slice would keep its log entry in memory.
        let start = Bytes::copy_from_slice(&granted.keys.start);
        let end = granted.keys.end.as_deref().map(Bytes::copy_from_slice);
        let position = permissions.partition_point(|other| other.keys.start <= start);
        permissions.insert(position, Permission::new(granted.access, KeyRange { start, end }));
        within("permissions of a role", ROLE_PERMISSIONS_MAX, permissions.len())?;
        Ok(AuthOp::Role(role.to_owned(), Some(permissions)))
    }

    fn revoke_permission(&self, role: &str, keys: &KeyRange) -> Result<AuthOp, Rejection> {
        let mut permissions = self.existing_role(role)?;
        let count = permissions.len();
        permissions.retain(|other| !is_same_range(&other.keys, keys));
        refuse_if(permissions.len() == count, Refusal::PermissionNotGranted)?;
        Ok(AuthOp::Role(role.to_owned(), Some(permissions)))
    }

    fn existing_user(&self, name: &str) -> Result<UserRecord, Rejection> {
        self.user(name).cloned().ok_or(refused(Refusal::UserNotFound))
    }

    fn existing_role(&self, name: &str) -> Result<Vec<Permission>, Rejection> {
        self.role(name).map(<[_]>::to_vec).ok_or(refused(Refusal::RoleNotFound))
    }
}

/// Whether two ranges have the same keys. The two APIs spell "from the first key" differently.
fn is_same_range(one: &KeyRange, other: &KeyRange) -> bool {
    Ord::max(&*one.start, LOWEST_KEY) == Ord::max(&*other.start, LOWEST_KEY) && one.end == other.end
}

fn refused(why: Refusal) -> Rejection {
    Denial::Update(why).into()
}

fn refuse_if(condition: bool, why: Refusal) -> Result<(), Rejection> {
    if condition { Err(refused(why)) } else { Ok(()) }
}

fn within(what: &str, limit: usize, actual: usize) -> Result<(), Rejection> {
    if actual <= limit {
        return Ok(());
    }
    Err(Rejection::TooMuchWork { what: what.to_owned(), limit: limit as u64, actual: actual as u64 })
}
