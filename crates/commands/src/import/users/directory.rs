//! Reads etcd's users and roles.

use std::collections::{BTreeMap, BTreeSet};

use quorate_etcd_proto::{authpb, etcdserverpb as pb};
use quorate_types::{Access, KeyRange, Permission, ROOT};

use crate::import::{Stop, source::SourceCluster};

/// The maximum number of attempts to read a directory that etcd refuses to show.
const ATTEMPTS: usize = 5;

/// The users with their roles, and the roles with their permissions.
#[derive(Default, PartialEq)]
pub struct Directory {
    pub users: BTreeMap<String, BTreeSet<String>>,
    pub roles: BTreeMap<String, Vec<Permission>>,
}

impl Directory {
    /// Reads all users and roles. etcd also refuses to show one that was deleted after it was listed, so a refused
    /// read is repeated.
    pub async fn read(source: &SourceCluster) -> Result<Directory, Stop> {
        for _ in 1..ATTEMPTS {
            match Directory::read_once(source).await {
                Err(Stop::Failed(_)) => {}
                read => return read,
            }
        }
        Directory::read_once(source).await
    }

    async fn read_once(source: &SourceCluster) -> Result<Directory, Stop> {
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
        (_, [0]) => KeyRange::interval(permission.key, None),
        _ => KeyRange::interval(permission.key, Some(permission.range_end)),
    };
    Some(Permission::new(access, keys).normalized())
}
