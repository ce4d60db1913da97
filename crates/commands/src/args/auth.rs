//! The arguments of `user`, `role` and `auth`. The aliases are etcdctl's names.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_types::Access;

use super::{KeyArgs, parsers::one_of};
use crate::help;

/// The commands for users and roles.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum AccessCommand {
    /// Add, list and delete users, and set their passwords and roles.
    #[command(subcommand, after_help = help::USER)]
    User(UserCommand),
    /// Add, list and delete roles, and set what they allow.
    #[command(subcommand, after_help = help::ROLE)]
    Role(RoleCommand),
    /// Turn authentication on or off, or log in.
    #[command(subcommand, after_help = help::AUTH)]
    Auth(AuthCommand),
}

/// Subcommands of `user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user.
    #[command(after_help = help::USER)]
    Add {
        #[command(flatten)]
        password: NewPasswordArgs,
        /// Add a user who has no password, and authenticates with a client certificate.
        #[arg(long, conflicts_with = "new_password_file")]
        no_password: bool,
        /// Grant this role too. Repeatable.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Succeed if the user exists. The user then gets this password and these roles, and keeps any other roles.
        /// Existing tokens stay valid unless the password changes.
        #[arg(long)]
        exist_ok: bool,
    },
    /// Set a user's password. This invalidates the user's tokens.
    #[command(after_help = help::USER)]
    Passwd(NewPasswordArgs),
    /// Delete a user, and end its sessions and locks.
    #[command(after_help = help::USER)]
    Delete {
        /// Name of the user.
        name: String,
    },
    /// Show a user's roles and their permissions.
    #[command(after_help = help::USER)]
    Get {
        /// Name of the user.
        name: String,
    },
    /// List the users with their roles.
    #[command(after_help = help::USER)]
    List,
    /// Grant a role to a user.
    #[command(after_help = help::USER, alias = "grant-role")]
    Grant {
        /// Name of the user.
        name: String,
        /// Name of the role.
        role: String,
    },
    /// Revoke a role from a user.
    #[command(after_help = help::USER, alias = "revoke-role")]
    Revoke {
        /// Name of the user.
        name: String,
        /// Name of the role.
        role: String,
    },
}

/// A user, and where that user's new password comes from.
#[derive(Debug, Args)]
pub struct NewPasswordArgs {
    /// Name of the user.
    pub name: String,
    /// File with the new password, or - for standard input [default: QUORATE_NEW_PASSWORD, or ask]
    #[arg(long, value_name = "FILE")]
    pub new_password_file: Option<PathBuf>,
}

/// Subcommands of `role`.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role without permissions.
    #[command(after_help = help::ROLE)]
    Add {
        /// Name of the role.
        name: String,
        /// Succeed if the role exists, and leave it as it is.
        #[arg(long)]
        exist_ok: bool,
    },
    /// Delete a role, and revoke it from all users.
    #[command(after_help = help::ROLE)]
    Delete {
        /// Name of the role.
        name: String,
    },
    /// Show a role's permissions.
    #[command(after_help = help::ROLE)]
    Get {
        /// Name of the role.
        name: String,
    },
    /// List the roles.
    #[command(after_help = help::ROLE)]
    List,
    /// Let a role read or write a key, or a range of keys.
    #[command(after_help = help::ROLE, alias = "grant-permission")]
    Grant {
        /// Name of the role.
        name: String,
        /// What to allow.
        #[arg(value_parser = one_of(ACCESSES.map(|access| (access.name(), access))))]
        access: Access,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Revoke a permission from a role. Give exactly the range that was granted.
    #[command(after_help = help::ROLE, alias = "revoke-permission")]
    Revoke {
        /// Name of the role.
        name: String,
        #[command(flatten)]
        keys: KeyArgs,
    },
}

const ACCESSES: [Access; 3] = [Access::Read, Access::Write, Access::ReadWrite];

/// Subcommands of `auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Start checking permissions. Needs a user `root`, who gets the role `root`.
    #[command(after_help = help::AUTH)]
    Enable,
    /// Stop checking permissions. Users and roles are kept.
    #[command(after_help = help::AUTH)]
    Disable,
    /// Show whether authentication is enabled, and who you are.
    #[command(after_help = help::AUTH)]
    Status,
    /// Log in, and print a token for QUORATE_TOKEN or --token-file.
    #[command(after_help = help::AUTH)]
    Login,
    /// Replace the key that signs tokens. All tokens become invalid, and clients must log in again.
    #[command(after_help = help::AUTH)]
    RotateKey,
}
