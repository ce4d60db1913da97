//! Starts members in the test's own process, with timeouts that a slow or busy machine does not reach.

use std::{path::Path, sync::Arc, time::Duration};

use futures::future::try_join_all;
use quorate::{
    Client, ClientBuilder, Config, Error, LogStoreKind, MemberAddr, Node, node::Disks, testing::Cluster,
};
use quorate_common::env::Env;

use super::{NEVER, SOON};

pub async fn start(size: usize) -> Result<Cluster, Error> {
    start_with(size, |_| ()).await
}

pub async fn start_with(size: usize, mut configure: impl FnMut(&mut Config)) -> Result<Cluster, Error> {
    Cluster::start_with(size, |config| {
        *config = patient(config.clone());
        if size > 1 {
            few_heartbeats(config);
        }
        configure(config);
    })
    .await
}

/// Lets calls, shutdowns and the leader survive a stall of seconds. Replacing an isolated leader takes 3 to 6 seconds.
pub fn patient(config: Config) -> Config {
    Config {
        default_timeout: SOON,
        shutdown_timeout: SOON,
        election_timeout_max: Duration::from_secs(3),
        ..config
    }
}

/// Configures the only member of a cluster.
pub fn alone(dir: &Path, peer: &str) -> Config {
    let members = [(1, MemberAddr { peer: peer.to_owned(), client: String::new() })].into();
    patient(Config { members, ..Config::standalone(dir) })
}

pub fn client(cluster: &Cluster) -> Client {
    connect(cluster.endpoints())
}

pub fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Client {
    ClientBuilder::new(endpoints).timeout(SOON).build().expect("a client")
}

/// With the defaults, a few idle clusters in an unoptimized build use all the CPU time that a busy machine leaves.
fn few_heartbeats(config: &mut Config) {
    config.heartbeat = Duration::from_millis(200);
    config.election_timeout_min = config.heartbeat * 3;
    config.staleness_interval = config.heartbeat * 2;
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
    founder.member().campaign_without_pre_vote().await;
}
