//! `put` with `ttl`.

use std::time::{Duration, Instant};

use quorate::{Error, Guard, LeaseApi, LeaseId, Node, WatchUpdate};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, grant, next, options, pairs};
use crate::support::{SOON, eventually};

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
async fn a_key_leaves_no_lease_behind_and_ends_no_lease_of_the_user() -> Result<(), Error> {
    let (store, member) = start().await;
    let own = grant(&store).await;
    store.put("a", "0").lease(own).await?;
    for key in ["a", "a", "b", "c"] {
        store.put(key, "1").ttl(LONG).await?;
    }
    store.put("a", "2").ttl(LONG * 2).await?;
    store.put("b", "3").await?;
    store.delete("c").await?;
    let last = store.get("a").await?.kv.expect("the key").lease;
    eventually("the unused leases end", SOON, async || match leases(&member.node).await {
        Ok(leases) if leases == [last, own] => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert_eq!(store.time_to_live(last, None, options()).await?.ttl, LONG * 2);
    assert_eq!([pairs(&store.get("a").await?.kv), pairs(&store.get("b").await?.kv)], ["a=2", "b=3"]);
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
