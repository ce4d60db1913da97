//! Tests of the memory limit for the key index.

use quorate_client::api::LeaseApi;
use quorate_types::{Delete, Grant};

use super::*;

#[tokio::test]
async fn a_full_index_refuses_puts_until_keys_are_deleted_and_compacted() {
    let cluster = Cluster::start(1, |config| config.index_bytes_max = 1024).await;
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
