//! Fills each structure that grows with users' data or clients, until the member rejects more.

use std::{any::Any, ops::Range};

use futures::{StreamExt, TryStreamExt, stream};
use quorate::{Access, AuthApi, AuthChange, Error, Permission, Txn, Watch};
use quorate_client::pb::v1::{
    self, lease_client::LeaseClient, lock_client::LockClient, session_client::SessionClient,
    watch_client::WatchClient,
};
use quorate_common::pb::convert::{RequestKind, from_status};

use super::*;
use crate::support::{NEVER, cluster::Cluster, load::connect, node::NodeClient};

/// The length of a key with a TTL.
pub const TTL_KEY_BYTES: usize = 16;

/// Long keys fill the index quickly.
const LONG_KEY_BYTES: usize = 2000;

const TTL_MS: u64 = NEVER.as_millis() as u64;

#[derive(Clone, Copy, Debug)]
pub enum Structure {
    KeysWithTtl,
    Keys,
    Sessions,
    Responses,
    Claims,
    Roles,
    Watches,
}

/// A structure that is full.
pub struct Full {
    pub error: Error,
    /// The calls that must stay open.
    _open: Box<dyn Any>,
}

impl Structure {
    pub async fn fill(self, cluster: &Cluster) -> Full {
        let node = &cluster.node(1);
        let filled = match self {
            Structure::KeysWithTtl => put_with_ttl(node, 0..usize::MAX).await,
            Structure::Keys => until_rejected(4, |number| put_long_keys(node, number)).await,
            Structure::Sessions => open_sessions(node).await,
            Structure::Responses => store_responses(node).await,
            Structure::Claims => take_locks(node, usize::MAX).await,
            Structure::Roles => grant_permissions(&connect(cluster), usize::MAX).await,
            Structure::Watches => return open_watches(node).await,
        };
        Full { error: filled.unwrap_err(), _open: Box::new(()) }
    }
}

fn failed(status: tonic::Status) -> Error {
    from_status(&status, "", RequestKind::Write)
}

async fn for_each<T, F: Future<Output = Result<T, Error>>>(
    numbers: impl Iterator<Item = usize>,
    at_once: usize,
    call: impl Fn(usize) -> F,
) -> Result<(), Error> {
    // The calls in progress finish, so that none changes the member after the first error.
    let mut calls = futures::stream::FuturesUnordered::new();
    let mut result = Ok(());
    for number in numbers {
        if calls.len() == at_once {
            result = calls.try_next().await.map(drop);
        }
        if result.is_err() {
            break;
        }
        calls.push(call(number));
    }

    while let Some(later) = calls.next().await {
        result = result.and(later.map(drop));
    }
    result
}

async fn until_rejected<T, F: Future<Output = Result<T, Error>>>(
    at_once: usize,
    call: impl Fn(usize) -> F,
) -> Result<(), Error> {
    for_each(0.., at_once, call).await
}

async fn commit(node: &NodeClient, then_ops: Vec<Op>, session: Option<v1::SessionSeq>) -> Result<(), Error> {
    let request = v1::TxnRequest {
        txn: Some(Txn { then_ops, ..Txn::default() }.into()),
        write_options: Some(v1::WriteOptions { session, guards: Vec::new() }),
    };
    node.kv().txn(request).await.map(drop).map_err(failed)
}

/// Puts the keys with these numbers. Each has a lease of its own, whose id is one higher.
pub async fn put_with_ttl(node: &NodeClient, numbers: Range<usize>) -> Result<(), Error> {
    let put_some = async |first: usize| {
        let mut puts = Vec::new();
        for number in first..numbers.end.min(first + 64) {
            let lease = number as u64 + 1;
            let grant = v1::LeaseGrantRequest { id: lease, ttl_ms: TTL_MS, write_options: None };
            LeaseClient::new(node.channel()).grant(grant).await.map_err(failed)?;
            puts.push(Op::Put(Put { key: key(number, TTL_KEY_BYTES).into(), lease, ..Put::default() }));
        }
        commit(node, puts, None).await
    };
    for_each(numbers.clone().step_by(64), 64, put_some).await
}

async fn put_long_keys(node: &NodeClient, number: usize) -> Result<(), Error> {
    let puts = (number * 128..(number + 1) * 128).map(|number| Op::put(key(number, LONG_KEY_BYTES), "v"));
    commit(node, puts.collect(), None).await
}

async fn open_session(node: &NodeClient) -> Result<LeaseId, Error> {
    let opened = SessionClient::new(node.channel()).open(v1::SessionOpenRequest { ttl_ms: TTL_MS }).await;
    Ok(opened.map_err(failed)?.into_inner().session_id)
}

async fn open_sessions(node: &NodeClient) -> Result<(), Error> {
    // The last requests of a burst are rejected only by the state machine, which names `limits.sessions_max`.
    until_rejected(64, |_| open_session(node)).await.unwrap_err();
    open_session(node).await.map(drop)
}

/// Many sessions read a large value at once, and never acknowledge the response.
async fn store_responses(node: &NodeClient) -> Result<(), Error> {
    commit(node, vec![Op::put("large", vec![1; 1 << 20])], None).await.unwrap();

    let read = async |_| {
        let session = v1::SessionSeq { session_id: open_session(node).await?, seq: 1, ack_below: 1 };
        commit(node, vec![Op::get("large"), Op::put("read", "v")], Some(session)).await
    };
    until_rejected(64, read).await
}

/// Takes locks through gRPC, so that each entry has a claim.
pub async fn take_locks(node: &NodeClient, count: usize) -> Result<(), Error> {
    let session_id = open_session(node).await?;
    let take = async |number| {
        let name = format!("lock/{number:0LONG_KEY_BYTES$}").into();
        let request = v1::LockAcquireRequest { name, session_id, ..Default::default() };
        LockClient::new(node.channel()).try_acquire(request).await.map_err(failed)
    };
    for_each(0..count, 16, take).await
}

/// Adds roles that each have a permission of about 200 KB.
pub async fn grant_permissions(client: &Client, count: usize) -> Result<(), Error> {
    for number in 0..count {
        let role = format!("role-{number}");
        client.change_auth(AuthChange::AddRole { role: role.clone() }, patiently()).await?;

        let permission = Permission::new(Access::ReadWrite, KeyRange::prefix("k".repeat(100_000)));
        client.change_auth(AuthChange::GrantPermission { role, permission }, patiently()).await?;
    }
    Ok(())
}

/// Opens watches with the longest keys that count as short.
async fn open_watches(node: &NodeClient) -> Full {
    let create = |number| {
        let create = Watch::new(KeyRange::prefix(format!("watched/{number:0248}"))).into();
        v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) }
    };
    let requests = stream::iter(0..100_000).map(create).chain(stream::pending());
    let mut responses = WatchClient::new(node.channel()).watch(requests).await.unwrap().into_inner();

    loop {
        let response = responses.message().await.unwrap().unwrap();
        if let Some(detail) = response.cancel {
            let error = quorate_common::pb::convert::error::from_detail(detail, &response.cancel_message);
            return Full { error, _open: Box::new(responses) };
        }
    }
}
