//! Tests of the memory limit for the key index.

use quorate_client::api::LeaseApi;
use quorate_types::{Delete, Grant};

use super::*;

#[tokio::test]
async fn a_full_index_refuses_puts_until_keys_are_deleted_and_compacted() {
    let cluster =
        Cluster::start(1, |config| (config.index_bytes_max, config.history_kept) = (1024, SOON * 100)).await;
    let node = &cluster.nodes[0];
    let large = Put { key: vec![b'k'; 2000].into(), ..put("k") };
    node.put_with(large, within(SOON)).await.expect("the index is empty");
    let refused = node.put_with(put("k"), within(SOON)).await.map(drop);
    assert_eq!(refused, Err(Error::TooLarge { what: "index_bytes_max".into(), limit: 1024, actual: 2088 }));

    node.grant(Grant { id: 0, ttl: SOON, session: true }, within(SOON)).await.expect("sessions still open");
    let delete = Delete { keys: KeyRange::all(), prev_kv: false };
    let deleted = node.delete_with(delete, within(SOON)).await.expect("deletes succeed");
    KvApi::compact(node, deleted.header.revision, within(SOON)).await.expect("compaction succeeds");
    eventually("the index is compacted", || (node.index_bytes() == 0).then_some(())).await;
    node.put_with(put("k"), within(SOON)).await.expect("puts succeed again");
}

/// Puts a key of 1,000 bytes, and retries as a client does.
async fn put_long_key(node: &Node, number: u32) -> Result<(), Error> {
    loop {
        match node.put_with(Put { key: format!("{number:01000}").into(), ..put("k") }, within(SOON)).await {
            Err(Error::Overloaded { retry_after, .. }) => tokio::time::sleep(retry_after).await,
            answer => return answer.map(drop),
        }
    }
}

#[tokio::test]
async fn history_is_discarded_and_only_keys_fill_the_index() {
    let cluster = Cluster::start(1, |config| {
        (config.index_bytes_max, config.history_kept_min) = (32 << 10, Some(Duration::ZERO))
    })
    .await;
    let node = &cluster.nodes[0];
    for number in 0..200 {
        put_long_key(node, number).await.expect("the store is empty");
        node.delete_with(Delete { keys: KeyRange::all(), prev_kv: false }, within(SOON)).await.unwrap();
    }
    assert!(node.measures().early_compactions.load(Ordering::Relaxed) > 0);
    for number in 0..45 {
        if let Err(error) = put_long_key(node, number).await {
            return assert!(number > 28 && matches!(error, Error::TooLarge { .. }), "key {number}: {error}");
        }
    }
    panic!("the index has no limit");
}

#[tokio::test]
async fn a_restarted_member_keeps_to_the_limit_of_a_voter_that_is_down() {
    let limit_of = |config: &Config| if config.id == 1 { 1 << 20 } else { 8 << 20 };
    let mut cluster = Cluster::start(3, |config| config.index_bytes_max = limit_of(config)).await;
    let recorded = || cluster.nodes[2].inner.identity.identity()?.smallest_voter;
    eventually("member 3 has probed member 1", recorded).await;
    cluster.nodes[0].shutdown().await.expect("a graceful shutdown");
    cluster.restart(|_| ()).await;
    let status = cluster.nodes[2].status().await;
    assert_eq!((status.index_limited_by, status.index_bytes_max), (1, 1 << 20));
}
