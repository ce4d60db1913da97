//! A member whose disk hangs gives way, says so everywhere, and comes back.

use std::{fs, time::Duration};

use quorate::{ClientBuilder, Error, Level};

use crate::support::{
    SOON,
    cluster::{Cluster, HANG_MS, Spec},
    eventually, http,
};

async fn page(cluster: &Cluster, id: u64, path: &str) -> (u16, String) {
    http::request(cluster.client_addr(id), "GET", path).await.unwrap()
}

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
    cluster.cli(&["transfer-leader", &sick.to_string()]).expect(3);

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
