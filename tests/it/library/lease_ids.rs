//! The lease ids of a store that returns empty.

use std::time::Duration;

use quorate::{CallOptions, Config, Grant, LeaseApi, LeaseId, Node};

use crate::support::{embedded, http, ports};

/// Founds a cluster, and returns the ids of its first leases: the program's own, and an etcd client's.
async fn first_ids(peer: &str) -> [LeaseId; 2] {
    let dir = tempfile::tempdir().unwrap();
    let client = ports::free_addr();
    let config = Config {
        advertise_peer: peer.to_owned(),
        advertise_client: client.clone(),
        ..embedded::patient(Config::standalone(dir.path()))
    };
    let node = Node::start(config).await.unwrap();

    // The program does not wait until its member is ready.
    let grant = Grant { id: 0, ttl: Duration::from_secs(60), session: false };
    let native = node.grant(grant, CallOptions::default()).await.unwrap().result.id;

    let server = node.serve().await.unwrap();
    let (_, answer) = http::gateway(&client, "lease/grant", r#"{"TTL": 60}"#).await.unwrap();
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    server.shutdown().await.unwrap();
    [native, answer["ID"].as_str().unwrap().parse().unwrap()]
}

#[tokio::test]
async fn a_new_cluster_does_not_repeat_the_lease_ids_of_the_last() {
    let peer = ports::free_addr();
    let old = first_ids(&peer).await;
    let new = first_ids(&peer).await;

    assert!(old[0].abs_diff(new[0]) > 100 && old[1].abs_diff(new[1]) > 100, "{old:x?}, then {new:x?}");
    assert!(new[0] < 1 << 53, "JavaScript would round {}", new[0]);
}
