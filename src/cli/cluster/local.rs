//! A cluster that exists in a directory, whether or not its nodes are running.

use std::{env, path::Path, process::Command, time::Duration};

use futures::future::join_all;
use quorate_client::{Client, ClientBuilder, TlsFiles, pb::v1::StatusResponse};
use quorate_commands::launcher::{Bootstrap, Certificates};
use quorate_config::{Config, machine};
use quorate_types::{CallOptions, Error, NodeId};
use tokio::time::{Instant, sleep};

use super::{
    POLL_INTERVAL, args::Target, dir::ClusterDir, error::ClusterError, node::LocalNode, settings::Settings,
};

/// How long a node has to answer a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a command that names the leader waits for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct LocalCluster {
    pub dir: ClusterDir,
    pub settings: Settings,
}

impl LocalCluster {
    /// Returns the cluster in `dir`, if there is one.
    pub fn find(dir: &ClusterDir) -> Result<Option<LocalCluster>, ClusterError> {
        Ok(dir.settings()?.map(|settings| LocalCluster { dir: dir.clone(), settings }))
    }

    /// Like [`LocalCluster::find`], but also returns a cluster of which only the processes are left.
    pub fn find_even_if_deleted(dir: &ClusterDir) -> Result<Option<LocalCluster>, ClusterError> {
        Ok(LocalCluster::find(dir)?.or_else(|| Some(dir.any_cluster()).filter(LocalCluster::is_running)))
    }

    pub fn open(dir: &ClusterDir) -> Result<LocalCluster, ClusterError> {
        LocalCluster::find(dir)?.ok_or_else(|| ClusterError::NoCluster(dir.path().to_owned()))
    }

    pub fn nodes(&self) -> Vec<LocalNode> {
        self.settings.ids().map(|id| LocalNode::new(self.dir.path(), id, self.settings.addrs(id))).collect()
    }

    /// Returns the node that the user means.
    pub async fn node(&self, target: Target) -> Result<LocalNode, ClusterError> {
        let id = match target {
            Target::Node(id) => id,
            Target::Leader => self.wait_for_leader().await?,
        };
        let node = self.nodes().into_iter().find(|node| node.id == id);
        node.ok_or(ClusterError::NoSuchNode { id, nodes: self.settings.nodes })
    }

    /// Whether any node is running or paused.
    pub fn is_running(&self) -> bool {
        self.nodes().iter().any(|node| node.daemon.process().is_some())
    }

    /// Stops all nodes at the same time, and then the relay.
    pub async fn stop(&self) -> Result<(), ClusterError> {
        let stopped = join_all(self.nodes().iter().map(|node| node.daemon.stop())).await;
        stopped.into_iter().chain([self.dir.relay().daemon.stop().await]).collect()
    }

    /// Returns the command that runs a node.
    pub fn serve_command(&self, node: &LocalNode, program: &Path) -> Command {
        let founders = self.settings.ids().map(|id| (id, self.settings.addrs(id)));
        let mut serve = Bootstrap::founder(node.id, founders, &node.dir.data()).serve(Command::new(program));
        serve.args(["--log-store", self.settings.log_store]);
        share_memory(&mut serve, self.settings.ids().count());
        let proxies = self.dir.relay().state().and_then(|mut state| state.peer_dial.remove(&node.id));
        serve.args(proxies.iter().flatten().flat_map(|proxy| ["--peer-dial", proxy]));
        if let Some(certificates) = self.certificates() {
            certificates.add_to(&mut serve);
        }
        serve
    }

    fn certificates(&self) -> Option<Certificates> {
        self.settings.tls.then(|| Certificates::at(self.dir.certs()))
    }

    /// Returns the TLS files for clients, or `None` if connections are not encrypted.
    pub fn client_tls(&self) -> Option<TlsFiles> {
        self.certificates().as_ref().map(Certificates::for_clients)
    }

    /// Checks that a node reports that it is ready, and answers a linearizable read. A node that cannot reach a quorum
    /// only has to answer. With authentication on, a refusal must do: the node has recovered its state, or it would not
    /// know that it must refuse.
    ///
    /// Each request gets as much time as the caller has already waited, so that a slow node passes in the end.
    pub async fn probe(&self, node: &LocalNode, waited: Duration) -> Result<(), Error> {
        let client = self.client(node, waited.max(REQUEST_TIMEOUT))?;

        let check = async {
            let status = client.status(&node.addrs.client, CallOptions::default()).await?;
            if !self.reaches_quorum(node) {
                return Ok(());
            }
            if !status.ready {
                return Err(Error::NotReady("it is running, but has not caught up with a leader".into()));
            }
            client.get("ready-probe").await.map(drop)
        };
        check.await.or_else(|error| if error.refusal().is_some() { Ok(()) } else { Err(error) })
    }

    /// Returns the running node that claims to lead and is not cut off from a majority. Of several, the highest term wins.
    pub async fn leader(&self) -> Option<NodeId> {
        let answers = join_all(self.awake_nodes().iter().map(|node| self.status(node))).await;
        let leaders = answers.into_iter().flatten().filter(|status| status.leader_id == status.id);
        let term = |status: &StatusResponse| status.header.as_ref().map_or(0, |header| header.term);
        leaders.filter(|status| !self.is_in_minority(status.id)).max_by_key(term).map(|status| status.id)
    }

    async fn wait_for_leader(&self) -> Result<NodeId, ClusterError> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while self.is_running() && Instant::now() < deadline {
            if let Some(leader) = self.leader().await {
                return Ok(leader);
            }
            if let Some(refusal) = self.refusal().await {
                return Err(ClusterError::Refused(refusal));
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(ClusterError::NoLeader)
    }

    /// The error with which a node refuses to report its status to this user, if one does.
    async fn refusal(&self) -> Option<Error> {
        let answers = join_all(self.awake_nodes().iter().map(|node| self.status(node))).await;
        answers.into_iter().filter_map(Result::err).find(|error| error.refusal().is_some())
    }

    /// Whether a majority of the nodes is running, not paused, and linked to each other.
    pub fn has_quorum(&self) -> bool {
        let awake = self.awake_nodes();
        awake.iter().any(|node| self.is_majority(node.id, &awake))
    }

    pub fn reaches_quorum(&self, node: &LocalNode) -> bool {
        self.is_majority(node.id, &self.awake_nodes())
    }

    /// Whether a member's group is too small for a quorum, even if all its members run.
    pub fn is_in_minority(&self, id: NodeId) -> bool {
        !self.is_majority(id, &self.nodes())
    }

    /// Whether those of `nodes` that are in the group of member `id` are a majority of the cluster.
    fn is_majority(&self, id: NodeId, nodes: &[LocalNode]) -> bool {
        let groups = self.dir.relay().groups();
        let linked = nodes.iter().filter(|node| groups.are_linked(id, node.id));
        linked.count() > usize::from(self.settings.nodes / 2)
    }

    pub fn stopped_nodes(&self) -> Vec<LocalNode> {
        self.nodes().into_iter().filter(|node| node.daemon.process().is_none()).collect()
    }

    /// Returns the nodes that are running and not paused.
    pub fn awake_nodes(&self) -> Vec<LocalNode> {
        let mut nodes = self.nodes();
        nodes.retain(|node| node.daemon.process().is_some_and(|process| !process.is_stopped));
        nodes
    }

    pub async fn status(&self, node: &LocalNode) -> Result<StatusResponse, Error> {
        self.client(node, REQUEST_TIMEOUT)?.status(&node.addrs.client, CallOptions::default()).await
    }

    fn client(&self, node: &LocalNode, timeout: Duration) -> Result<Client, Error> {
        let client = ClientBuilder::new([&node.addrs.client]).timeout(timeout);
        client.tls(self.client_tls()).credentials(self.dir.credentials.clone()).sessions(false).build()
    }
}

/// Sizes a member for its share of this machine, apart from the settings that the user's variables or file choose.
fn share_memory(serve: &mut Command, members: usize) {
    let mut share = Config::default();
    machine::dedicate(&mut share, machine::memory() / members as u64, |_| false);
    let sizes = [
        ("QUORATE_INDEX_BYTES_MAX", share.index_bytes_max as usize),
        ("QUORATE_VALUE_CACHE_BYTES", share.value_cache_bytes),
        ("QUORATE_CLIENT_BYTES_MAX", share.limits.client_bytes_max.unwrap_or_default()),
    ];
    let is_unset = |name| env::var_os(name).is_none();
    for (name, bytes) in sizes.into_iter().filter(|(name, _)| is_unset(*name) && is_unset("QUORATE_CONFIG")) {
        serve.env(name, bytes.to_string());
    }
}
