//! Users, roles and permissions, and the ways in which a request can be refused because of them.

mod change;
mod permission;
mod refusal;
mod secret;

pub use self::change::AuthChange;
pub use self::permission::{Access, Permission};
pub use self::refusal::Refusal;
pub use self::secret::Secret;

/// The name of the role that may do everything, and of the user who must have it before authentication can be
/// enabled.
pub const ROOT: &str = "root";

/// The user who has granted a lease or opened a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum LeaseOwner {
    /// The user with this name.
    User(String),
    /// A user who has been deleted since.
    DeletedUser,
}

/// Someone who can log in with a password, or be named by a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The names of the user's roles, in order.
    pub roles: Vec<String>,
    /// Whether the user can log in with a password.
    pub has_password: bool,
}

impl User {
    /// Describes a user.
    pub fn new(name: impl Into<String>, roles: Vec<String>, has_password: bool) -> User {
        User { name: name.into(), roles, has_password }
    }
}

/// A named set of permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Role {
    /// The role's name.
    pub name: String,
    /// What the role allows.
    pub permissions: Vec<Permission>,
}

impl Role {
    /// Describes a role.
    pub fn new(name: impl Into<String>, permissions: Vec<Permission>) -> Role {
        Role { name: name.into(), permissions }
    }
}

/// Whether a cluster checks permissions, and who it takes the caller for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthStatus {
    /// Whether authentication is enabled.
    pub enabled: bool,
    /// A number that grows with the changes to users and roles. It is unrelated to the revisions of keys.
    pub revision: u64,
    /// The user that the caller's token or certificate names. `None` while authentication is off.
    pub user: Option<String>,
}

impl AuthStatus {
    /// Describes the state of authentication.
    pub fn new(enabled: bool, revision: u64, user: Option<String>) -> AuthStatus {
        AuthStatus { enabled, revision, user }
    }
}
