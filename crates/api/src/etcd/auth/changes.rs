//! Converts etcd's requests into changes of users and roles, and permissions back.

use bytes::Bytes;
use quorate_etcd_proto::authpb::{self, permission::Type};
use quorate_types::{Access, AuthChange, Error, Permission, ROOT, Refusal, Role};

use crate::etcd::{
    convert::key_range,
    error::{EtcdError, PERMISSION_NOT_GIVEN, PERMISSION_TYPE},
    pb,
};

/// The lowest key as the start of a range, and "no end" as its end.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// Converts a request to add a user. An empty password counts as none: etcd would let anyone log in with it.
pub fn add_user(request: pb::AuthUserAddRequest) -> Result<AuthChange, EtcdError> {
    refuse_hash(&request.hashed_password)?;
    let has_password = !request.password.is_empty() && !request.options.is_some_and(|it| it.no_password);
    Ok(AuthChange::AddUser { user: request.name, password: has_password.then(|| request.password.into()) })
}

pub fn set_password(request: pb::AuthUserChangePasswordRequest) -> Result<AuthChange, EtcdError> {
    refuse_hash(&request.hashed_password)?;
    Ok(AuthChange::SetPassword { user: request.name, password: request.password.into() })
}

fn refuse_hash(hashed_password: &str) -> Result<(), Error> {
    if hashed_password.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(
        "hashedPassword is not supported, because it is a bcrypt hash: send the password".into(),
    ))
}

pub fn grant_permission(request: pb::AuthRoleGrantPermissionRequest) -> Result<AuthChange, EtcdError> {
    let authpb::Permission { perm_type, key, range_end } = request.perm.ok_or(PERMISSION_NOT_GIVEN)?;
    let access = match Type::try_from(perm_type).map_err(|_| PERMISSION_TYPE)? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };

    if key.is_empty() {
        return Err(Error::from(Refusal::EmptyPermission).into());
    }

    let permission = Permission::new(access, key_range(key, range_end));
    Ok(AuthChange::GrantPermission { role: request.name, permission })
}

/// Lists a role's permissions. Like etcd, it shows the role `root` as a permission for everything.
pub fn permissions(role: Role) -> Vec<authpb::Permission> {
    if role.name == ROOT {
        return vec![authpb::Permission {
            perm_type: Type::Readwrite.into(),
            key: Bytes::new(),
            range_end: ZERO,
        }];
    }
    role.permissions.into_iter().map(permission).collect()
}

fn permission(Permission { access, keys, .. }: Permission) -> authpb::Permission {
    let perm_type = match (access.reads(), access.writes()) {
        (true, true) => Type::Readwrite,
        (true, false) => Type::Read,
        (false, _) => Type::Write,
    };
    let range_end = if keys.single().is_some() { Bytes::new() } else { keys.end.unwrap_or(ZERO) };
    authpb::Permission { perm_type: perm_type.into(), key: keys.start.max(ZERO), range_end }
}
