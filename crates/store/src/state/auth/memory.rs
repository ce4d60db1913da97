//! Estimates the memory of users and roles.

use quorate_types::{KeyRange, Permission};

use super::{Auth, AuthUpdate};

/// The memory of a user or a role, apart from its strings and permissions.
const RECORD_BYTES: usize = 512;

/// The memory of a role's name in a user's set, apart from the text.
const NAME_BYTES: usize = 64;

/// The memory of a permission, apart from its keys. Its range is also among the readable and the writable ones.
const PERMISSION_BYTES: usize = size_of::<Permission>() + 2 * size_of::<KeyRange>() + 128;

impl Auth {
    /// Returns the estimated memory of all users and roles.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns 0 if the user does not exist.
    pub(super) fn user_bytes(&self, name: &str) -> u64 {
        let Some(user) = self.user(name) else { return 0 };
        let hash_bytes = user.password_hash.as_ref().map_or(0, String::len);
        let role_bytes: usize = user.roles.iter().map(|role| NAME_BYTES + role.len()).sum();
        (RECORD_BYTES + name.len() + hash_bytes + role_bytes) as u64
    }

    /// Returns 0 if the role does not exist.
    pub(super) fn role_bytes(&self, name: &str) -> u64 {
        let Some(permissions) = self.role(name) else { return 0 };
        let key_bytes = |keys: &KeyRange| keys.start.len() + keys.end.as_deref().map_or(0, <[u8]>::len);
        let permission_bytes: usize =
            permissions.iter().map(|one| PERMISSION_BYTES + key_bytes(&one.keys)).sum();
        (RECORD_BYTES + name.len() + permission_bytes) as u64
    }
}

impl AuthUpdate {
    /// Whether the update adds a user, a role or a right. No other update makes the memory grow noticeably.
    pub fn adds_data(&self) -> bool {
        match self {
            AuthUpdate::AddUser { .. }
            | AuthUpdate::AddRole { .. }
            | AuthUpdate::GrantRole { .. }
            | AuthUpdate::GrantPermission { .. } => true,
            AuthUpdate::Enable
            | AuthUpdate::Disable
            | AuthUpdate::DeleteUser { .. }
            | AuthUpdate::SetPassword { .. }
            | AuthUpdate::RevokeRole { .. }
            | AuthUpdate::DeleteRole { .. }
            | AuthUpdate::RevokePermission { .. }
            | AuthUpdate::OfferSigningKey(_)
            | AuthUpdate::RotateSigningKey(_) => false,
        }
    }
}
