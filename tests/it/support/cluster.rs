//! A cluster of real processes on loopback ports, with its own directory. Members can be killed,
//! paused and restarted. Dropping the cluster kills every process, and prints the tail of each log
//! if the test has failed.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use quorate_commands::launcher::{self, Addrs, Bootstrap, MemberDir, Process};
use quorate_lab::torture::cluster::proxy::Network;
use quorate_types::{Level, NodeId};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{SOON, cli, eventually, node::NodeClient, ports};

/// How many lines from the end of each member's log a failing test prints.
const LOG_TAIL: usize = 40;

/// Options for a test cluster.
#[derive(Clone)]
pub struct Spec {
    /// Number of members. Their ids are 1, 2, ….
    pub members: u64,
    /// The value of `--log-store`.
    pub log_store: &'static str,
    /// Additional flags for every `quorate serve`.
    pub flags: Vec<String>,
    /// Whether peer traffic goes through proxies, which can delay and cut it.
    pub proxied: bool,
    /// The parent of the members' data directories. Default: the cluster's temporary directory.
    pub data_root: Option<PathBuf>,
    /// Each member's open file limit. By default, it is inherited from this process.
    pub open_files: Option<u32>,
}

impl Default for Spec {
    fn default() -> Self {
        Spec {
            members: 3,
            log_store: "wal",
            flags: Vec::new(),
            proxied: false,
            data_root: None,
            open_files: None,
        }
    }
}

impl Spec {
    /// Returns options with which only the caller's own deadline ends a request.
    pub fn without_timeouts() -> Spec {
        let flags = ["--default-timeout", "1h", "--timeout-max", "1h"];
        Spec { flags: flags.map(str::to_owned).to_vec(), ..Spec::default() }
    }

    /// Returns options with longer election timeouts, so that a loaded machine does not cause an election.
    pub fn stable_leader() -> Spec {
        let flags = ["--election-timeout-min", "700ms", "--election-timeout-max", "1s"];
        Spec { flags: flags.map(str::to_owned).to_vec(), ..Spec::default() }
    }

    /// Gives the members a thread pool, which is the default only on machines with four or more processors.
    pub fn with_pool(mut self) -> Spec {
        self.flags.push("--threads=4".to_owned());
        self
    }
}

/// A delay for [`Cluster::start_with_sync_delays`] that outlasts any test.
pub const HANG_MS: &str = "3600000";

/// A member's process, addresses and directory.
struct Member {
    addrs: Addrs,
    dir: MemberDir,
    /// `None` for a founder.
    join: Option<Join>,
    process: Option<Process>,
}

/// How a member joins a running cluster.
struct Join {
    /// The peer address of another member.
    via: String,
    flags: Vec<String>,
}

impl Member {
    /// Chooses ports and a directory for a founder.
    fn prepare(cluster_dir: &Path, id: NodeId) -> Member {
        let addrs = Addrs::new(ports::free_addr(), ports::free_addr());
        Member { addrs, dir: MemberDir::new(cluster_dir, id), join: None, process: None }
    }
}

/// A running cluster. Dropping it kills its processes.
pub struct Cluster {
    spec: Spec,
    members: BTreeMap<NodeId, Member>,
    network: Option<Network>,
    dir: TempDir,
}

impl Cluster {
    /// Starts three members with the default log, and waits until they are ready.
    pub async fn three() -> Cluster {
        Cluster::start(Spec::default()).await
    }

    /// Starts all members and waits until each is ready.
    pub async fn start(spec: Spec) -> Cluster {
        let mut cluster = Cluster::prepare(spec).await;
        cluster.launch_all(&[]);
        cluster.wait_all_ready().await;
        if let Some(network) = &cluster.network {
            assert!(
                network.traffic(&network.between_members()).connections > 0,
                "the members do not connect through the proxies"
            );
        }
        cluster
    }

    /// Starts a cluster. Each member's syncs wait for the milliseconds in the file of `dir` that is named after its id.
    pub async fn start_with_sync_delays(spec: Spec, dir: &Path) -> Cluster {
        let mut cluster = Cluster::prepare(spec).await;
        for id in cluster.ids() {
            let mut command = cluster.serve_command(id, &[]);
            command.env(quorate_common::env::DISK_VARIABLE, dir.join(id.to_string()));
            cluster.spawn(id, command);
        }
        cluster.wait_all_ready().await;
        cluster
    }

    /// Chooses ports and directories without starting any process.
    pub async fn prepare(spec: Spec) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let members: BTreeMap<_, _> =
            (1..=spec.members).map(|id| (id, Member::prepare(dir.path(), id))).collect();
        let network = match spec.proxied {
            true => {
                let peers = members.iter().map(|(id, member)| (*id, member.addrs.peer.clone())).collect();
                Some(Network::start(&peers, &BTreeMap::new()).await.expect("ports for proxies"))
            }
            false => None,
        };
        Cluster { spec, members, network, dir }
    }

    /// The ids of all members, dead or alive.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The ids of the members that the test has started and not stopped.
    pub fn alive(&self) -> Vec<NodeId> {
        self.members.iter().filter(|(_, member)| member.process.is_some()).map(|(id, _)| *id).collect()
    }

    /// The proxies. Panics if the cluster was started without them.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster was started with proxies")
    }

    /// The address on which a member serves clients.
    pub fn client_addr(&self, id: NodeId) -> &str {
        &self.members[&id].addrs.client
    }

    /// The address on which a member serves its peers.
    pub fn peer_addr(&self, id: NodeId) -> &str {
        &self.members[&id].addrs.peer
    }

    /// All client addresses, ordered by id.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.values().map(|member| member.addrs.client.clone()).collect()
    }

    /// A member's data directory.
    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        match &self.spec.data_root {
            Some(root) => root.join(format!("data-{id}")),
            None => self.members[&id].dir.data(),
        }
    }

    /// Copies the contents of a stopped member's data directory to `to`.
    pub fn copy_data(&self, id: NodeId, to: &Path) {
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.data_dir(id).join(".")).arg(to);
        cli::finish(copy).expect(0);
    }

    /// The log output of a member since its first start.
    pub fn log(&self, id: NodeId) -> String {
        self.members[&id].dir.log_since(0)
    }

    /// The process id of a running member.
    pub fn pid(&self, id: NodeId) -> u32 {
        self.process(id).pid()
    }

    /// Peak resident memory of a member's process, in MiB.
    pub fn peak_mib(&self, id: NodeId) -> u64 {
        self.process(id).peak_mib()
    }

    /// A direct connection to a member.
    pub fn node(&self, id: NodeId) -> NodeClient {
        NodeClient::new(self.client_addr(id))
    }

    /// Runs the CLI against all members.
    pub fn cli(&self, arguments: &[&str]) -> cli::Done {
        let endpoints = self.endpoints().join(",");
        cli::run(&[&["--endpoints", &endpoints], arguments].concat())
    }

    /// Runs the CLI against one member.
    pub fn cli_at(&self, id: NodeId, arguments: &[&str]) -> cli::Done {
        cli::run(&[&["--endpoints", self.client_addr(id)], arguments].concat())
    }

    /// The command that starts a member, with additional flags.
    pub fn serve_command(&self, id: NodeId, flags: &[&str]) -> Command {
        self.serve_command_on(&self.data_dir(id), id, flags)
    }

    /// The command that starts a member on another data directory.
    pub fn serve_command_on(&self, data_dir: &Path, id: NodeId, flags: &[&str]) -> Command {
        let program = match self.spec.open_files {
            Some(files) => cli::command_with_open_files(files),
            None => cli::command(),
        };
        let mut command = self.bootstrap(id, data_dir).serve(program);
        command.args(["--log-store", self.spec.log_store]);
        if let Some(join) = self.join_of(id) {
            command.args(&join.flags);
        }
        command.args(&self.spec.flags).args(flags);
        if let Some(network) = &self.network {
            let file = self.dir.path().join(format!("dial_overrides-{id}.toml"));
            fs::write(&file, network.peer_dial_config(id)).expect("a configuration file");
            command.arg("--config").arg(file);
        }
        command
    }

    /// Prepares a member's data directory from a backup. The output is JSON.
    pub fn restore(&self, id: NodeId, backup: &Path) -> cli::Done {
        self.restore_with(id, backup, &[])
    }

    /// Like `restore`, with additional options.
    pub fn restore_with(&self, id: NodeId, backup: &Path, options: &[&str]) -> cli::Done {
        let mut command = cli::command();
        command.args(["restore", "-o", "json"]).arg(backup).args(options);
        command
            .args(self.bootstrap(id, &self.data_dir(id)).flags())
            .args(["--log-store", self.spec.log_store]);
        cli::finish(command)
    }

    /// Starts a new member that joins the cluster through the member `via`, and waits until it is ready.
    /// Panics if the cluster assigns it an id other than `id`.
    pub async fn join(&mut self, id: NodeId, via: NodeId, flags: &[&str]) {
        self.launch_joining(id, via, flags);
        self.wait_ready(id).await;
        let status = self.node(id).status().await.expect("a status");
        assert_eq!(status.id, id, "the cluster assigned a different id");
    }

    /// Like [`join`](Self::join), but does not wait.
    pub fn launch_joining(&mut self, id: NodeId, via: NodeId, flags: &[&str]) {
        self.prepare_joining(id, via, flags);
        self.launch(id, &[]);
    }

    /// Chooses ports and a directory for a member that joins through the member `via`.
    pub fn prepare_joining(&mut self, id: NodeId, via: NodeId, flags: &[&str]) {
        self.insert_joining(id, via, Member::prepare(self.dir.path(), id), flags);
    }

    /// Starts the member `new` as a replacement for the stopped member `old`, with its addresses and directory.
    pub fn replace_in_place(&mut self, old: NodeId, new: NodeId, via: NodeId) {
        let member = self.members.remove(&old).expect("a member of this cluster");
        self.insert_joining(new, via, member, &["--replace", &old.to_string()]);
        self.launch(new, &[]);
    }

    fn insert_joining(&mut self, id: NodeId, via: NodeId, member: Member, flags: &[&str]) {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let join = Some(Join { via: self.peer_addr(via).to_owned(), flags });
        self.members.insert(id, Member { join, ..member });
    }

    /// Reduces a prepared cluster to one founding member.
    pub fn with_only(mut self, id: NodeId) -> Cluster {
        self.members.retain(|other, _| *other == id);
        self
    }

    /// Waits until a member has exited on its own, and returns its exit code.
    pub fn wait_exit(&mut self, id: NodeId) -> Option<i32> {
        let status = self.take_process(id).wait(SOON);
        status.unwrap_or_else(|| panic!("member {id} is still running after {SOON:?}")).code()
    }

    /// Deletes the data of a member that was removed from the cluster, and stops tracking the member.
    pub fn forget(&mut self, id: NodeId) {
        fs::remove_dir_all(self.data_dir(id)).expect("its data");
        self.members.remove(&id).expect("a member of this cluster");
    }

    /// `id` need not be a member, so that tests can pass a wrong one.
    fn bootstrap(&self, id: NodeId, data_dir: &Path) -> Bootstrap {
        if let Some(join) = self.join_of(id) {
            return Bootstrap::joiner(&join.via, &self.members[&id].addrs, data_dir);
        }
        let founders = self.members.iter().filter(|(_, member)| member.join.is_none());
        Bootstrap::founder(id, founders.map(|(id, member)| (*id, member.addrs.clone())), data_dir)
    }

    fn join_of(&self, id: NodeId) -> Option<&Join> {
        self.members.get(&id)?.join.as_ref()
    }

    /// Starts a stopped member with additional flags. Does not wait until it is ready.
    pub fn launch(&mut self, id: NodeId, flags: &[&str]) {
        self.spawn(id, self.serve_command(id, flags));
    }

    /// Starts a stopped member with a different binary.
    pub fn launch_program(&mut self, id: NodeId, program: &Path) {
        let mut command = cli::isolated(Command::new(program));
        command.args(self.serve_command(id, &[]).get_args());
        self.spawn(id, command);
    }

    /// Reorders the addresses of a prepared cluster, so that replicas which bootstrap with `peers` get the same ids.
    pub fn with_sorted_addresses(mut self) -> Cluster {
        let mut sorted: Vec<_> = self.members.values().map(|member| member.addrs.clone()).collect();
        sorted.sort_by(|one, other| one.peer.cmp(&other.peer));
        self.members.values_mut().zip(sorted).for_each(|(member, addrs)| member.addrs = addrs);
        self
    }

    /// Like [`launch_program`](Self::launch_program), with the setting `peers` instead of `id` and `members`.
    pub fn launch_replica(&mut self, id: NodeId, program: &Path) {
        self.spawn(id, self.replica_command(id, program));
    }

    /// The command that starts a member with the setting `peers`.
    pub fn replica_command(&self, id: NodeId, program: &Path) -> Command {
        let peers: Vec<_> = self.ids().into_iter().map(|id| self.peer_addr(id)).collect();
        let mut command = cli::isolated(Command::new(program));
        command.args(["serve", "--peers", &peers.join(","), "--data-dir"]).arg(self.data_dir(id));
        command.args(["--advertise-peer", self.peer_addr(id), "--advertise-client", self.client_addr(id)]);
        command.args(["--log-format", "json", "--log-store", self.spec.log_store]).args(&self.spec.flags);
        command
    }

    pub fn spawn(&mut self, id: NodeId, command: Command) {
        let member = self.member(id);
        assert!(member.process.is_none(), "member {id} is already running");
        member.process = Some(Process::start(command, member.dir.path()).expect("the program starts"));
    }

    /// Starts all stopped members.
    pub fn launch_all(&mut self, flags: &[&str]) {
        for id in self.ids() {
            if self.members[&id].process.is_none() {
                self.launch(id, flags);
            }
        }
    }

    /// Waits until a member answers a linearizable read, and reports that it is ready. Panics at once if its process exits.
    pub async fn wait_ready(&self, id: NodeId) {
        self.wait_ready_within(id, SOON).await;
    }

    /// Like [`Cluster::wait_ready`], for a member that has much data to recover.
    pub async fn wait_ready_within(&self, id: NodeId, limit: Duration) {
        let node = self.node(id).within(Duration::from_secs(2));
        let probe = || async {
            node.get("ready-probe", Level::Linearizable).await.map_err(|error| error.to_string())?;
            let status = node.status().await.map_err(|error| error.to_string())?;
            status.ready.then_some(()).ok_or_else(|| "it reports that it is not ready".to_owned())
        };
        // A test may run the process itself, from `serve_command`.
        let watched = self.members[&id].process.as_ref().map(|process| (id, process));
        if let Err(error) = launcher::wait_ready(watched.as_slice(), limit, probe).await {
            panic!("member {id} did not become ready within {limit:?}: {error}");
        }
    }

    /// Waits until every running member is ready.
    pub async fn wait_all_ready(&self) {
        for id in self.alive() {
            self.wait_ready(id).await;
        }
    }

    /// Waits until a majority of members agrees on a leader, and returns it.
    pub async fn leader(&self) -> NodeId {
        self.leader_other_than(0).await
    }

    /// Like `leader`, but waits for a leader other than `old`.
    pub async fn leader_other_than(&self, old: NodeId) -> NodeId {
        eventually("there is a leader", SOON, async || {
            let mut votes = BTreeMap::<NodeId, usize>::new();
            for id in self.alive() {
                let node = self.node(id).within(Duration::from_secs(1));
                if let Ok(status) = node.status().await {
                    *votes.entry(status.leader_id).or_default() += 1;
                }
            }
            let majority = self.members.len() / 2 + 1;
            let elected = votes.iter().find(|(id, count)| **count >= majority && **id != 0 && **id != old);
            elected.map(|(id, _)| *id).ok_or_else(|| format!("{votes:?}"))
        })
        .await
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, id: NodeId) {
        self.take_process(id).kill().expect("SIGKILL");
    }

    /// Stops a member with SIGTERM, and returns its exit code.
    pub fn stop(&mut self, id: NodeId) -> Option<i32> {
        self.process(id).signal(Signal::TERM);
        self.wait_exit(id)
    }

    /// Freezes a member (SIGSTOP).
    pub fn pause(&self, id: NodeId) {
        self.process(id).signal(Signal::STOP);
    }

    /// Resumes a paused member (SIGCONT).
    pub fn resume(&self, id: NodeId) {
        self.process(id).resume();
    }

    fn process(&self, id: NodeId) -> &Process {
        self.members[&id].process.as_ref().expect("the member is running")
    }

    fn take_process(&mut self, id: NodeId) -> Process {
        self.member(id).process.take().expect("the member is running")
    }

    fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("a member of this cluster")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in self.members.values_mut() {
            member.process = None;
        }
        if thread::panicking() {
            for (id, member) in &self.members {
                eprintln!("--- the end of member {id}'s log\n{}", member.dir.log_tail(LOG_TAIL, 0));
            }
        }
    }
}

/// Sends a signal to a process. Does nothing if the process has already exited.
pub fn signal(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process id");
    let _ = kill_process(pid, signal);
}
