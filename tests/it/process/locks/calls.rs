//! Calls in which a member waits for a lock on behalf of a client, through both APIs: they exclude each other, a
//! failed one leaves the queue, and its clean-up spares a retry.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use quorate::{
    CallOptions, Client, Error, Grant, Guard, LeaseApi, LeaseId, LockMode, NodeId,
    recipes::{Recipes, lock},
};
use quorate_client::pb::v1::{self, lock_acquire_response::Progress, lock_client::LockClient};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

#[derive(Clone, Copy, Debug)]
pub enum Api {
    Native,
    Etcd,
}

/// A call for the lock `job`. It completes with whether it was granted. Dropping it hangs up.
pub type Call = AbortOnDropHandle<bool>;

pub fn call(cluster: &Cluster, member: NodeId, api: Api, lease: LeaseId) -> Call {
    let (addr, channel) = (cluster.client_addr(member).to_owned(), cluster.node(member).channel());
    AbortOnDropHandle::new(tokio::spawn(async move {
        match api {
            Api::Etcd => {
                let body = format!(r#"{{"name": "am9i", "lease": "{lease}"}}"#);
                http::gateway(&addr, "lock/lock", &body).await.is_ok_and(|(code, _)| code == 200)
            }
            Api::Native => {
                let request =
                    v1::LockAcquireRequest { name: "job".into(), session_id: lease, ..Default::default() };
                let Ok(stream) = LockClient::new(channel).acquire(request).await else { return false };
                let granted = |update: Result<v1::LockAcquireResponse, _>| async move {
                    matches!(update.map(|update| update.progress), Ok(Some(Progress::Granted(_))))
                };
                stream.into_inner().any(granted).await
            }
        }
    }))
}

pub async fn is_granted(call: Call) -> bool {
    timeout(SOON, call).await.expect("the call ends").expect("no panic")
}

pub fn client_of(cluster: &Cluster, member: NodeId) -> Client {
    Client::connect([cluster.client_addr(member)]).expect("an endpoint")
}

pub async fn grant(client: &Client, id: LeaseId, ttl: Duration) {
    client.grant(Grant { id, ttl, session: false }, CallOptions::default()).await.expect("a lease");
}

async fn grant_all(client: &Client, leases: impl IntoIterator<Item = LeaseId>) {
    for id in leases {
        grant(client, id, Duration::from_secs(600)).await;
    }
}

async fn revoke(client: &Client, lease: LeaseId) {
    client.revoke(lease, CallOptions::default()).await.expect("a revocation");
}

/// Waits until the queue of `job` has the entries of these leases, and returns their guards.
pub async fn queue_is(client: &Client, leases: &[LeaseId]) -> Vec<Guard> {
    eventually("the queue has the expected entries", SOON, async || {
        let queue = lock::inspect(client, &"job".into(), CallOptions::default()).await;
        let entries = queue.map_err(|error| error.to_string())?.entries.into_iter().map(|entry| entry.kv);
        let (found, guards): (Vec<_>, Vec<_>) = entries
            .map(|kv| (kv.lease, Guard { owner_key: kv.key, fencing_token: kv.create_revision }))
            .unzip();
        if found == leases { Ok(guards) } else { Err(format!("{found:?} instead of {leases:?}")) }
    })
    .await
}

/// Starts a cluster in which lease 1 holds the lock. Returns it with its leader, a follower, and a client.
async fn held_lock(api: Api) -> (Cluster, NodeId, NodeId, Client) {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let leader = cluster.leader().await;
    let client = client_of(&cluster, leader);
    grant_all(&client, 1..=3).await;
    assert!(is_granted(call(&cluster, leader, api, 1)).await);
    (cluster, leader, leader % 3 + 1, client)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_two_apis_share_one_queue() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = client_of(&cluster, 1);
    grant_all(&client, 1..=3).await;
    assert!(is_granted(call(&cluster, 1, Api::Etcd, 1)).await);
    let mut leaders = client.observe("job", 0).await.expect("an observer");
    let native = call(&cluster, 1, Api::Native, 2);
    queue_is(&client, &[1, 2]).await;
    let etcd = call(&cluster, 1, Api::Etcd, 3);
    let guards = queue_is(&client, &[1, 2, 3]).await;
    let shared = client.lock("job").mode(LockMode::Shared).wait(Duration::from_millis(200)).await;
    assert!(matches!(shared, Err(Error::Deadline { .. })) && !native.is_finished());

    revoke(&client, 1).await;
    assert!(is_granted(native).await && !etcd.is_finished());
    revoke(&client, 2).await;
    assert!(is_granted(etcd).await);
    for lease in 1..=3 {
        let leader = leaders.try_next().await.expect("a change").and_then(|change| change.leader);
        assert_eq!(leader.map(|kv| kv.lease), Some(lease));
    }
    for lost in &guards[..2] {
        let late = client.put("data", "late").guarded(lost.clone()).await.expect_err("the lock is lost");
        let holder = guards[2].fencing_token;
        assert!(matches!(late, Error::LockLost { current_token, .. } if current_token == holder), "{late:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_late_clean_up_of_a_stalled_member_spares_the_grant_of_a_retry() {
    for api in [Api::Native, Api::Etcd] {
        let (cluster, leader, follower, client) = held_lock(api).await;
        let first = call(&cluster, follower, api, 2);
        queue_is(&client, &[1, 2]).await;
        let abandoned = call(&cluster, follower, api, 3);
        queue_is(&client, &[1, 2, 3]).await;
        cluster.pause(follower);
        drop((first, abandoned));
        let retry = call(&cluster, leader, api, 2);
        revoke(&client, 1).await;
        assert!(is_granted(retry).await, "{api:?}");
        cluster.resume(follower);
        // The entry without a retry goes, and the grant stays.
        let guard = queue_is(&client, &[2]).await.remove(0);
        client_of(&cluster, follower).put("data", "v").guarded(guard).await.expect("the lock is held");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_fails_as_its_turn_comes_does_not_hold_the_lock() {
    for api in [Api::Native, Api::Etcd] {
        let (cluster, _, follower, client) = held_lock(api).await;
        // The second call finds the entry of the first.
        let calls = [call(&cluster, follower, api, 2), call(&cluster, follower, api, 2)];
        queue_is(&client, &[1, 2]).await;
        cluster.pause(follower);
        drop(calls);
        revoke(&client, 1).await;
        cluster.resume(follower);
        queue_is(&client, &[]).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_calls_of_a_member_that_dies_or_restarts_leave_the_queue() {
    let (mut cluster, _, follower, client) = held_lock(Api::Etcd).await;
    for restarts in [true, false] {
        let native = call(&cluster, follower, Api::Native, 2);
        queue_is(&client, &[1, 2]).await;
        let etcd = call(&cluster, follower, Api::Etcd, 3);
        queue_is(&client, &[1, 2, 3]).await;
        cluster.kill(follower);
        assert!(!is_granted(native).await && !is_granted(etcd).await);
        if restarts {
            cluster.launch(follower, &[]);
            cluster.wait_ready(follower).await;
        }
        queue_is(&client, &[1]).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_free_lock_takes_one_log_entry() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = client_of(&cluster, 1);
    let index = async || client.put("k", "v").await.expect("a write").write.log_index;
    for api in [Api::Native, Api::Etcd] {
        // The member writes entries of its own from time to time.
        let mut fewest = u64::MAX;
        for lease in 1..=3 {
            grant_all(&client, [lease]).await;
            let before = index().await;
            assert!(is_granted(call(&cluster, 1, api, lease)).await);
            fewest = fewest.min(index().await - before - 1);
            revoke(&client, lease).await;
        }
        assert_eq!(fewest, 1, "{api:?}");
    }
}
