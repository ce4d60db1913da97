//! Leases, with the time that each has left.

use axum::extract::{Query, State};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, api::LeaseApi};
use quorate_types::{CallOptions, Error, LeaseId, LeaseInfo};
use serde::{Deserialize, Serialize};

use super::rights;
use crate::{
    escaped::Escaped,
    server::{Exact, Problem},
};

/// The number of leases on a page. Each takes one call.
const LEASES_MAX: u64 = 50;
/// The number of a lease's keys on a page.
const KEYS_MAX: usize = 100;
/// The number of calls that one request has in flight.
pub(super) const CALLS_MAX: usize = 16;

#[derive(Deserialize)]
pub(super) struct Request {
    /// The `next` of the previous page.
    #[serde(default)]
    after: LeaseId,
    /// Shows only this lease.
    id: Option<LeaseId>,
}

#[derive(Serialize)]
pub(super) struct Page {
    leases: Vec<Lease>,
    next: Option<LeaseId>,
    /// Whether there may be leases that the user cannot see.
    is_restricted: bool,
}

#[derive(Serialize)]
struct Lease {
    id: LeaseId,
    ttl_ms: u128,
    remaining_ms: u128,
    is_session: bool,
    key_count: u64,
}

#[derive(Deserialize)]
pub(super) struct KeysRequest {
    id: LeaseId,
    #[serde(default)]
    after: Escaped,
}

#[derive(Serialize)]
pub(super) struct Keys {
    keys: Vec<Escaped>,
    next: Option<Escaped>,
}

pub(super) async fn list(
    State(client): State<Client>,
    Query(request): Query<Request>,
) -> Result<Exact<Page>, Problem> {
    let (ids, next) = match request.id {
        Some(id) => (vec![id], None),
        None => {
            let list = client.leases(request.after, LEASES_MAX, CallOptions::default()).await?;
            let ids: Vec<_> = list.leases.iter().map(|lease| lease.id).collect();
            let next = ids.last().copied().filter(|_| list.more);
            (ids, next)
        }
    };
    let leases = inspect(&client, ids, None).await?.into_iter().map(|lease| Lease {
        id: lease.id,
        ttl_ms: lease.ttl.as_millis(),
        remaining_ms: lease.remaining.as_millis(),
        is_session: lease.session,
        key_count: lease.key_count,
    });
    let leases = leases.collect();
    let is_restricted = rights::hides_leases(&client).await?;
    Ok(Exact(Page { leases, next, is_restricted }))
}

pub(super) async fn keys(
    State(client): State<Client>,
    Query(request): Query<KeysRequest>,
) -> Result<Exact<Keys>, Problem> {
    let leases = inspect(&client, vec![request.id], Some(request.after.0)).await?;
    let lease = leases
        .first()
        .ok_or_else(|| Problem::not_found("the lease has ended, or this user may not read its keys"))?;
    let keys: Vec<_> = lease.keys.iter().take(KEYS_MAX).cloned().map(Escaped).collect();
    let next = keys.last().cloned().filter(|_| lease.more || lease.keys.len() > KEYS_MAX);
    Ok(Exact(Keys { keys, next }))
}

/// Asks the leader about each lease, and leaves out those that have ended or that the user may not see.
pub(super) async fn inspect(
    client: &Client,
    ids: Vec<LeaseId>,
    keys_after: Option<Bytes>,
) -> Result<Vec<LeaseInfo>, Error> {
    let calls = stream::iter(ids).map(|id| inspect_one(client, id, keys_after.clone()));
    let leases: Vec<_> = calls.buffered(CALLS_MAX).try_collect().await?;
    Ok(leases.into_iter().flatten().collect())
}

async fn inspect_one(
    client: &Client,
    id: LeaseId,
    keys_after: Option<Bytes>,
) -> Result<Option<LeaseInfo>, Error> {
    match client.time_to_live(id, keys_after, CallOptions::default()).await {
        Err(Error::LeaseNotFound(_)) => Ok(None),
        Err(error) if rights::is_denied(&error) => Ok(None),
        answer => answer.map(Some),
    }
}
