//! The lease of a put with a time to live ends when its key leaves it, but never takes another key with it.

use std::time::Duration;

use futures::future::try_join_all;
use quorate::{CallOptions, Error, LeaseApi, LeaseId, Node, Op, Put};
use tokio::time::sleep;

use crate::support::{NEVER, SOON, embedded, eventually};

/// Puts a key with a time to live, deletes it, and returns its lease.
async fn vacate(node: &Node, key: String) -> Result<LeaseId, Error> {
    node.put(key.clone(), "").ttl(NEVER).await?;
    Ok(node.delete(key).prev_kv().await?.result.prev_kvs[0].lease)
}

/// Waits until the leader has ended the leases that are vacant by now.
async fn await_early_ends(node: &Node) -> Result<(), Error> {
    for _ in 0..2 {
        // A new leader notices a vacated lease only once it tracks the deadlines, which this call waits for.
        node.put("last", "").ttl(NEVER).await?;
        let lease = node.get("last").await?.kv.expect("the key").lease;
        let remaining = async || node.time_to_live(lease, None, CallOptions::default()).await;
        eventually("the leader knows the lease", SOON, async || remaining().await.map_err(|e| e.to_string()))
            .await;
        node.delete("last").await?;
        eventually("the lease ends", SOON, async || match remaining().await {
            Err(Error::LeaseNotFound(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    }
    Ok(())
}

/// Puts a key on a vacated lease after `delay`. Returns the key and its lease if the put is acknowledged.
async fn move_in(node: &Node, number: u64, delay: Duration) -> Result<Option<(String, LeaseId)>, Error> {
    let (lease, key) = (vacate(node, format!("old/{number}")).await?, format!("new/{number}"));
    sleep(delay).await;
    let put = Op::Put(Put { key: key.clone().into(), lease, ..Put::default() });
    let written = match number % 2 {
        0 => node.put(key.clone(), "").lease(lease).await.map(drop),
        _ => node.txn().then(put).await.map(drop),
    };
    match written {
        Err(Error::LeaseNotFound(_)) => Ok(None),
        written => written.map(|()| Some((key, lease))),
    }
}

async fn assert_alive(node: &Node, keys: &[(String, LeaseId)]) -> Result<(), Error> {
    await_early_ends(node).await?;
    for (key, lease) in keys {
        assert!(node.get(key.clone()).await?.kv.is_some(), "{key} was acknowledged, and is gone");
        assert!(node.time_to_live(*lease, None, CallOptions::default()).await?.remaining > NEVER / 2);
    }
    Ok(())
}

/// The delays span the leader's interval between two expiries, so puts arrive before, during and after one.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_put_on_a_vacated_lease_is_refused_or_lives_for_the_time_to_live() -> Result<(), Error> {
    let mut cluster = embedded::start(3).await?;
    let (nodes, mut acknowledged) = (cluster.nodes(), Vec::new());
    for round in 0..8 {
        let put = |n: u64| move_in(&nodes[n as usize % 3], round * 30 + n, Duration::from_millis(n * 2));
        acknowledged.extend(try_join_all((0..30).map(put)).await?.into_iter().flatten());
    }
    assert!(!acknowledged.is_empty(), "every put came too late");
    assert_alive(&nodes[0], &acknowledged).await?;

    let leader = cluster.leader().await?.id();
    cluster.stop(leader).await?;
    assert_alive(&cluster.leader().await?, &acknowledged).await
}
