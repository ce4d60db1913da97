//! Invalid input from clients, peers and operators. A running member answers with a clear error and
//! keeps running. A member that cannot start says why.

mod disk;
mod greedy;
mod heavy;
mod lost_log;
mod non_members;
mod requests;
mod start;
mod typed;

use quorate_types::Level;

use crate::support::cluster::{Cluster, Spec};

/// Starts a single-member cluster for tests that need no peers.
async fn one_member() -> Cluster {
    Cluster::start(Spec { members: 1, ..Spec::default() }).await
}

/// Checks that the member still serves writes and reads.
async fn assert_serving(cluster: &Cluster) {
    let node = cluster.node(1);
    node.put("well", "yes").await.expect("a write after the bad input");
    node.get("well", Level::Linearizable).await.expect("a read after the bad input");
}
