//! JSON objects for the lease commands. Times are whole milliseconds.

use quorate_types::{LeaseInfo, LeaseOwner, LeaseSummary};
use serde::Serialize;

use super::BytesField;

/// The result of `lease grant`, and of each renewal by `lease keep-alive`.
#[derive(Serialize)]
pub struct LeaseTtlObject {
    pub id: u64,
    pub ttl_ms: u128,
}

/// The result of `lease revoke`.
#[derive(Serialize)]
pub struct LeaseRevokeObject {
    pub deleted: u64,
}

/// The result of `lease ttl`.
#[derive(Serialize)]
pub struct LeaseObject {
    id: u64,
    ttl_ms: u128,
    remaining_ms: u128,
    session: bool,
    key_count: u64,
    keys: Vec<BytesField>,
    /// Whether more keys follow the last one.
    more: bool,
}

impl From<LeaseInfo> for LeaseObject {
    fn from(info: LeaseInfo) -> LeaseObject {
        LeaseObject {
            id: info.id,
            ttl_ms: info.ttl.as_millis(),
            remaining_ms: info.remaining.as_millis(),
            session: info.session,
            key_count: info.key_count,
            keys: info.keys.into_iter().map(|key| BytesField("key", key)).collect(),
            more: info.more,
        }
    }
}

/// An element of the `leases` list.
#[derive(Serialize)]
pub struct LeaseSummaryObject {
    id: u64,
    ttl_ms: u128,
    session: bool,
    key_count: u64,
    #[serde(flatten)]
    owner: OwnerFields,
}

impl From<(LeaseSummary, Option<&LeaseOwner>)> for LeaseSummaryObject {
    fn from((lease, owner): (LeaseSummary, Option<&LeaseOwner>)) -> LeaseSummaryObject {
        let LeaseSummary { id, ttl, session, key_count } = lease;
        LeaseSummaryObject { id, ttl_ms: ttl.as_millis(), session, key_count, owner: owner.into() }
    }
}

/// Names the owner of a lease. Both fields are left out if no owner is known.
#[derive(Default, Serialize)]
pub struct OwnerFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// Whether the owner has been deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    orphaned: bool,
}

impl From<Option<&LeaseOwner>> for OwnerFields {
    fn from(owner: Option<&LeaseOwner>) -> OwnerFields {
        match owner {
            Some(LeaseOwner::User(name)) => OwnerFields { owner: Some(name.clone()), orphaned: false },
            other => OwnerFields { owner: None, orphaned: other.is_some() },
        }
    }
}
