//! Says what a command is about. It never mentions a value, a password or its hash.

use quorate_store::state::{AuthUpdate, Operation};
use quorate_types::KeyRange;
use serde_json::{Map, Value, json};

use super::line::{TEXT_BYTES_MAX, cut};

/// Returns the details of the line about an operation, if it is administrative.
pub(super) fn administration(op: &Operation) -> Option<Map<String, Value>> {
    let details = match op {
        Operation::Auth(update) => auth_update(update)?,
        Operation::Compact(revision) => json!({ "change": "compact", "before": revision.to_string() }),
        Operation::SetAlarm(set) => {
            let change = if set.raised { "raise_alarm" } else { "clear_alarm" };
            json!({ "change": change, "alarm": set.alarm.to_string() })
        }
        Operation::Import(import) => {
            json!({ "change": "import", "pairs": import.pairs.len(), "deletions": import.deletions.len() })
        }
        _ => return None,
    };
    details.as_object().cloned()
}

fn auth_update(update: &AuthUpdate) -> Option<Value> {
    let of_user = |change, user| json!({ "change": change, "of_user": cut(user) });
    let of_both = |change, user, role| json!({ "change": change, "of_user": cut(user), "role": cut(role) });
    Some(match update {
        AuthUpdate::Enable => json!({ "change": "enable" }),
        AuthUpdate::Disable => json!({ "change": "disable" }),
        AuthUpdate::AddUser { user, .. } => of_user("add_user", user),
        AuthUpdate::DeleteUser { user } => of_user("delete_user", user),
        AuthUpdate::SetPassword { user, password_hash: None } => of_user("remove_password", user),
        AuthUpdate::SetPassword { user, .. } => of_user("set_password", user),
        AuthUpdate::GrantRole { user, role } => of_both("grant_role", user, role),
        AuthUpdate::RevokeRole { user, role } => of_both("revoke_role", user, role),
        AuthUpdate::AddRole { role } => json!({ "change": "add_role", "role": cut(role) }),
        AuthUpdate::DeleteRole { role } => json!({ "change": "delete_role", "role": cut(role) }),
        AuthUpdate::GrantPermission { role, permission } => {
            let (access, keys) = (permission.access.name(), range(&permission.keys));
            json!({ "change": "grant_permission", "role": cut(role), "access": access, "keys": keys })
        }
        AuthUpdate::RevokePermission { role, keys } => {
            json!({ "change": "revoke_permission", "role": cut(role), "keys": range(keys) })
        }
        AuthUpdate::RotateSigningKey(_) => json!({ "change": "rotate_signing_key" }),
        AuthUpdate::OfferSigningKey(_) => return None,
    })
}

/// Formats a single key as a string, and any other range as its start and its end.
pub(super) fn range(keys: &KeyRange) -> Value {
    match keys.single() {
        Some(single) => key(single),
        None => json!([key(&keys.start), keys.end.as_deref().map(key)]),
    }
}

pub(super) fn key(key: &[u8]) -> Value {
    let shown = &key[..key.len().min(TEXT_BYTES_MAX)];
    format!("{}{}", shown.escape_ascii(), if shown.len() < key.len() { "…" } else { "" }).into()
}
