//! A member whose disk hangs gives way, says so everywhere, and comes back. One that is only slow serves the callers
//! that cannot move.

use std::{fs, time::Duration};

use quorate::{ClientBuilder, Error, Level};

use super::locks::calls::{self, Api};
use crate::support::{
    SOON,
    cluster::{Cluster, HANG_MS, Spec},
    eventually, http,
};

async fn page(cluster: &Cluster, id: u64, path: &str) -> (u16, String) {
    http::request(cluster.client_addr(id), "GET", path).await.unwrap()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_gives_way_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec::stable_leader(), dir.path()).await;
    let sick = cluster.leader().await;
    let client = ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap();
    let lock = client.lock("job").await.unwrap();
    let disk = dir.path().join(sick.to_string());
    fs::write(&disk, HANG_MS).unwrap();

    client.put("k", "once").guarded(&lock).await.unwrap();
    assert_eq!(client.get("k").await.unwrap().kv.unwrap().version, 1, "the retried write was applied once");
    let status = cluster.cli(&["status"]).expect(0).stdout;
    assert!(status.contains(&format!("member {sick} is sick: its disk hangs")), "{status}");
    assert_eq!(status.matches(" leader ").count(), 1, "{status}");
    let (code, ready) = page(&cluster, sick, "/readyz").await;
    assert!(code == 503 && ready.contains("[-] health: its disk hangs"), "{ready}");
    assert!(page(&cluster, sick, "/metrics").await.1.contains("quorate_sick{cause=\"disk\"} 1"));
    assert!(cluster.log(sick).contains("this member is sick"));
    let refused = cluster.cli(&["transfer-leader", &sick.to_string()]).expect(3);
    assert!(!refused.stderr.contains("nothing was changed"), "{refused:?}");

    // The member sends reads elsewhere, and still forwards writes.
    let direct = ClientBuilder::new([cluster.client_addr(sick)]).build().unwrap();
    let refused = cluster.node(sick).get("k", Level::Linearizable).await.unwrap_err();
    assert!(matches!(&refused, Error::NotReady(why) if why.contains("disk hangs")), "{refused}");
    cluster.node(sick).get("k", Level::Eventual).await.unwrap();
    let put = http::gateway(cluster.client_addr(sick), "kv/put", r#"{"key":"Yg=="}"#).await.unwrap();
    assert_eq!(put.0, 200, "{}", put.1);

    for (route, body) in [("lock/lock", r#"{"name":"am9i"}"#), ("lease/timetolive", r#"{"ID":7}"#)] {
        let (code, text) = http::gateway(cluster.client_addr(sick), route, body).await.unwrap();
        assert!(code >= 500 && text.contains("unhealthy"), "{route}: {code} {text}");
    }

    eventually("the liveness probe fails", SOON * 2, async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (code, live) = page(&cluster, sick, "/livez").await;
        if code == 503 { Ok(()) } else { Err(live) }
    })
    .await;
    assert!(lock.is_held(), "the hang has lasted longer than the time to live");

    fs::remove_file(disk).unwrap();
    eventually("the member is ready again", SOON, async || {
        let (code, ready) = page(&cluster, sick, "/readyz").await;
        if code == 200 { Ok(()) } else { Err(ready) }
    })
    .await;
    assert_eq!(direct.get("k").await.unwrap().value().unwrap(), "once");
    assert_ne!(cluster.leader().await, sick);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_follower_serves_lock_waiters_renewals_and_transactions() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec::stable_leader(), dir.path()).await;
    let leader = cluster.leader().await;
    let (slow, client) = (leader % 3 + 1, calls::client_of(&cluster, leader));
    let post = async |path: &str, body: &str| {
        let (code, text) = http::send(cluster.client_addr(slow), "POST", path, body).await.unwrap();
        assert_eq!(code, 200, "{path}: {text}");
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let held = post("/v1/locks/renewed", r#"{"ttl_ms":600000}"#).await;
    fs::write(dir.path().join(slow.to_string()), "300").unwrap();
    client.put("k", "v").await.unwrap();
    eventually("the follower refuses plain reads", SOON * 2, async || {
        match cluster.node(slow).get("k", Level::Linearizable).await {
            Err(Error::NotReady(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    for (lease, api) in [(1, Api::Etcd), (2, Api::Native)] {
        let first = client.lock("job").await.unwrap();
        calls::grant(&client, lease, Duration::from_secs(600)).await;
        let waiter = calls::call(&cluster, slow, api, lease);
        eventually("the waiter is in the queue", SOON, async || {
            let (_, queue) = page(&cluster, leader, "/v1/locks/job").await;
            if queue.matches("fencing_token").count() == 2 { Ok(()) } else { Err(queue) }
        })
        .await;
        first.release().await.unwrap();
        assert!(calls::is_granted(waiter).await, "{api:?}");
        post("/v3/lease/revoke", &format!(r#"{{"ID":{lease}}}"#)).await;
    }
    client.put("k", "new").await.unwrap();
    post("/v1/renew", &format!(r#"{{"grant":{}}}"#, held["grant"])).await;
    let read = post("/v3/kv/txn", r#"{"success":[{"request_range":{"key":"aw=="}}]}"#).await;
    assert_eq!(read["responses"][0]["response_range"]["kvs"][0]["value"], "bmV3");
}
