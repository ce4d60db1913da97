//! Renews, releases and inspects locks. An election is a lock whose holder is the leader.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::recipes::lock::{DetachedEntry, is_granted_entry};
use quorate_common::pb::{convert, v1};
use quorate_node::Renewal;
use quorate_types::{
    Error, Guard, Header, KeyRange, KeyValue, LeaseId, Level, LockEntry, Range,
    json::objects::{AnswerObject, BytesField, HeldObject, LockEntryObject, PairObject},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    grant::Grant,
    input::Nothing,
    reply::{self, HttpError, Reply},
    rpc::Rpc,
};

/// The part of a lease's time that its holder may trust. The rest allows for clocks that run at different rates.
const TRUSTED_PERCENT: u128 = 95;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantArgs {
    grant: Grant,
}

#[derive(Serialize)]
struct GrantObject {
    grant: String,
    valid_ms: u128,
    #[serde(flatten)]
    held: HeldObject,
}

/// Reports a lock whose lease `lasts` at least this long after the arrival of the request.
pub fn granted(header: Header, grant: Grant, lasts: Duration) -> Reply {
    let valid_ms = lasts.as_millis() * TRUSTED_PERCENT / 100;
    let owner_key = BytesField("owner_key", grant.guard.owner_key.clone());
    let held = HeldObject { owner_key, fencing_token: grant.guard.fencing_token, lease: grant.lease };
    reply::ok(&AnswerObject::new(header, GrantObject { grant: grant.to_string(), valid_ms, held }))
}

pub async fn renew(rpc: &Rpc, args: GrantArgs) -> Reply {
    renew_after(rpc, args.grant, Duration::ZERO).await
}

/// Renews a lock for a request that has already `waited`.
pub async fn renew_after(rpc: &Rpc, grant: Grant, waited: Duration) -> Reply {
    let (name, lease) = (grant.lock_name(), grant.lease);
    let reply = renew_if_held(rpc, grant, waited).await;

    // A client that has lost its lock does not release it.
    if matches!(reply, Err(HttpError::Call(Error::LockLost { .. }))) {
        delete_detached_entry(rpc, name, lease).await;
    }
    reply
}

async fn renew_if_held(rpc: &Rpc, grant: Grant, waited: Duration) -> Reply {
    let ttl =
        rpc.keep_alive(grant.lease, Renewal::CatchUp).await.map_err(|failure| grant.explain(failure))?.ttl;
    // A live lease is no proof: the entry may have left the queue, or the lease been granted again under the same id.
    // The member has just caught up with the leader, so a local read detects both cases.
    let entry = Range { keys_only: true, ..Range::new(KeyRange::key(grant.guard.owner_key.clone())) };
    let found = rpc.range(entry, Level::Eventual).await?;
    match is_granted_entry(&grant.guard, found.result.kvs.first()) {
        true => granted(found.header, grant, waited + ttl),
        false => Err(grant.lost()),
    }
}

pub async fn release(rpc: &Rpc, GrantArgs { grant }: GrantArgs) -> Reply {
    let revoked = revoke(rpc, grant.lock_name(), grant.lease, Some(grant.guard.clone())).await;
    reply::ok(&AnswerObject::new(revoked.map_err(|failure| grant.explain(failure))?, ()))
}

/// Revokes the lease of a holder or a waiter, and deletes its entry even if that was overwritten.
pub async fn revoke(
    rpc: &Rpc,
    name: Bytes,
    lease: LeaseId,
    guard: Option<Guard>,
) -> Result<Header, HttpError> {
    let revoked = rpc.revoke(lease, guard).await;
    if let Ok(_) | Err(HttpError::Call(Error::LeaseNotFound(_) | Error::LockLost { .. })) = &revoked {
        delete_detached_entry(rpc, name, lease).await;
    }
    revoked
}

/// Ignores errors, because they must not hide the outcome of the request, and there is almost never such an entry.
async fn delete_detached_entry(rpc: &Rpc, name: Bytes, session: LeaseId) {
    let entry = DetachedEntry { name, session };
    let Ok(found) = rpc.range(entry.range(), Level::Linearizable).await else { return };
    if let Some(deletion) = entry.deletion(found.result.kvs) {
        let _ = rpc.txn(deletion, None).await;
    }
}

#[derive(Serialize)]
struct QueueObject {
    entries: Vec<LockEntryObject>,
    more: bool,
}

pub async fn inspect(rpc: &Rpc, name: Bytes, _: Nothing) -> Reply {
    rpc.reply_from("/quorate.v1.Lock/Inspect", v1::LockInspectRequest { name }, as_queue).await
}

fn as_queue(v1::LockInspectResponse { header, entries, more }: v1::LockInspectResponse) -> Reply {
    let entries = entries.into_iter().map(entry_object).collect::<Result<_, _>>()?;
    reply::ok(&AnswerObject::new(convert::answer::header(header)?, QueueObject { entries, more }))
}

fn entry_object(entry: v1::lock_inspect_response::Entry) -> Result<LockEntryObject, Error> {
    let kv = v1::KeyValue {
        key: entry.owner_key,
        value: entry.value,
        create_revision: entry.fencing_token,
        lease: entry.session_id,
        ..Default::default()
    };
    Ok(LockEntry { kv: kv.into(), mode: entry.mode.unwrap_or_default().try_into()?, holds: entry.holds }
        .into())
}

pub async fn leader(rpc: &Rpc, name: Bytes, _: Nothing) -> Reply {
    rpc.reply_from("/quorate.v1.Election/Leader", v1::LeaderRequest { name }, as_leader).await
}

fn as_leader(v1::LeaderResponse { header, leader }: v1::LeaderResponse) -> Reply {
    let leader = leader.map(KeyValue::from).map(PairObject::from);
    reply::ok(&AnswerObject::new(convert::answer::header(header)?, json!({ "leader": leader })))
}
