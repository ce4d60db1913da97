//! Requests of several steps, when an answer is lost or late.

use std::time::Duration;

use quorate::{Error, LeaseApi, Store, requests::TtlPutRequest};
use quorate_types::ttl_lease;

use super::start;
use crate::{
    node_and_client::member::{LONG, assert_refused, error, options, pairs},
    recipes::faulty::Faulty,
    support::{SOON, embedded, eventually, members::Members},
};

fn put_for(store: &Faulty, ttl: Duration) -> TtlPutRequest<'_, Faulty> {
    store.put("a", "1").ttl(ttl).timeout(SOON)
}

#[tokio::test]
async fn an_update_with_an_unknown_outcome_is_not_repeated() -> Result<(), Error> {
    let cluster = start(1).await?;
    let store = Faulty::new(&cluster.node(1));
    store.lose_answer(1);
    let update = store.update("a", |old| [&old.unwrap_or_default()[..], b"+"].concat());
    assert!(error(update.timeout(SOON).await).maybe_committed());
    assert_eq!(pairs(&cluster.node(1).get("a").await?.kv), "a=+");
    Ok(())
}

#[tokio::test]
async fn only_the_put_itself_can_make_the_outcome_of_a_put_with_a_ttl_unknown() -> Result<(), Error> {
    let cluster = start(1).await?;
    let (node, store) = (cluster.node(1), Faulty::new(&cluster.node(1)));
    store.lose_answer(1);
    assert!(error(put_for(&store, LONG).await).retryable());
    assert_eq!(node.get("a").await?.kv, None);

    store.lose_answer(2);
    assert!(error(put_for(&store, LONG).await).maybe_committed());
    assert_eq!(pairs(&node.get("a").await?.kv), "a=1", "the lease must not be revoked");
    Ok(())
}

#[tokio::test]
async fn a_put_whose_lease_ends_before_it_arrives_gets_another() -> Result<(), Error> {
    let members = Members::on_idle_time(embedded::quick_and_stable).await;
    let (node, store) = (members.node(1), Faulty::new(members.node(1)));
    store.delay_grants(Duration::from_secs(1));

    // The put is not polled while its lease is revoked, however slow the machine is. Its session is a lease too.
    let mut put = put_for(&store, LONG).into_future();
    let granted = async || {
        let mut leases = node.leases(0, 0, options()).await.unwrap().leases.into_iter();
        Ok::<_, String>(leases.find(|lease| ttl_lease::belongs_to(lease.id, b"a")).ok_or("no lease")?)
    };
    let first = tokio::select! {
        answer = &mut put => panic!("{answer:?}"),
        lease = eventually("the grant", SOON, granted) => lease.id,
    };
    node.revoke(first, options()).await?;
    put.await?;
    assert!(node.get("a").await?.kv.is_some_and(|kv| ![0, first].contains(&kv.lease)));
    Ok(())
}

#[tokio::test]
async fn the_grant_and_the_put_share_one_deadline() -> Result<(), Error> {
    let cluster = start(1).await?;
    let (store, timeout) = (Faulty::new(&cluster.node(1)), Duration::from_millis(500));
    store.delay_grants(timeout);
    assert_refused(put_for(&store, LONG).timeout(timeout).await, "deadline", "");
    assert_eq!(cluster.node(1).get("a").await?.kv, None);
    Ok(())
}
