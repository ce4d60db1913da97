//! Encoding of callers, and of the commands that change users and roles.

use prost::Message;
use quorate_store::state::{AuthUpdate, Caller, SigningKey};
use quorate_types::{Access, Permission};

use super::{super::CodecError, key_range};
use crate::wire as pb;

/// Returns `None` for a trusted caller.
pub fn caller_to_pb(caller: &Caller) -> Option<pb::Caller> {
    let nobody = pb::Caller::default();
    match caller {
        Caller::Trusted => None,
        Caller::Nobody => Some(nobody),
        Caller::BadToken => Some(pb::Caller { has_bad_token: true, ..nobody }),
        Caller::User(identity) => Some(pb::Caller {
            user: identity.name.clone(),
            password_version: identity.password_version.unwrap_or(0),
            ..nobody
        }),
    }
}

pub fn caller_from_pb(caller: Option<pb::Caller>) -> Caller {
    match caller {
        None => Caller::Trusted,
        Some(caller) if caller.has_bad_token => Caller::BadToken,
        Some(caller) if caller.user.is_empty() => Caller::Nobody,
        Some(caller) => {
            Caller::user(caller.user, Some(caller.password_version).filter(|version| *version != 0))
        }
    }
}

/// Returns how much a caller adds to the size of a command.
pub fn caller_bytes(caller: &Caller) -> usize {
    pb::Command { caller: caller_to_pb(caller), ..pb::Command::default() }.encoded_len()
}

impl From<AuthUpdate> for pb::AuthUpdate {
    fn from(update: AuthUpdate) -> Self {
        let of = |kind| Self { kind, ..Self::default() };
        match update {
            AuthUpdate::Enable => of(1),
            AuthUpdate::Disable => of(2),
            AuthUpdate::AddUser { user, password_hash } => Self { user, password_hash, ..of(3) },
            AuthUpdate::DeleteUser { user } => Self { user, ..of(4) },
            AuthUpdate::SetPassword { user, password_hash } => Self { user, password_hash, ..of(5) },
            AuthUpdate::GrantRole { user, role } => Self { user, role, ..of(6) },
            AuthUpdate::RevokeRole { user, role } => Self { user, role, ..of(7) },
            AuthUpdate::AddRole { role } => Self { role, ..of(8) },
            AuthUpdate::DeleteRole { role } => Self { role, ..of(9) },
            AuthUpdate::GrantPermission { role, permission: Permission { access, keys, .. } } => {
                let access = u32::from(access.reads()) + 2 * u32::from(access.writes());
                Self { role, keys: Some(keys.into()), access, ..of(10) }
            }
            AuthUpdate::RevokePermission { role, keys } => Self { role, keys: Some(keys.into()), ..of(11) },
            AuthUpdate::OfferSigningKey(key) => Self { signing_key: key.0.to_vec().into(), ..of(12) },
            AuthUpdate::RotateSigningKey(key) => Self { signing_key: key.0.to_vec().into(), ..of(13) },
        }
    }
}

impl TryFrom<pb::AuthUpdate> for AuthUpdate {
    type Error = CodecError;

    fn try_from(update: pb::AuthUpdate) -> Result<Self, CodecError> {
        let pb::AuthUpdate { kind, user, password_hash, role, keys, access, signing_key } = update;
        let key = || signing_key[..].try_into().map_err(|_| CodecError::Missing("AuthUpdate.signing_key"));
        Ok(match kind {
            1 => AuthUpdate::Enable,
            2 => AuthUpdate::Disable,
            3 => AuthUpdate::AddUser { user, password_hash },
            4 => AuthUpdate::DeleteUser { user },
            5 => AuthUpdate::SetPassword { user, password_hash },
            6 => AuthUpdate::GrantRole { user, role },
            7 => AuthUpdate::RevokeRole { user, role },
            8 => AuthUpdate::AddRole { role },
            9 => AuthUpdate::DeleteRole { role },
            10 => AuthUpdate::GrantPermission {
                role,
                permission: Permission::new(access_of(access)?, key_range(keys)?),
            },
            11 => AuthUpdate::RevokePermission { role, keys: key_range(keys)? },
            12 => AuthUpdate::OfferSigningKey(SigningKey(key()?)),
            13 => AuthUpdate::RotateSigningKey(SigningKey(key()?)),
            _ => return Err(CodecError::Newer("update of users")),
        })
    }
}

fn access_of(value: u32) -> Result<Access, CodecError> {
    match value {
        1 => Ok(Access::Read),
        2 => Ok(Access::Write),
        3 => Ok(Access::ReadWrite),
        value => Err(CodecError::UnknownValue { what: "AuthUpdate.access", value }),
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::state::{Command, Operation};
    use quorate_types::KeyRange;

    use super::{
        super::{decode_command, encode_command},
        *,
    };

    /// Checks that a command survives the log, and returns its size.
    fn round_trip(command: Command) -> usize {
        let encoded = encode_command(command.clone()).unwrap();
        assert_eq!(decode_command(encoded.slice(1..)), Ok(command));
        encoded.len()
    }

    #[test]
    fn no_client_becomes_trusted_in_the_log() {
        let trusted = round_trip(Operation::Marker.into());
        for caller in
            [Caller::Nobody, Caller::BadToken, Caller::user("ann", None), Caller::user("ann", Some(7))]
        {
            let expected = trusted + caller_bytes(&caller);
            assert_eq!(round_trip(Command { caller, ..Operation::Marker.into() }), expected);
        }
    }

    #[test]
    fn every_update_survives_the_log() {
        let (user, role, keys) = (|| "ann".to_owned(), || "app".to_owned(), || KeyRange::prefix("a"));
        let grant = |access| AuthUpdate::GrantPermission {
            role: role(),
            permission: Permission::new(access, keys()),
        };
        let others = [
            AuthUpdate::Enable,
            AuthUpdate::Disable,
            AuthUpdate::AddUser { user: user(), password_hash: None },
            AuthUpdate::DeleteUser { user: user() },
            AuthUpdate::SetPassword { user: user(), password_hash: Some("hash".into()) },
            AuthUpdate::GrantRole { user: user(), role: role() },
            AuthUpdate::RevokeRole { user: user(), role: role() },
            AuthUpdate::AddRole { role: role() },
            AuthUpdate::DeleteRole { role: role() },
            AuthUpdate::RevokePermission { role: role(), keys: keys() },
            AuthUpdate::RotateSigningKey(SigningKey([8; SigningKey::BYTES])),
            AuthUpdate::OfferSigningKey(SigningKey([7; SigningKey::BYTES])),
        ];
        for update in others.into_iter().chain([Access::Read, Access::Write, Access::ReadWrite].map(grant)) {
            round_trip(Operation::Auth(Box::new(update)).into());
        }
    }
}
