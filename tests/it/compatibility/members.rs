//! Runs members on data directories that can be moved to another machine.
//!
//! A data directory holds the addresses of all members. These are placeholders with port 0, and each run
//! chooses free ports with `--listen-peer`, `--listen-client` and `--peer-dial`. Replicas cannot use placeholders,
//! so each run moves them to new addresses.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use quorate::{Client, ClientBuilder, NodeId};
use quorate_commands::launcher::Process;
use rustix::process::Signal;
use tempfile::TempDir;

use super::release::{DataSet, REPLICAS, Release, files};
use crate::support::{SOON, cli, eventually, ports};

/// The members of a [`DataSet`]. Dropping this kills them.
pub struct Members {
    program: PathBuf,
    set: DataSet,
    dir: TempDir,
    /// Apart from `dir`, so that no recorded release contains a log.
    logs: TempDir,
    /// The peer and the client address of each member.
    addrs: BTreeMap<NodeId, [String; 2]>,
    running: BTreeMap<NodeId, Process>,
}

impl Members {
    /// Prepares to run `program` on the data directories in `dir`.
    pub fn new(program: PathBuf, set: DataSet, dir: TempDir) -> Members {
        let addrs = (1..=set.members).map(|id| (id, [ports::free_addr(), ports::free_addr()])).collect();
        Members { program, set, dir, logs: tempfile::tempdir().unwrap(), addrs, running: BTreeMap::new() }
    }

    /// Prepares to run this build on a copy of what a release has stored.
    pub fn of(release: &Release, set: DataSet) -> Members {
        Members::new(cli::binary(), set, release.unpack(set))
    }

    /// Gives the peer ports another loopback address.
    pub fn with_peers_on(mut self, host: &str) -> Members {
        self.addrs.values_mut().for_each(|[peer, _]| *peer = peer.replace("127.0.0.1", host));
        self
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.addrs.keys().copied().collect()
    }

    pub fn root(&self) -> &Path {
        self.dir.path()
    }

    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        self.root().join(id.to_string())
    }

    pub fn snapshot(&self, id: NodeId) -> Option<PathBuf> {
        files(&self.data_dir(id).join("snapshots"), "snapshot").pop()
    }

    /// Returns the first member that has a snapshot, or the first that has none.
    pub fn find(&self, has_snapshot: bool) -> NodeId {
        self.ids().into_iter().find(|id| self.snapshot(*id).is_some() == has_snapshot).expect("such a member")
    }

    pub fn peer_addr(&self, id: NodeId) -> &str {
        &self.addrs[&id][0]
    }

    pub fn client_addr(&self, id: NodeId) -> &str {
        &self.addrs[&id][1]
    }

    /// A client of one member. It opens no session, which would change the data.
    pub fn client(&self, id: NodeId) -> Client {
        ClientBuilder::new([self.client_addr(id)]).sessions(false).timeout(SOON).build().unwrap()
    }

    /// Returns a command of the program that takes a member's configuration: `serve` or `restore`.
    pub fn command(&self, name: &str, id: NodeId) -> Command {
        let mut command = cli::isolated(Command::new(&self.program));
        command.args([name, "--log-store", self.set.log_store]);
        command.args(["--listen-peer", self.peer_addr(id), "--listen-client", self.client_addr(id)]);
        command.args(["--election-timeout-min", "700ms", "--election-timeout-max", "1s"]);
        if self.set.name == REPLICAS.name {
            let peers: Vec<_> = self.ids().into_iter().map(|id| self.peer_addr(id)).collect();
            command.args(["--peers", &peers.join(","), "--advertise-peer", self.peer_addr(id)]);
        } else {
            command.args(["--id", &id.to_string()]);
            for id in self.ids() {
                command.args(["--member", &format!("{id}=127.0.0.{id}:0")]);
                command.args(["--peer-dial", &format!("{id}={}", self.peer_addr(id))]);
            }
        }
        // The recorded history must not be compacted, however old it is.
        command.env("QUORATE_HISTORY_KEPT", "0s").arg("--data-dir").arg(self.data_dir(id));
        command
    }

    /// Runs `quorate recover` on the data of a stopped member.
    pub fn recover(&self, id: NodeId) -> cli::Done {
        cli::run(&["recover", "--yes", "--data-dir", self.data_dir(id).to_str().unwrap()])
    }

    pub fn launch(&mut self, id: NodeId, flags: &[&str]) {
        let mut command = self.command("serve", id);
        command.args(flags);
        fs::create_dir_all(self.log_dir(id)).unwrap();
        let child = Process::start(command, &self.log_dir(id)).unwrap();
        assert!(self.running.insert(id, child).is_none(), "member {id} was running");
    }

    /// Starts all members, and waits until each answers a linearizable read.
    pub async fn start(&mut self, flags: &[&str]) {
        self.ids().into_iter().for_each(|id| self.launch(id, flags));
        self.wait_until_all_answer().await;
    }

    pub async fn wait_until_all_answer(&self) {
        for id in self.ids() {
            let node = crate::support::node::NodeClient::new(self.client_addr(id));
            eventually(&format!("member {id} is ready"), SOON, async || {
                let exit = self.running[&id].ended();
                assert_eq!(exit, None, "member {id} has exited");
                node.get("ready-probe", Default::default()).await.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Sends a signal to a member, and waits until it has exited.
    pub fn end(&mut self, id: NodeId, with: Signal) {
        let child = self.running.remove(&id).expect("a running member");
        child.signal(with);
        child.wait(SOON).expect("the member exits");
    }

    pub fn kill_all(&mut self) {
        self.running.clear();
    }

    /// What a member has logged in all of its runs.
    pub fn log(&self, id: NodeId) -> String {
        fs::read_to_string(self.log_dir(id).join("log")).unwrap_or_default()
    }

    fn log_dir(&self, id: NodeId) -> PathBuf {
        self.logs.path().join(id.to_string())
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.kill_all();
        if thread::panicking() {
            self.ids().into_iter().for_each(|id| eprintln!("--- the log of member {id}\n{}", self.log(id)));
        }
    }
}
