//! Transactions with large responses, on members that have little memory for stored responses.

use std::time::Duration;

use futures::future::try_join_all;
use quorate::{Error, Op, Store, testing::Cluster};

use crate::support::embedded;

/// An idle session is closed only after a minute, which frees its responses too.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Starts members whose sessions can store ten copies of the document.
async fn start() -> Result<Cluster, Error> {
    let cluster = embedded::start_with(3, |config| config.index_bytes_max = 8 << 20).await?;
    cluster.node(1).put("document", vec![b'v'; 400_000]).timeout(TIMEOUT).await?;
    Ok(cluster)
}

/// Counts itself in a key's version, and gets this many copies of the document.
async fn count_and_read(store: &impl Store, copies: usize) -> Result<(), Error> {
    let mut txn = store.txn().then(Op::put("count", ""));
    for _ in 0..copies {
        txn = txn.then(Op::get("document"));
    }
    txn.timeout(TIMEOUT).await.map(drop)
}

async fn count(store: &impl Store) -> Result<u64, Error> {
    Ok(store.get("count").timeout(TIMEOUT).await?.kv.map_or(0, |pair| pair.version))
}

#[tokio::test]
async fn an_idle_node_or_client_frees_its_large_response() -> Result<(), Error> {
    let cluster = start().await?;
    let (first, second) = (embedded::client(&cluster), embedded::client(&cluster));

    // Each response leaves no room for the next.
    count_and_read(&cluster.node(1), 6).await?;
    count_and_read(&first, 6).await?;
    count_and_read(&second, 6).await?;

    assert_eq!(count(&first).await?, 3);
    Ok(())
}

#[tokio::test]
async fn a_burst_that_exceeds_the_memory_finishes_and_counts_once() -> Result<(), Error> {
    let cluster = start().await?;
    let clients = [embedded::client(&cluster), embedded::client(&cluster)];
    let node = cluster.node(1);

    let of_clients = (0..24).map(|index| count_and_read(&clients[index % 2], 1));
    let of_node = (0..12).map(|_| count_and_read(&node, 1));
    tokio::try_join!(try_join_all(of_clients), try_join_all(of_node))?;

    assert_eq!(count(&node).await?, 36);
    Ok(())
}
