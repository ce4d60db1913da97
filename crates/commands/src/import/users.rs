//! Carries etcd's users and roles over. etcd's API reveals no password, not even its hash, so users arrive without
//! one, and a password that is set in Quorate is never touched.
//!
//! Users cannot be watched, so they are read again at an interval. Only what has changed in etcd is written again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_client::{Client, api::AuthApi};
use quorate_etcd_proto::{authpb, etcdserverpb as pb};
use quorate_types::{Access, AuthChange, CallOptions, Error, KeyRange, Permission, ROOT, Refusal};
use tokio::time::sleep;

use super::{Stop, source::Source};
use crate::{Failure, note, output};

const INTERVAL: Duration = Duration::from_secs(5);

/// The number of users that the note about passwords names.
const NAMES_MAX: usize = 10;

/// The users with their roles, and the roles with their permissions.
#[derive(Default, PartialEq)]
struct Directory {
    users: BTreeMap<String, BTreeSet<String>>,
    roles: BTreeMap<String, Vec<Permission>>,
}

pub struct Users<'a> {
    source: &'a Source,
    target: &'a Client,
    /// What etcd had when it was last copied.
    copied: Directory,
}

impl<'a> Users<'a> {
    /// Copies the users and roles. Returns `None`, after a note, if etcd does not list them.
    pub async fn start(source: &'a Source, target: &'a Client) -> Result<Option<Users<'a>>, Failure> {
        let mut users = Users { source, target, copied: Directory::default() };
        match Directory::read(source).await {
            Ok(directory) => users.copy(directory).await?,
            Err(Stop::Failed(failure)) => {
                note(format_args!("users and roles are not copied: {}", failure.message));
                return Ok(None);
            }
            Err(stop) => return Err(stop.into()),
        }
        Ok(Some(users))
    }

    /// Follows etcd's changes until Quorate refuses one.
    pub async fn follow(mut self) -> Failure {
        loop {
            sleep(INTERVAL).await;
            // A read also fails if a user or role is deleted meanwhile. The import of the keys reports an outage.
            if let Ok(directory) = Directory::read(self.source).await
                && let Err(error) = self.copy(directory).await
            {
                return error.into();
            }
        }
    }

    async fn copy(&mut self, etcd: Directory) -> Result<(), Error> {
        if etcd == self.copied {
            return Ok(());
        }
        for (role, permissions) in
            etcd.roles.iter().filter(|(name, now)| self.copied.roles.get(*name) != Some(now))
        {
            self.copy_role(role, permissions).await?;
        }
        let mut without_password = Vec::new();
        for (user, roles) in etcd.users.iter().filter(|(name, now)| self.copied.users.get(*name) != Some(now))
        {
            if !self.copy_user(user, roles).await? {
                without_password.push(output::bytes(user.as_bytes()));
            }
        }
        self.delete_all_but(&etcd).await?;
        note(format_args!("copied {} users and {} roles", etcd.users.len(), etcd.roles.len()));
        explain_passwords(&without_password);
        self.copied = etcd;
        Ok(())
    }

    async fn copy_role(&self, role: &str, wanted: &[Permission]) -> Result<(), Error> {
        self.change(AuthChange::AddRole { role: role.into() }, Refusal::RoleExists).await?;
        let present = self.target.role(role, CallOptions::default()).await?.permissions;
        for Permission { keys, .. } in
            present.iter().filter(|it| wanted.iter().all(|other| other.keys != it.keys))
        {
            let revoke = AuthChange::RevokePermission { role: role.into(), keys: keys.clone() };
            self.change(revoke, Refusal::PermissionNotGranted).await?;
        }
        for permission in wanted.iter().filter(|it| !present.contains(it)).cloned() {
            // Older versions of etcd accept a range without keys, which allows nothing.
            let grant = AuthChange::GrantPermission { role: role.into(), permission };
            self.change(grant, Refusal::EmptyPermission).await?;
        }
        Ok(())
    }

    /// Returns whether the user has a password in Quorate.
    async fn copy_user(&self, user: &str, wanted: &BTreeSet<String>) -> Result<bool, Error> {
        self.change(AuthChange::AddUser { user: user.into(), password: None }, Refusal::UserExists).await?;
        let present = self.target.user(user, CallOptions::default()).await?;
        for role in present
            .roles
            .iter()
            .filter(|role| !wanted.contains(*role) && (user, role.as_str()) != (ROOT, ROOT))
        {
            let revoke = AuthChange::RevokeRole { user: user.into(), role: role.clone() };
            self.change(revoke, Refusal::RoleNotGranted).await?;
        }
        for role in wanted.iter().filter(|role| !present.roles.contains(role)) {
            let grant = AuthChange::GrantRole { user: user.into(), role: role.clone() };
            self.target.change_auth(grant, CallOptions::default()).await?;
        }
        Ok(present.has_password)
    }

    /// Deletes the users and roles that this run has copied and etcd no longer has. Root stays.
    async fn delete_all_but(&self, etcd: &Directory) -> Result<(), Error> {
        for user in self.copied.users.keys().filter(|name| *name != ROOT && !etcd.users.contains_key(*name)) {
            self.change(AuthChange::DeleteUser { user: user.clone() }, Refusal::UserNotFound).await?;
        }
        for role in self.copied.roles.keys().filter(|name| *name != ROOT && !etcd.roles.contains_key(*name)) {
            self.change(AuthChange::DeleteRole { role: role.clone() }, Refusal::RoleNotFound).await?;
        }
        Ok(())
    }

    /// Makes a change. The refusal `needless` means that there is nothing to do.
    async fn change(&self, change: AuthChange, needless: Refusal) -> Result<(), Error> {
        match self.target.change_auth(change, CallOptions::default()).await {
            Err(error) if error.refusal() == Some(needless) => Ok(()),
            changed => changed,
        }
    }
}

fn explain_passwords(users: &[String]) {
    if users.is_empty() {
        return;
    }
    let more = if users.len() > NAMES_MAX { ", …" } else { "" };
    note(format_args!(
        "etcd does not reveal passwords, so these users have none in Quorate: {}{more}. Set each with `quorate user \
         passwd NAME`, unless a certificate names the user. The import does not run `quorate auth enable`",
        users[..users.len().min(NAMES_MAX)].join(", ")
    ));
}

impl Directory {
    async fn read(source: &Source) -> Result<Directory, Stop> {
        let mut directory = Directory::default();
        // Users come first, so that every role that they have is in the list of roles, or has been deleted.
        let list: pb::AuthUserListResponse =
            source.call("/etcdserverpb.Auth/UserList", pb::AuthUserListRequest {}).await?;
        for name in list.users {
            let request = pb::AuthUserGetRequest { name: name.clone() };
            let user: pb::AuthUserGetResponse = source.call("/etcdserverpb.Auth/UserGet", request).await?;
            directory.users.insert(name, user.roles.into_iter().collect());
        }
        let list: pb::AuthRoleListResponse =
            source.call("/etcdserverpb.Auth/RoleList", pb::AuthRoleListRequest {}).await?;
        for name in list.roles {
            let request = pb::AuthRoleGetRequest { role: name.clone() };
            let role: pb::AuthRoleGetResponse = source.call("/etcdserverpb.Auth/RoleGet", request).await?;
            directory.roles.insert(name, permissions(role.perm));
        }
        for roles in directory.users.values_mut() {
            roles.retain(|role| role == ROOT || directory.roles.contains_key(role));
        }
        Ok(directory)
    }
}

/// Converts a role's permissions. etcd can spell one range in two ways, and then allows what either does.
fn permissions(all: Vec<authpb::Permission>) -> Vec<Permission> {
    let mut converted: Vec<Permission> = Vec::new();
    for permission in all.into_iter().filter_map(permission) {
        match converted.iter_mut().find(|earlier| earlier.keys == permission.keys) {
            Some(earlier) if earlier.access != permission.access => earlier.access = Access::ReadWrite,
            Some(_) => {}
            None => converted.push(permission),
        }
    }
    converted
}

/// Returns `None` for a type of permission that etcd does not define, and that allows nothing there.
fn permission(permission: authpb::Permission) -> Option<Permission> {
    let access = match authpb::permission::Type::try_from(permission.perm_type).ok()? {
        authpb::permission::Type::Read => Access::Read,
        authpb::permission::Type::Write => Access::Write,
        authpb::permission::Type::Readwrite => Access::ReadWrite,
    };
    let keys = match (&permission.key[..], &permission.range_end[..]) {
        (_, []) => KeyRange::key(permission.key),
        ([0], [0]) => KeyRange::all(),
        (_, [0]) => KeyRange::interval(permission.key, None),
        _ => KeyRange::interval(permission.key, Some(permission.range_end)),
    };
    Some(Permission::new(access, keys))
}
