//! `grant`, `keep_alive`, `time_to_live`, `leases` and `revoke`.

use std::time::Duration;

use quorate::{Error, Grant, LeaseApi};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, error, grant, options};

#[tokio::test]
async fn a_lease_is_renewed_listed_and_revoked_with_its_keys() -> Result<(), Error> {
    let (store, _member) = start().await;
    for id in [7, 8] {
        let granted = store.grant(Grant { id, ttl: LONG, session: false }, options()).await?.result;
        assert_eq!((granted.id, granted.ttl), (id, LONG));
    }
    store.put("a", "1").lease(7).await?;
    store.put("b", "2").lease(7).await?;
    let kept = store.keep_alive(7, options()).await?;
    assert_eq!((kept.id, kept.ttl), (7, LONG));
    let info = store.time_to_live(7, Some("a".into()), options()).await?;
    assert_eq!((info.ttl, info.key_count, info.keys), (LONG, 2, vec!["b".into()]));
    assert!(store.time_to_live(7, None, options()).await?.keys.is_empty());
    let list = store.leases(0, 1, options()).await?;
    assert_eq!((list.leases.len(), list.leases[0].id, list.leases[0].key_count, list.more), (1, 7, 2, true));
    assert_eq!(store.leases(7, 0, options()).await?.leases[0].id, 8);
    assert_eq!(store.revoke(7, options()).await?.result.deleted, 2);
    assert_eq!(store.get("a").await?.kv, None);
    Ok(())
}

#[tokio::test]
async fn a_missing_lease_is_reported_by_every_call() {
    let (store, _member) = start().await;
    for id in [0, 7] {
        assert_eq!(error(store.keep_alive(id, options()).await), Error::LeaseNotFound(id));
        assert_eq!(error(store.time_to_live(id, None, options()).await), Error::LeaseNotFound(id));
    }
    assert_eq!(error(store.revoke(7, options()).await), Error::LeaseNotFound(7));
    assert_eq!(error(store.put("a", "1").lease(7).await), Error::LeaseNotFound(7));
    assert_refused(store.revoke(0, options()).await, "invalid", "lease id is 0");
}

#[tokio::test]
async fn bad_grants_are_refused() -> Result<(), Error> {
    let (store, _member) = start().await;
    let request = |id, ttl| store.grant(Grant { id, ttl, session: false }, options());
    request(7, LONG).await?;
    assert_eq!(error(request(7, LONG).await), Error::LeaseExists(7));
    assert_refused(request(grant(&store).await + 1, LONG).await, "invalid", "reserved");
    assert_refused(request(0, Duration::ZERO).await, "invalid", "lease_ttl_min");
    assert_refused(request(0, Duration::MAX).await, "invalid", "lease_ttl_max");
    Ok(())
}

#[tokio::test]
async fn a_kept_lease_takes_its_keys_along_when_it_ends() -> Result<(), Error> {
    let (store, _member) = start().await;
    let lease = store.lease(LONG).await?;
    store.put("a", "").lease(lease.id()).await?;
    assert_eq!(lease.ttl(), LONG);

    lease.end().await;
    assert_eq!(store.get("a").await?.kv, None);
    Ok(())
}
