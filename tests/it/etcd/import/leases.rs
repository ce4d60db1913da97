//! The ids of imported leases, and their ends.

use quorate::{CallOptions, Client, Error, Grant, LeaseApi, LeaseId};

use super::{Stores, TTL, wait_until_equal};
use crate::support::{SOON, cli, eventually, http};

/// Grants a lease through etcd's API.
async fn grant(stores: &Stores, id: LeaseId) {
    let body = format!(r#"{{"ID": "{}", "TTL": 600}}"#, id as i64);
    let (status, answer) =
        http::gateway(&stores.from.address, "lease/grant", &body).await.expect("an answer");
    assert_eq!(status, 200, "{answer}");
}

async fn wait_until_ended(target: &Client, lease: LeaseId) {
    eventually("the lease ends", SOON, async || {
        match target.time_to_live(lease, None, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn leases_keep_any_id_and_end_with_those_of_the_source() {
    let stores = Stores::start().await;
    let Stores { source, target, .. } = &stores;
    // The target would generate these ids next, for example for the session of the import.
    let generated = Grant { id: 0, ttl: TTL, session: false };
    let last = target.grant(generated, CallOptions::default()).await.expect("a lease").result.id;
    target.revoke(last, CallOptions::default()).await.expect("a revocation");
    let last_for_etcd = last - (1 << 52) + (1 << 62);
    let ids: Vec<LeaseId> = (last + 20..last + 30).chain([last_for_etcd + 40, u64::MAX - 5]).collect();
    for id in ids.iter().rev() {
        grant(&stores, *id).await;
    }
    for id in &ids {
        source.put(format!("k/of-{id}"), "").lease(*id).await.expect("a write");
    }
    let import = stores.import(&[]);
    wait_until_equal(source, target).await;
    for id in &ids {
        target.keep_alive(*id, CallOptions::default()).await.expect("the lease can be renewed");
    }

    source.revoke(ids[0], CallOptions::default()).await.expect("a revocation");
    wait_until_ended(target, ids[0]).await;
    drop(import);
    source.revoke(ids[1], CallOptions::default()).await.expect("a revocation");
    let _import = stores.import(&[]);
    wait_until_ended(target, ids[1]).await;
    wait_until_equal(source, target).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_take_over_a_lease_of_a_client_of_the_target() {
    let stores = Stores::start().await;
    grant(&stores, 7).await;
    stores.source.put("k/leased", "").lease(7).await.expect("a write");
    let own = Grant { id: 7, ttl: 100 * TTL, session: false };
    stores.target.grant(own, CallOptions::default()).await.expect("a lease");
    let refused = tokio::task::block_in_place(|| cli::finish(stores.command())).expect(2);
    assert!(refused.stderr.contains("lease 7 has the same id"), "{refused:?}");
}
