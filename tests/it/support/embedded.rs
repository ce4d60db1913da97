//! Starts members in the test's own process, with timeouts that a slow or busy machine does not reach.

use std::{path::Path, sync::Arc, time::Duration};

use futures::future::try_join_all;
use quorate::{
    Client, ClientBuilder, Config, Error, LogStoreKind, MemberAddr, Node, node::Disks, testing::Cluster,
};
use quorate_client::env::Env;

use super::{NEVER, SOON};

pub async fn start(size: usize) -> Result<Cluster, Error> {
    start_with(size, |_| ()).await
}

pub async fn start_with(size: usize, mut configure: impl FnMut(&mut Config)) -> Result<Cluster, Error> {
    Cluster::start_with(size, |config| {
        (config.default_timeout, config.shutdown_timeout) = (SOON, SOON);
        configure(config);
    })
    .await
}

/// Configures the only member of a cluster.
pub fn alone(dir: &Path, peer: &str) -> Config {
    let members = [(1, MemberAddr { peer: peer.to_owned(), client: String::new() })].into();
    Config { members, default_timeout: SOON, shutdown_timeout: SOON, ..Config::standalone(dir) }
}

pub fn client(cluster: &Cluster) -> Client {
    ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().expect("a client")
}

/// Lets the leader of a [`Cluster`] survive a stall of seconds. The first election can take as long.
pub fn stable_leader(config: &mut Config) {
    config.election_timeout_max = Duration::from_secs(3);
}

/// Makes the leader change only by a handover. The first leader must come from [`elect`].
pub fn no_elections(config: &mut Config) {
    (config.election_timeout_min, config.election_timeout_max) = (NEVER, NEVER * 2);
}

/// Keeps a slow disk out of a test that restarts no member.
pub fn memory_log(config: &mut Config) {
    config.log_store = LogStoreKind::Memory;
}

/// Neither a slow disk nor an election delays a request.
pub fn quick_and_stable(config: &mut Config) {
    memory_log(config);
    no_elections(config);
}

/// Starts the members of a new cluster on the test's runtime. Does not wait for a leader.
pub async fn start_nodes(env: &Env, configs: impl Iterator<Item = Config>) -> Vec<Node> {
    let starting = configs.map(|config| Node::start_on(Arc::new(Disks), env.clone(), config));
    try_join_all(starting).await.expect("a new cluster")
}

/// Makes the founder of a new cluster campaign, unless it leads. Its first campaign can come before its peers run.
pub async fn elect(founder: &Node) {
    founder.campaign_without_pre_vote().await;
}
