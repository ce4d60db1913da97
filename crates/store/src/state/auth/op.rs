//! The effects of updates on [`Auth`], and their encoding in the journal and in snapshots.

use bytes::Bytes;
use quorate_types::{Access, KeyRange, Permission};

use super::{Auth, RoleRecord, SigningKey, UserRecord};
use crate::state::format::codec::{Input, Malformed, put_bytes, put_varint};

const KIND_SWITCH: u64 = 1;
const KIND_USER: u64 = 2;
const KIND_ROLE: u64 = 3;
const KIND_SIGNING_KEY: u64 = 4;

/// Replaces one part of [`Auth`]. `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AuthOp {
    Switch { is_enabled: bool, updates: u64 },
    User(String, Option<UserRecord>),
    Role(String, Option<Vec<Permission>>),
    SigningKey(Option<SigningKey>),
}

impl Auth {
    pub(crate) fn apply(&mut self, op: &AuthOp) {
        self.bytes -= self.bytes_of_subject(op);
        self.replace(op.clone());
        self.bytes += self.bytes_of_subject(op);
    }

    fn replace(&mut self, op: AuthOp) {
        match op {
            AuthOp::Switch { is_enabled, updates } => (self.is_enabled, self.updates) = (is_enabled, updates),
            AuthOp::User(name, Some(user)) => self.users.insert_mut(name, user),
            AuthOp::User(name, None) => _ = self.users.remove_mut(&name),
            AuthOp::Role(name, Some(permissions)) => {
                self.roles.insert_mut(name, RoleRecord::new(permissions))
            }
            AuthOp::Role(name, None) => _ = self.roles.remove_mut(&name),
            AuthOp::SigningKey(key) => self.signing_key = key,
        }
    }

    /// Returns the memory of the user or the role that `op` replaces.
    fn bytes_of_subject(&self, op: &AuthOp) -> u64 {
        match op {
            AuthOp::User(name, _) => self.user_bytes(name),
            AuthOp::Role(name, _) => self.role_bytes(name),
            AuthOp::Switch { .. } | AuthOp::SigningKey(_) => 0,
        }
    }

    /// Returns the operations that build this state from an empty one, except for the signing key.
    pub(crate) fn ops(&self) -> impl Iterator<Item = AuthOp> {
        let Auth { is_enabled, updates, .. } = *self;
        let switch = (updates > 0).then_some(AuthOp::Switch { is_enabled, updates });
        let users = self.users.iter().map(|(name, user)| AuthOp::User(name.clone(), Some(user.clone())));
        let roles =
            self.roles.iter().map(|(name, role)| AuthOp::Role(name.clone(), Some(role.permissions.clone())));
        switch.into_iter().chain(users).chain(roles)
    }
}

impl AuthOp {
    /// The number that precedes the encoding.
    pub fn kind(&self) -> u64 {
        match self {
            AuthOp::Switch { .. } => KIND_SWITCH,
            AuthOp::User(..) => KIND_USER,
            AuthOp::Role(..) => KIND_ROLE,
            AuthOp::SigningKey(_) => KIND_SIGNING_KEY,
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            AuthOp::Switch { is_enabled, updates } => {
                out.push(u8::from(*is_enabled));
                put_varint(out, *updates);
            }
            AuthOp::User(name, user) => {
                put_text(out, name);
                put_option(out, user.as_ref(), put_user);
            }
            AuthOp::Role(name, permissions) => {
                put_text(out, name);
                put_option(out, permissions.as_ref(), |out, all| put_list(out, all.iter(), put_permission));
            }
            AuthOp::SigningKey(key) => put_option(out, key.as_ref(), |out, key| out.extend(key.0)),
        }
    }

    pub fn decode(kind: u64, input: &mut Input) -> Result<AuthOp, Malformed> {
        Ok(match kind {
            KIND_SWITCH => AuthOp::Switch { is_enabled: input.flag()?, updates: input.varint()? },
            KIND_USER => AuthOp::User(text(input)?, option(input, user)?),
            KIND_ROLE => AuthOp::Role(text(input)?, option(input, |input| list(input, permission))?),
            KIND_SIGNING_KEY => AuthOp::SigningKey(option(input, |input| input.array().map(SigningKey))?),
            _ => return Err(Malformed::NEWER),
        })
    }
}

fn put_user(out: &mut Vec<u8>, user: &UserRecord) {
    put_varint(out, user.id);
    put_option(out, user.password_hash.as_deref(), put_text);
    put_varint(out, user.password_version);
    put_list(out, user.roles.iter().map(String::as_str), put_text);
}

fn user(input: &mut Input) -> Result<UserRecord, Malformed> {
    Ok(UserRecord {
        id: input.varint()?,
        password_hash: option(input, text)?,
        password_version: input.varint()?,
        roles: list(input, text)?,
    })
}

fn put_permission(out: &mut Vec<u8>, Permission { access, keys, .. }: &Permission) {
    out.extend([u8::from(access.reads()), u8::from(access.writes())]);
    put_bytes(out, &keys.start);
    put_option(out, keys.end.as_deref(), put_bytes);
}

fn permission(input: &mut Input) -> Result<Permission, Malformed> {
    let access = match (input.flag()?, input.flag()?) {
        (true, false) => Access::Read,
        (false, true) => Access::Write,
        (true, true) => Access::ReadWrite,
        (false, false) => return Err(Malformed("a permission allows nothing")),
    };
    // Copied, because a slice would keep its whole segment in memory.
    let key = |input: &mut Input| Ok(Bytes::copy_from_slice(&input.bytes()?));
    Ok(Permission::new(access, KeyRange { start: key(input)?, end: option(input, key)? }))
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn text(input: &mut Input) -> Result<String, Malformed> {
    String::from_utf8(input.bytes()?.to_vec()).map_err(|_| Malformed("a name is not UTF-8"))
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

fn option<T>(
    input: &mut Input,
    read: impl FnOnce(&mut Input) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    input.flag()?.then(|| read(input)).transpose()
}

fn put_list<T>(out: &mut Vec<u8>, items: impl ExactSizeIterator<Item = T>, put: impl Fn(&mut Vec<u8>, T)) {
    put_varint(out, items.len() as u64);
    items.for_each(|item| put(out, item));
}

fn list<T, C: FromIterator<T>>(
    input: &mut Input,
    read: impl Fn(&mut Input) -> Result<T, Malformed>,
) -> Result<C, Malformed> {
    (0..input.varint()?).map(|_| read(input)).collect()
}
