//! Tests of backups that are still running when their member stops.

use futures::TryStreamExt;
use quorate_store::{state::StateMachine, storage::MemoryEngine};
use quorate_types::LogId;

use super::*;

#[tokio::test]
async fn a_backup_that_is_not_read_does_not_outlive_the_shutdown() {
    let mut cluster = Cluster::start(1, |_| ()).await;
    let node = cluster.nodes.remove(0);
    node.put("large", vec![0; 1 << 20]).await.expect("a write");
    let backup = node.backup(Consistency::default(), within(SOON)).await.expect("a backup");
    node.shutdown().await.expect("a graceful shutdown");
    let member = Arc::downgrade(&node.inner);
    drop(node);
    eventually("the member is dropped", || (member.strong_count() == 0).then_some(())).await;
    assert_eq!(backup.parts.try_collect::<Vec<_>>().await.map(drop), Err(Error::ShuttingDown));
}

#[tokio::test]
async fn a_snapshot_is_cancelled_by_the_shutdown() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    node.shutdown().await.expect("a graceful shutdown");
    let state = StateMachine::open(Arc::new(MemoryEngine::default())).expect("a state");
    let cancelled = node.inner.snapshots.write(&state.pin(), LogId::default()).expect_err("no snapshot");
    assert!(cancelled.to_string().contains("no longer needed"), "{cancelled}");
    assert_eq!(
        std::fs::read_dir(node.inner.identity.dir().join("snapshots")).expect("a directory").count(),
        0
    );
}
