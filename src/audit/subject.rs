//! Says what a command is about. It never mentions a value, a password or its hash.

use quorate_store::state::{AuthUpdate, EtcdOp, EtcdTxn, Operation};
use quorate_types::{KeyRange, Op, Txn};
use serde_json::{Map, Value, json};

use super::line::{Event, TEXT_BYTES_MAX, cut};

/// Returns the kind and the details of the line about an operation, or `None` if it gets none.
pub(super) fn of(op: &Operation, logs_writes: bool) -> Option<(Event, Map<String, Value>)> {
    let (event, details) = match administration(op) {
        Some(details) => (Event::Admin, details),
        None if logs_writes => (Event::Write, write(op)?),
        None => return None,
    };
    let Value::Object(details) = details else { return None };
    Some((event, details))
}

fn administration(op: &Operation) -> Option<Value> {
    Some(match op {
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
    })
}

fn auth_update(update: &AuthUpdate) -> Option<Value> {
    let of_user = |change, user| json!({ "change": change, "of_user": cut(user) });
    let of_both = |change, user, role| json!({ "change": change, "of_user": cut(user), "role": cut(role) });
    Some(match update {
        AuthUpdate::Enable => json!({ "change": "enable" }),
        AuthUpdate::Disable => json!({ "change": "disable" }),
        AuthUpdate::AddUser { user, .. } => of_user("add_user", user),
        AuthUpdate::DeleteUser { user } => of_user("delete_user", user),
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

fn write(op: &Operation) -> Option<Value> {
    let mut writes = Writes::default();
    match op {
        Operation::Put(put) => writes.puts.push(key(&put.key)),
        Operation::Delete(delete) => writes.deletes.push(range(&delete.keys)),
        Operation::Txn(txn) => writes.add_txn(txn),
        Operation::Claim(claim) => writes.add_txn(&claim.txn),
        Operation::EtcdTxn(txn) => writes.add_etcd_txn(txn),
        Operation::Revoke(lease) => return Some(json!({ "revokes": lease.to_string() })),
        _ => {}
    }
    let Writes { puts, deletes } = writes;
    (!puts.is_empty() || !deletes.is_empty()).then(|| json!({ "puts": puts, "deletes": deletes }))
}

/// The keys that a command may write. For a transaction, these are those of both branches.
#[derive(Default)]
struct Writes {
    puts: Vec<Value>,
    deletes: Vec<Value>,
}

impl Writes {
    fn add_txn(&mut self, txn: &Txn) {
        txn.ops().for_each(|op| match op {
            Op::Put(put) => self.puts.push(key(&put.key)),
            Op::Delete(delete) => self.deletes.push(range(&delete.keys)),
            Op::Txn(nested) => self.add_txn(nested),
            Op::Range(_) => {}
        });
    }

    fn add_etcd_txn(&mut self, txn: &EtcdTxn) {
        txn.ops().for_each(|op| match op {
            EtcdOp::Put(put) => self.puts.push(key(&put.put.key)),
            EtcdOp::Delete(delete) => self.deletes.push(range(&delete.keys)),
            EtcdOp::Txn(nested) => self.add_etcd_txn(nested),
            EtcdOp::Range(_) => {}
        });
    }
}

/// Formats a single key as a string, and any other range as its start and its end.
fn range(keys: &KeyRange) -> Value {
    match keys.single() {
        Some(single) => key(single),
        None => json!([key(&keys.start), keys.end.as_deref().map(key)]),
    }
}

fn key(key: &[u8]) -> Value {
    let shown = &key[..key.len().min(TEXT_BYTES_MAX)];
    format!("{}{}", shown.escape_ascii(), if shown.len() < key.len() { "…" } else { "" }).into()
}
