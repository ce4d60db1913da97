//! Users, roles and permissions, and the rules that say who may do what.
//!
//! [`Auth`] is part of the replicated state. It is stored with the leases, because it too has no revisions and
//! is not made of keys. `update` has the commands that change it, and `op` their stored effects.
//!
//! `rules` is the only place that decides. A write is judged when it is applied, and a read through
//! [`StateReader::check`](super::StateReader::check).

mod denial;
mod memory;
pub(super) mod op;
mod ranges;
pub(super) mod rules;
#[cfg(test)]
mod tests;
pub(super) mod update;

use std::{collections::BTreeSet, fmt};

use quorate_types::Permission;
pub use quorate_types::caller::{Caller, Identity};
use rpds::RedBlackTreeMapSync;

use self::ranges::RangeSet;
pub use self::{denial::Denial, rules::Need, update::AuthUpdate};

/// The users and roles of a cluster. Cheap to clone.
#[derive(Clone, Default)]
pub struct Auth {
    is_enabled: bool,
    /// The number of updates so far.
    updates: u64,
    users: RedBlackTreeMapSync<String, UserRecord>,
    roles: RedBlackTreeMapSync<String, RoleRecord>,
    signing_key: Option<SigningKey>,
    /// The estimated memory of `users` and `roles`.
    bytes: u64,
}

/// A user as the state stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRecord {
    /// The revision that added the user. Unlike the name, it is never reused.
    pub id: u64,
    pub password_hash: Option<String>,
    /// The revision that added the user, set the password, or voided all tokens. A token is valid for one version.
    pub password_version: u64,
    pub roles: BTreeSet<String>,
}

#[derive(Clone)]
struct RoleRecord {
    /// Ordered by their first keys.
    permissions: Vec<Permission>,
    readable: RangeSet,
    writable: RangeSet,
}

/// The secret with which members sign tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SigningKey(pub [u8; SigningKey::BYTES]);

impl SigningKey {
    pub const BYTES: usize = 32;
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(..)")
    }
}

impl RoleRecord {
    fn new(permissions: Vec<Permission>) -> RoleRecord {
        let readable = permissions.iter().filter(|one| one.access.reads()).map(|one| &one.keys).collect();
        let writable = permissions.iter().filter(|one| one.access.writes()).map(|one| &one.keys).collect();
        RoleRecord { permissions, readable, writable }
    }
}

impl Auth {
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Starts at 1, and grows with every update. It is unrelated to the revisions of keys.
    pub fn revision(&self) -> u64 {
        self.updates + 1
    }

    pub fn user(&self, name: &str) -> Option<&UserRecord> {
        self.users.get(name)
    }

    /// Iterates over the users, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = (&String, &UserRecord)> {
        self.users.iter()
    }

    /// Returns the permissions of a role, ordered by their first keys.
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(|role| &role.permissions[..])
    }

    /// Iterates over the names of the roles, in order.
    pub fn role_names(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns `None` until the first login after authentication was enabled, a member was removed, or the cluster
    /// was restored.
    pub fn signing_key(&self) -> Option<&SigningKey> {
        self.signing_key.as_ref()
    }
}
