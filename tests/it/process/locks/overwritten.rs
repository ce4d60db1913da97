//! An overwritten key, as the command line and the member's `Lock` services treat it.

use std::time::Duration;

use quorate::{CallOptions, Client, Error, LeaseApi, LeaseId, recipes::lock};
use rustix::process::Signal;

use super::{
    calls::{Api, call, grant, is_granted, queue_is},
    candidate::{Candidate, NAME, one_member, queue_of},
};
use crate::support::{cluster::Cluster, load::connect};

/// The lease to which the tests move a key.
const OTHER: LeaseId = 99;

async fn member_with_leases() -> (Cluster, Client) {
    let cluster = one_member().await;
    let client = connect(&cluster);
    for lease in [1, 2, 3, OTHER] {
        grant(&client, lease, Duration::from_secs(600)).await;
    }
    (cluster, client)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_with_an_overwritten_key_is_listed_and_frees_the_lock_when_it_ends() {
    let (cluster, client) = member_with_leases().await;
    let script = "echo > began; until [ -e end ]; do sleep 0.02; done";

    // A key without a lease cannot expire, so only the move to another lease stops the command.
    for (lease, code) in [(0, 0), (OTHER, 3)] {
        let mut holder = Candidate::start(&cluster, &["lock", NAME, "--ttl", "1h", "--", "sh", "-c", script]);
        holder.lines("began", 1).await;
        let entry = queue_of(&cluster, 1).await.remove(0);
        client.put("attached", "").lease(entry.lease).await.unwrap();

        holder.signal(Signal::STOP);
        client.put(entry.key, "intruder").lease(lease).await.unwrap();
        cluster.cli(&["lock", NAME, "--wait", "0s", "--", "true"]).expect(1);
        let listed = cluster.cli(&["locks"]).expect(0).stdout;
        assert!(listed.contains("holds") && listed.contains("intruder"), "{listed}");

        holder.signal(Signal::CONT);
        if code == 0 {
            holder.create("end");
        }
        holder.exits_with(code).await;
        cluster.cli(&["lock", "inspect", NAME]).expect(1);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn calls_of_both_apis_wait_for_an_overwritten_key_even_after_its_session_has_ended() {
    for (api, lease) in [(Api::Native, 0), (Api::Native, OTHER), (Api::Etcd, 0), (Api::Etcd, OTHER)] {
        let (cluster, client) = member_with_leases().await;
        assert!(is_granted(call(&cluster, 1, Api::Native, 1)).await);
        let holder = queue_is(&client, &[1]).await.remove(0);
        client.put(holder.owner_key.clone(), "").lease(lease).await.unwrap();
        client.revoke(1, CallOptions::default()).await.unwrap();

        let waiter = call(&cluster, 1, api, 2);
        queue_is(&client, &[lease, 2]).await;
        client.put("data", "").guarded(holder.clone()).await.unwrap();
        assert!(!waiter.is_finished());

        lock::release(&client, holder.clone(), CallOptions::default()).await.unwrap();
        assert!(is_granted(waiter).await);
        assert!(matches!(client.put("data", "").guarded(holder).await, Err(Error::LockLost { .. })));
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_call_with_an_overwritten_key_leaves_the_queue_or_gets_the_lock_on_its_own_lease() {
    for lease in [0, OTHER] {
        let (cluster, client) = member_with_leases().await;
        assert!(is_granted(call(&cluster, 1, Api::Native, 1)).await);
        let cancelled = call(&cluster, 1, Api::Native, 2);
        queue_is(&client, &[1, 2]).await;
        let patient = call(&cluster, 1, Api::Native, 3);
        for waiter in &queue_is(&client, &[1, 2, 3]).await[1..] {
            client.put(waiter.owner_key.clone(), "").lease(lease).await.unwrap();
        }

        drop(cancelled);
        queue_is(&client, &[1, lease]).await;
        client.revoke(1, CallOptions::default()).await.unwrap();
        assert!(is_granted(patient).await);
        queue_is(&client, &[3]).await;
    }
}
