//! A lock ends with its lease, and stays ended: across a revocation in steps, leader changes, and a restore.

use std::time::{Duration, Instant};

use quorate::{CallOptions, Error, KeyRange, KvApi, LeaseApi, Op, Put, Txn};

use super::calls::{Api, call, client_of, grant, is_granted, queue_is};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
};

const LONG: Duration = Duration::from_secs(600);

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_in_steps_is_answered_after_the_last() {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let follower = cluster.leader().await % 3 + 1;
    let client = client_of(&cluster, follower);
    grant(&client, 7, LONG).await;
    assert!(is_granted(call(&cluster, follower, Api::Etcd, 7)).await);
    // A key of 8 KB counts as eight, so 1,250 of them make a step.
    for batch in 0..30 {
        let key = |number| format!("item/{batch}/{number:08000}").into();
        let put = |number| Op::Put(Put { key: key(number), lease: 7, ..Put::default() });
        let txn = Txn { then_ops: (0..100).map(put).collect(), ..Txn::default() };
        client.txn_with(txn, CallOptions::default()).await.expect("a write");
    }
    let patient = CallOptions { timeout: Some(SOON), ..CallOptions::default() };
    let revoked = client.revoke(7, patient).await.expect("a revocation");
    let left = client.range(KeyRange::all()).limit(1).await.expect("a read").result.count;
    assert_eq!((revoked.result.deleted, left), (3001, 0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_holders_lease_runs_out_while_leaders_keep_changing_and_a_live_one_does_not() {
    const TTL: Duration = Duration::from_secs(8);
    let mut cluster = Cluster::three().await;
    let client = connect(&cluster);
    let began = Instant::now();
    for id in [1, 2] {
        grant(&client, id, TTL).await;
        client.put(format!("holder/{id}"), "").lease(id).await.expect("a write");
    }
    let keeper = client.clone();
    let _keeping = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            let options = CallOptions { timeout: Some(TTL / 4), ..CallOptions::default() };
            let _ = keeper.keep_alive(2, options).await;
            tokio::time::sleep(TTL / 8).await;
        }
    }));
    // Each leader is restarted, so that no process remembers the lease for long.
    while client.get("holder/1").await.map_or(true, |answer| answer.value().is_some()) {
        assert!(began.elapsed() < 6 * TTL, "the lease outlives its holder");
        let leader = cluster.leader().await;
        cluster.stop(leader);
        cluster.launch(leader, &[]);
        cluster.wait_all_ready().await;
    }
    assert!(began.elapsed() >= TTL, "the lease ended after {:?}", began.elapsed());
    assert!(client.get("holder/2").await.expect("a read").value().is_some());
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_key_with_a_time_to_live_holds_no_lock_and_is_restored() {
    let (dir, one) = (tempfile::tempdir().expect("a directory"), || Spec { members: 1, ..Spec::default() });
    let (file, old) = (dir.path().join("backup"), Cluster::start(one()).await);
    let (client, keys) =
        (client_of(&old, 1), ["orders/20261227084500", "orders/9f86d081884c7d65", "service/3"]);
    for key in [keys[0], keys[0], keys[1], keys[1]] {
        client.put(key, "paid").ttl(LONG).await.expect("a write");
    }
    grant(&client, 3, LONG).await;
    client.put(keys[2], "up").lease(3).await.expect("a write");
    let lock = client.lock("orders").wait(SOON).await.expect("the lock is free");
    old.cli(&["backup", "save", file.to_str().expect("UTF-8")]).expect(0);

    let mut new = Cluster::prepare(one()).await;
    let deleted = new.restore(1, &file).expect(0).json()["deleted_keys"].clone();
    assert_eq!(deleted, serde_json::json!([lock.owner_key().escape_ascii().to_string()]));
    new.launch_all(&[]);
    new.wait_all_ready().await;
    let client = client_of(&new, 1);
    for key in keys {
        assert!(client.get(key).await.expect("a read").kv.is_some(), "{key} is gone");
    }
    let update =
        client.update(keys[0], |_| "sent").timeout(Duration::from_secs(2)).await.expect_err("a refusal");
    assert!(update.to_string().contains("comes from a backup"), "{update}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn no_grant_is_valid_after_a_restore() {
    let (dir, one) = (tempfile::tempdir().expect("a directory"), || Spec { members: 1, ..Spec::default() });
    let (file, old) = (dir.path().join("backup"), Cluster::start(one()).await);
    let client = client_of(&old, 1);
    for id in [1, 2] {
        grant(&client, id, LONG).await;
    }
    grant(&client, 3, Duration::from_secs(5)).await;
    client.put("registered", "").lease(3).await.expect("a write");
    assert!(is_granted(call(&old, 1, Api::Etcd, 1)).await);
    let _waiting = call(&old, 1, Api::Native, 2);
    let guards = queue_is(&client, &[1, 2]).await;
    client.put("leased", "kept").lease(1).await.expect("a write");
    old.cli(&["backup", "save", file.to_str().expect("UTF-8")]).expect(0);

    let mut new = Cluster::prepare(one()).await;
    assert_eq!(new.restore(1, &file).expect(0).json()["lock_entries_deleted"], 2);
    new.launch_all(&[]);
    new.wait_all_ready().await;
    let client = client_of(&new, 1);
    for (lease, guard) in (1..).zip(&guards) {
        let late = client.put("data", "late").guarded(guard.clone()).await;
        assert!(matches!(late, Err(Error::LockLost { .. })), "{late:?}");
        let renewed = client.keep_alive(lease, CallOptions::default()).await;
        assert_eq!(renewed.err(), Some(Error::LeaseNotFound(lease)));
        assert!(!is_granted(call(&new, 1, Api::Etcd, lease)).await);
    }
    assert!(client.lock("job").await.expect("the lock is free").token() > guards[1].fencing_token);
    assert_eq!(
        client.get("leased").await.expect("a read").value().map(|value| &value[..]),
        Some(&b"kept"[..])
    );
    eventually("a restored lease runs out", SOON, async || match client.get("registered").await {
        Ok(answer) if answer.value().is_none() => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}
