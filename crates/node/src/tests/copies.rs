//! Tests of the limit on the stored values that one write copies.

use quorate_client::api::LeaseApi;
use quorate_store::state::{EtcdOp, EtcdPut, EtcdTxn};
use quorate_types::{Grant, Limit, SessionSeq, WriteAnswer};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// Starts members that may copy 300 KiB in one write, because of the smallest one. Returns a follower.
async fn start() -> (Cluster, Node) {
    let cluster = Cluster::start(3, |config| {
        config.index_bytes_max = if config.id == 3 { 2400 << 10 } else { 1 << 30 };
        config.limits.request_bytes_max = 256 << 10;
        config.limits.value_bytes_max = 200 << 10;
    })
    .await;

    let (leader, mut followers) = cluster.roles().await;
    let knows_limit = || (leader.status_now().index_limited_by == 3).then_some(());
    eventually("the leader has probed member 3", knows_limit).await;
    (cluster, followers.remove(0))
}

async fn put_values(node: &Node, kib: usize) {
    for key in KEYS {
        node.put_with(Put { value: vec![1; kib << 10].into(), ..put(key) }, within(SOON)).await.unwrap();
    }
}

/// Copies the values of all keys. Both branches do, but only one counts.
async fn copy(node: &Node, session: Option<SessionSeq>) -> Result<WriteAnswer<()>, Error> {
    let copy = |key| {
        EtcdOp::Put(EtcdPut {
            put: Put { value: "".into(), ..put(key) },
            keep_value: true,
            keep_lease: false,
        })
    };
    let txn =
        EtcdTxn { compares: Vec::new(), then_ops: KEYS.map(copy).into(), else_ops: KEYS.map(copy).into() };
    node.transact_whole(Operation::EtcdTxn(txn), CallOptions { session, ..within(SOON) }, |_| Ok(())).await
}

async fn open_session(node: &Node) -> Option<SessionSeq> {
    let granted = node.grant(Grant { id: 0, ttl: 2 * SOON, session: true }, within(SOON)).await.unwrap();
    Some(SessionSeq { id: granted.result.id, seq: 1, ack_below: 0 })
}

#[tokio::test]
async fn a_write_may_copy_only_what_fits_the_smallest_voter() {
    let (_cluster, node) = start().await;

    for (kib, is_accepted) in [(100, true), (101, false)] {
        put_values(&node, kib).await;
        for session in [None, open_session(&node).await] {
            let expected = if is_accepted { Ok(()) } else { Err(Some(Limit::BytesCopied)) };
            assert_eq!(copy(&node, session).await.map(drop).map_err(|error| error.limit()), expected);
        }
    }
}

#[tokio::test]
async fn a_retry_gets_the_outcome_of_its_first_attempt_even_if_the_values_have_changed() {
    let (_cluster, node) = start().await;
    let (applied, refused) = (open_session(&node).await, open_session(&node).await);

    put_values(&node, 1).await;
    let first = copy(&node, applied).await.unwrap();

    put_values(&node, 150).await;
    let retry = copy(&node, applied).await.unwrap();
    assert!(retry.write.deduplicated && retry.header.revision == first.header.revision);
    assert_eq!(copy(&node, refused).await.unwrap_err().limit(), Some(Limit::BytesCopied));

    // An attempt that arrives after the refusal must not be applied either.
    put_values(&node, 1).await;
    assert!(!copy(&node, refused).await.unwrap_err().maybe_committed());
    assert_eq!(node.get("a").await.unwrap().kv.unwrap().version, 4);
}
