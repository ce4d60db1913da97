//! `isolate` and `heal`. Both wait for their effect, so that a script needs no `sleep`.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::TryFutureExt;
use quorate_commands::launcher;

use super::{
    args::Target, dir::ClusterDir, error::ClusterError, groups::Groups, local::LocalCluster, node::LocalNode,
    report,
};

/// How long the nodes have to react to a change of their links.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Cuts the links between a group of nodes and the others. Other nodes that are isolated already stay so.
pub(super) async fn isolate(dir: &ClusterDir, targets: &[Target]) -> Result<Vec<LocalNode>, ClusterError> {
    let _lock = dir.lock().await?;
    let cluster = LocalCluster::open(dir)?;

    let mut nodes = Vec::new();
    let mut group = BTreeSet::new();
    for target in targets {
        let node = cluster.node(*target).await?;
        node.daemon.running()?;
        if !group.insert(node.id) {
            return Err(ClusterError::NamedTwice(node.id));
        }
        nodes.push(node);
    }
    if group.len() == usize::from(cluster.settings.nodes) {
        return Err(ClusterError::NoOtherSide(cluster.settings.nodes));
    }

    let mut groups = dir.relay().groups();
    groups.isolate(&group);
    dir.relay().separate(&groups).await?;
    settle(|| check_split(&cluster)).await;
    Ok(nodes)
}

/// Checks that every minority refuses writes at once, and that a majority has a leader if it can elect one.
async fn check_split(cluster: &LocalCluster) -> Result<(), String> {
    for node in cluster.awake_nodes() {
        match cluster.status(&node).await {
            // Without a login, nothing more can be learned.
            Err(error) if error.refusal().is_some() => return Ok(()),
            Ok(status) if status.leader_id != 0 && cluster.is_in_minority(node.id) => {
                return Err(format!("member {} still reports a leader", node.id));
            }
            _ => {}
        }
    }

    if cluster.has_quorum() && cluster.leader().await.is_none() {
        return Err("there is no leader".into());
    }
    Ok(())
}

/// Restores all links. If a quorum is running, waits for the nodes that were cut off from it to catch up.
pub(super) async fn heal(dir: &ClusterDir) -> Result<(), ClusterError> {
    let _lock = dir.lock().await?;
    let cluster = LocalCluster::open(dir)?;
    let mut behind = Vec::new();
    if !dir.relay().groups().is_whole() {
        behind.extend(cluster.awake_nodes().into_iter().filter(|node| !cluster.reaches_quorum(node)));
        dir.relay().separate(&Groups::default()).await?;
    }
    for node in cluster.stopped_nodes() {
        report::warn(ClusterError::NotRunning(node.daemon.name));
    }

    if cluster.has_quorum() {
        for node in &behind {
            let began = Instant::now();
            let probe = || cluster.probe(node, began.elapsed());
            settle(|| probe().map_err(|error| format!("member {}: {error}", node.id))).await;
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
