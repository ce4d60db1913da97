//! The relay: a process with a proxy on each link between two nodes, so that links can be cut and delayed.
//!
//! Commands talk to it through two files in `DIR/relay`, because the path of a socket could be too long. A command
//! writes the groups of nodes to `wanted`, and sends SIGUSR1. The relay cuts the links between them, and confirms that in `state`.

use std::{collections::BTreeMap, fs, io, path::Path, time::Duration};

use quorate_commands::launcher::proxy::{LinkFault, Network};
use quorate_store::atomic_file::{self, ignore_not_found};
use quorate_types::NodeId;
use rustix::process::Signal;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::timeout,
};

use super::{
    daemon::{Daemon, SYSTEM_TIMEOUT, Signature},
    dir::{ClusterDir, cannot},
    error::ClusterError,
    groups::Groups,
    local::LocalCluster,
    until,
};

/// The name of the relay's subcommand and of its directory.
const RELAY: &str = "relay";
pub(super) const WANTED: &str = "wanted";
pub(super) const STATE: &str = "state";

/// How often the relay checks whether any node still needs it.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    /// For each node, its values of `--peer-dial`.
    pub peer_dial: BTreeMap<NodeId, Vec<String>>,
    #[serde(default)]
    groups: Groups,
}

pub(super) struct Relay {
    pub daemon: Daemon,
}

impl Relay {
    pub fn new(cluster_dir: &Path) -> Relay {
        let signature = Signature { command: RELAY, option: "--dir", path: cluster_dir.to_owned() };
        Relay { daemon: Daemon { name: "the relay".into(), dir: cluster_dir.join(RELAY), signature } }
    }

    /// Returns `None` unless the relay is running.
    pub fn state(&self) -> Option<State> {
        self.read(STATE).filter(|_| self.daemon.process().is_some())
    }

    pub fn groups(&self) -> Groups {
        self.state().unwrap_or_default().groups
    }

    /// Starts the relay, and waits until its proxies listen. The caller must have locked the directory.
    pub async fn start(&self, dir: &ClusterDir) -> Result<(), ClusterError> {
        self.forget_state()?;
        self.daemon.launch(dir.own_command(RELAY)?).await?;
        self.wait_for(&Groups::default()).await
    }

    /// Cuts exactly the links between these groups. The caller must have locked the directory.
    pub async fn separate(&self, groups: &Groups) -> Result<(), ClusterError> {
        let process = self.daemon.process().ok_or(ClusterError::NoRelay)?;
        self.write(WANTED, groups)?;
        process.signal(Signal::USR1);
        self.wait_for(groups).await
    }

    async fn wait_for(&self, groups: &Groups) -> Result<(), ClusterError> {
        let is_confirmed = || self.state().is_some_and(|state| state.groups == *groups);
        until(SYSTEM_TIMEOUT, || (is_confirmed() || self.daemon.process().is_none()).then_some(())).await;
        is_confirmed().then_some(()).ok_or_else(|| ClusterError::RelayFailed(self.daemon.dir.join("log")))
    }

    /// Runs the relay in this process, until the last node has ended.
    pub async fn serve(&self, cluster: &LocalCluster) -> Result<(), ClusterError> {
        let mut orders =
            signal(SignalKind::user_defined1()).map_err(ClusterError::io("cannot receive signals"))?;
        let _ = quorate_platform::raise_descriptor_limit();
        let (network, mut state) = listen(cluster).await.map_err(ClusterError::io("cannot listen"))?;
        network.inject(network.between_members(), LinkFault::Delay(cluster.settings.round_trip / 2));
        let mut cut = network.inject([], LinkFault::Cut);
        self.write(STATE, &state)?;
        loop {
            if timeout(IDLE_CHECK_INTERVAL, orders.recv()).await.is_ok() {
                state.groups = self.read(WANTED).unwrap_or_default();
                let mut links = network.between_members();
                links.retain(|(from, to)| !state.groups.are_linked(*from, *to));

                // The relay has one thread, so no traffic passes between these steps.
                network.end(cut);
                cut = network.inject(links, LinkFault::Cut);
                self.write(STATE, &state)?;
            } else if !cluster.is_running() {
                // The command that has locked the directory may be about to start a node.
                let _lock = cluster.dir.lock().await?;
                if !cluster.is_running() {
                    return self.forget_state();
                }
            }
        }
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(&fs::read(self.daemon.dir.join(name)).ok()?).ok()
    }

    fn write(&self, name: &str, value: &impl Serialize) -> Result<(), ClusterError> {
        let (file, json) = (self.daemon.dir.join(name), serde_json::to_vec(value).map_err(io::Error::from));
        json.and_then(|json| atomic_file::write(&file, &json)).map_err(cannot("write", &file))
    }

    fn forget_state(&self) -> Result<(), ClusterError> {
        let file = self.daemon.dir.join(STATE);
        ignore_not_found(fs::remove_file(&file)).map_err(cannot("delete", &file))
    }
}

async fn listen(cluster: &LocalCluster) -> io::Result<(Network, State)> {
    let peers = cluster.nodes().into_iter().map(|node| (node.id, node.addrs.peer)).collect();
    let (network, mut state) = (Network::start(&peers, &BTreeMap::new()).await?, State::default());
    for (from, to) in network.between_members() {
        let proxy = network.peer_addr(from, to).map(|proxy| format!("{to}={proxy}"));
        state.peer_dial.entry(from).or_default().extend(proxy);
    }
    Ok((network, state))
}
