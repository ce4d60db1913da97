//! The members of a cluster, all in the test's process.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate::{Config, MemberAddr, Node, node::Disks};
use quorate_common::env::Env;
use quorate_types::{Error, NodeId};
use tempfile::TempDir;

use super::{SOON, embedded, eventually, idle_time, ports};

pub struct Members {
    env: Env,
    configs: BTreeMap<NodeId, Config>,
    nodes: BTreeMap<NodeId, Node>,
    _dir: TempDir,
}

impl Members {
    /// Starts three members, and waits until they are ready.
    pub async fn start(change: impl Fn(&mut Config)) -> Members {
        Members::start_ready(3, change).await
    }

    /// Starts three members, and puts them and the test on [`idle_time`].
    pub async fn on_idle_time(change: impl Fn(&mut Config)) -> Members {
        Members::bootstrap(idle_time::start(), 3, change).await.elected().await
    }

    /// Like [`Members::on_idle_time`], with one member whose log is in memory.
    pub async fn alone_on_idle_time() -> Members {
        Members::bootstrap(idle_time::start(), 1, embedded::memory_log).await.elected().await
    }

    pub async fn start_ready(count: u64, change: impl Fn(&mut Config)) -> Members {
        Members::bootstrap(Env::real(), count, change).await.elected().await
    }

    pub async fn elected(self) -> Members {
        embedded::elect(self.node(1)).await;
        for node in self.nodes.values() {
            self.ready(node.id()).await;
        }
        self
    }

    /// Bootstraps a cluster without waiting until it has a leader.
    pub async fn bootstrap(env: Env, count: u64, change: impl Fn(&mut Config)) -> Members {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let addr = |id| (id, MemberAddr { peer: ports::free_addr(), client: String::new() });
        let addrs: BTreeMap<_, _> = (1..=count).map(addr).collect();
        let config = |id: NodeId| {
            let data_dir = dir.path().join(id.to_string());
            let mut config = Config {
                id,
                data_dir,
                members: addrs.clone(),
                default_timeout: SOON,
                shutdown_timeout: SOON,
                ..Config::default()
            };
            change(&mut config);
            (id, config)
        };
        let configs: BTreeMap<_, _> = addrs.keys().copied().map(config).collect();
        let started = embedded::start_nodes(&env, configs.values().cloned()).await;
        let nodes = started.into_iter().map(|node| (node.id(), node)).collect();
        Members { env, configs, nodes, _dir: dir }
    }

    pub fn config(&self, id: NodeId) -> &Config {
        &self.configs[&id]
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[&id]
    }

    pub async fn ready(&self, id: NodeId) {
        let mut ready = self.node(id).readiness();
        let is_ready = tokio::time::timeout(SOON, ready.wait_for(|ready| *ready)).await;
        is_ready
            .unwrap_or_else(|_| panic!("member {id} is not ready after {SOON:?}"))
            .expect("the member is running");
    }

    /// Stops a member, and returns how long the shutdown took.
    pub async fn stop(&mut self, id: NodeId) -> Duration {
        let node = self.nodes.remove(&id).expect("the member is running");
        let began = tokio::time::Instant::now();
        node.shutdown().await.expect("a graceful shutdown");
        began.elapsed()
    }

    pub async fn stop_all(&mut self) {
        for id in self.configs.keys().copied().collect::<Vec<_>>() {
            self.stop(id).await;
        }
    }

    /// Restarts a member with a changed configuration.
    pub async fn restart(&mut self, id: NodeId, change: impl Fn(&mut Config)) -> Result<(), Error> {
        let mut config = self.configs[&id].clone();
        change(&mut config);
        let node = Node::start_on(Arc::new(Disks), self.env.clone(), config).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    pub async fn put(&self, id: NodeId, key: &'static str) -> Result<(), Error> {
        self.node(id).put(key, "v").await.map(|_| ())
    }

    pub async fn leader(&self) -> NodeId {
        let first = self.nodes.values().next().expect("a member");
        eventually("a leader", SOON, async || first.status().await.leader_id.ok_or("none".to_owned())).await
    }
}
