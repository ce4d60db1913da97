//! `isolate` and `heal`. Both wait for their effect, so that a script needs no `sleep`.

use std::{collections::BTreeSet, time::Duration};

use futures::TryFutureExt;
use quorate_commands::launcher;

use super::{
    args::Target, dir::ClusterDir, error::ClusterError, local::LocalCluster, node::LocalNode, report,
};

/// How long the nodes have to react to a change of their links.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Cuts the links between a node and the others. Nodes that are isolated already stay so.
pub(super) async fn isolate(dir: &ClusterDir, target: Target) -> Result<LocalNode, ClusterError> {
    let _lock = dir.lock().await?;
    let cluster = LocalCluster::open(dir)?;
    let node = cluster.node(target).await?;
    node.daemon.running()?;
    let mut isolated = dir.relay().isolated();
    isolated.insert(node.id);
    dir.relay().isolate(&isolated).await?;
    settle(|| check_replaced(&cluster, &node)).await;
    Ok(node)
}

/// Checks that an isolated node refuses writes at once, and that the others have a leader if they can elect one.
async fn check_replaced(cluster: &LocalCluster, node: &LocalNode) -> Result<(), String> {
    match cluster.status(node).await {
        // Without a login, nothing more can be learned.
        Err(error) if error.refusal().is_some() => Ok(()),
        Ok(status) if status.leader_id != 0 => Err(format!("member {} still reports a leader", node.id)),
        _ if cluster.has_quorum() && cluster.leader().await.is_none() => Err("there is no leader".into()),
        _ => Ok(()),
    }
}

/// Restores all links. If a quorum is running, waits for the nodes that were isolated to catch up.
pub(super) async fn heal(dir: &ClusterDir) -> Result<(), ClusterError> {
    let _lock = dir.lock().await?;
    let (cluster, isolated) = (LocalCluster::open(dir)?, dir.relay().isolated());
    if !isolated.is_empty() {
        dir.relay().isolate(&BTreeSet::new()).await?;
    }
    for node in cluster.stopped_nodes() {
        report::warn(ClusterError::NotRunning(node.daemon.name));
    }

    if cluster.has_quorum() {
        for node in cluster.awake_nodes().iter().filter(|node| isolated.contains(&node.id)) {
            settle(|| cluster.probe(node).map_err(|error| format!("member {}: {error}", node.id))).await;
        }
    }
    Ok(())
}

/// Repeats `check` until it succeeds. A timeout is only a warning, because the links have changed all the same.
async fn settle<F: Future<Output = Result<(), String>>>(check: impl Fn() -> F) {
    if let Err(why) = launcher::wait_ready(&[], SETTLE_TIMEOUT, check).await {
        report::warn(format!("the cluster has not settled after {SETTLE_TIMEOUT:?}: {why}"));
    }
}
