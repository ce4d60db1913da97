//! `put` with `ttl`.

use std::time::{Duration, Instant};

use quorate::{Error, Guard, LeaseApi, LeaseId, Node, WatchUpdate};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, grant, next, options, pairs};

/// The leases that are not sessions.
async fn leases(node: &Node) -> Result<Vec<LeaseId>, Error> {
    let all = node.leases(0, 0, options()).await?.leases;
    Ok(all.iter().filter(|lease| !lease.session).map(|lease| lease.id).collect())
}

#[tokio::test]
async fn a_key_is_deleted_after_its_ttl() -> Result<(), Error> {
    let (store, _member) = start().await;
    let (ttl, began) = (Duration::from_secs(1), Instant::now());
    let mut updates = store.watch("a").await?;
    assert_eq!(store.put("a", "1").ttl(ttl).request_id("put-1").await?.header.request_id, "put-1");
    while !matches!(next(&mut updates).await, WatchUpdate::Events { events, .. } if events.iter().any(|e| e.deleted))
    {
    }
    assert!(began.elapsed() >= ttl, "deleted after {:?}", began.elapsed());
    Ok(())
}

#[tokio::test]
async fn the_lease_of_an_earlier_put_does_not_delete_a_later_value() -> Result<(), Error> {
    let (store, _member) = start().await;
    store.put("a", "1").ttl(LONG).await?;
    let first = store.put("a", "2").ttl(LONG * 2).prev_kv().await?.result.expect("a replaced pair");
    assert_eq!(store.revoke(first.lease, options()).await?.result.deleted, 0);
    let second = store.put("a", "3").prev_kv().await?.result.expect("a replaced pair");
    assert_eq!(store.time_to_live(second.lease, None, options()).await?.ttl, LONG * 2);
    assert_eq!(store.revoke(second.lease, options()).await?.result.deleted, 0);
    assert_eq!(pairs(&store.get("a").await?.kv), "a=3");
    Ok(())
}

#[tokio::test]
async fn a_refused_put_leaves_no_lease() -> Result<(), Error> {
    let (store, member) = start().await;
    let (lease, put) = (grant(&store).await, || store.put("a", "1"));
    let lost = Guard { owner_key: "lock/1".into(), fencing_token: 1 };
    assert_refused(put().lease(lease).ttl(LONG).await, "invalid", "both a ttl and a lease");
    assert_refused(put().ttl(Duration::ZERO).await, "invalid", "lease_ttl_min");
    assert_refused(put().ttl(Duration::MAX).await, "invalid", "lease_ttl_max");
    assert_refused(put().ttl(LONG).timeout(Duration::ZERO).await, "deadline", "a lease");
    assert_refused(put().ttl(LONG).guarded(lost.clone()).await, "lock_lost", "lock/1");
    assert_refused(put().guarded(lost).ttl(LONG).await, "lock_lost", "lock/1");
    assert_refused(store.put("", "1").ttl(LONG).await, "invalid", "key is empty");
    assert_eq!(leases(&member.node).await?, [lease]);
    assert_eq!(store.get("a").await?.kv, None);
    Ok(())
}
