//! A call that returns to its entry in a lock's queue keeps its place and gets the lock, whatever is full.

use std::time::Duration;

use quorate::{Access, AuthApi, AuthChange, CallOptions, Client, Error, KeyRange, LeaseApi, Permission};
use quorate_client::recipes::lock;

use super::calls::{Api, call, grant, is_granted, queue_is};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    http,
    load::connect,
};

const TTL: Duration = Duration::from_secs(600);

/// The ids of two HTTP requests for the lock.
const WAITER: &str = "the id of the waiter";
const NEWCOMER: &str = "the id of a newcomer";

/// Starts a member on which lease 1 holds the lock, and the HTTP request [`WAITER`] is next.
async fn held_lock() -> (Cluster, Client) {
    let flags = ["--index-bytes-max", "64KiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let client = connect(&cluster);
    grant(&client, 1, TTL).await;

    assert!(is_granted(call(&cluster, 1, Api::Native, 1)).await);
    expect_over_http(&cluster, WAITER, "busy").await;
    (cluster, client)
}

async fn expect_over_http(cluster: &Cluster, id: &str, expected: &str) {
    let body = format!(r#"{{"id": "{id}", "ttl_ms": 600000}}"#);
    let (_, response) = http::send(cluster.client_addr(1), "POST", "/v1/locks/job", &body).await.unwrap();
    assert!(response.contains(expected), "{id}: {response}");
}

/// Fills the memory for leases, which holds the roles too. Huge permissions do that with a few writes.
async fn fill_leases(client: &Client) {
    for number in 0.. {
        let role = format!("role-{number}");
        let permission = Permission::new(Access::Read, KeyRange::prefix(vec![b'k'; 500_000]));
        let changes =
            [AuthChange::AddRole { role: role.clone() }, AuthChange::GrantPermission { role, permission }];
        for change in changes {
            match client.change_auth(change, patiently()).await {
                Ok(_) => {}
                Err(Error::TooLarge { what, .. }) if what == "the memory for leases" => return,
                Err(error) => panic!("{error}"),
            }
        }
    }
}

async fn fill_index(client: &Client) {
    client.put(vec![b'k'; 100_000], "").timeout(SOON).await.unwrap();
}

fn patiently() -> CallOptions {
    CallOptions { timeout: Some(SOON), ..CallOptions::default() }
}

async fn waiters_return_after(fill: impl AsyncFnOnce(&Client)) {
    let (cluster, client) = held_lock().await;
    let queue = lock::inspect(&client, &"job".into(), patiently()).await.unwrap();
    let of_http = queue.entries[1].kv.lease;
    for lease in 2..=4 {
        grant(&client, lease, TTL).await;
    }
    let _native = call(&cluster, 1, Api::Native, 2);
    queue_is(&client, &[1, of_http, 2]).await;
    let _etcd = call(&cluster, 1, Api::Etcd, 3);
    let places = queue_is(&client, &[1, of_http, 2, 3]).await;

    fill(&client).await;
    expect_over_http(&cluster, NEWCOMER, "too_large").await;
    for api in [Api::Native, Api::Etcd] {
        assert!(!is_granted(call(&cluster, 1, api, 4)).await, "a new entry is refused");
    }

    expect_over_http(&cluster, WAITER, "busy").await;
    let native = call(&cluster, 1, Api::Native, 2);
    let etcd = call(&cluster, 1, Api::Etcd, 3);
    assert_eq!(queue_is(&client, &[1, of_http, 2, 3]).await, places);

    client.revoke(1, patiently()).await.unwrap();
    expect_over_http(&cluster, WAITER, "fencing_token").await;
    client.revoke(of_http, patiently()).await.unwrap();
    assert!(is_granted(native).await);
    client.revoke(2, patiently()).await.unwrap();
    assert!(is_granted(etcd).await);
    assert_eq!(queue_is(&client, &[3]).await, places[3..]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn waiters_return_while_the_memory_for_leases_is_full() {
    waiters_return_after(fill_leases).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn waiters_return_while_the_index_is_full() {
    waiters_return_after(fill_index).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_returns_while_the_disk_is_full() {
    let (mut cluster, client) = held_lock().await;
    cluster.stop(1);
    cluster.launch(1, &["--free-bytes-min", "1000000GiB"]);
    cluster.wait_ready(1).await;

    expect_over_http(&cluster, NEWCOMER, "no_space").await;
    expect_over_http(&cluster, WAITER, "busy").await;

    client.revoke(1, patiently()).await.unwrap();
    expect_over_http(&cluster, WAITER, "fencing_token").await;
}
