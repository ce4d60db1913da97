//! A cluster of the user's own servers, each on a test host: `--serve`.

use std::{
    collections::BTreeMap, fs, io, net::SocketAddr, path, process::Command, sync::Arc, time::Duration,
};

use quorate_types::NodeId;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{
    Admission, Cluster, Member, Process, READY_TIMEOUT, Spec, Wiring,
    hosts::{Hosts, address},
};
use crate::torture::{TortureError, quote::last_words};

/// The first process of a host. It lasts while any other does, so a server may be a daemon, or a child of a script that a
/// signal has ended.
const INIT: &str = r#"exec 3>&2 2>/dev/null
    (exec /bin/sh -c "$1" 2>&3 3>&-)
    status=$?
    while kill -s 0 -- -1; do sleep 0.1; done
    exit $status"#;

/// A server that forks all the time is signalled at most this often, until no new process is found.
const SIGNAL_ROUNDS_MAX: usize = 10;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How the user's servers are run.
#[derive(Clone, Debug)]
pub(crate) struct ServerCommand {
    /// A command line for the shell.
    pub line: String,
    /// The port on which a server accepts clients.
    pub port: u16,
    /// The `--client-timeout`. A server may take at least this long to start or to stop.
    pub timeout: Duration,
}

pub(super) struct Servers {
    pub command: ServerCommand,
    pub hosts: Arc<Hosts>,
}

impl Servers {
    pub fn endpoint(&self, id: NodeId) -> SocketAddr {
        (address(id), self.command.port).into()
    }

    pub fn is_listening(&self, id: NodeId) -> bool {
        let endpoint = self.endpoint(id);
        let accepts = |own: &SocketAddr| {
            *own == endpoint || (own.ip().is_unspecified() && own.port() == endpoint.port())
        };
        self.hosts.listeners(id).iter().any(accepts)
    }
}

impl Cluster {
    /// Starts the servers, and waits until all listen on their port.
    pub(crate) async fn serve(
        spec: Spec,
        command: ServerCommand,
        group: u32,
        can_lose_power: bool,
    ) -> Result<Cluster, TortureError> {
        let mut members = BTreeMap::new();
        for id in 1..=spec.nodes {
            let member = Member::prepare(&spec, id, Admission::Founder { of: spec.nodes }, can_lose_power)?;
            // Some servers insist on an empty directory.
            let _ = fs::remove_dir(member.dir.data().join("lost+found"));
            members.insert(id, member);
        }

        let homes = Vec::from_iter(members.values().map(|member| member.dir.path()));
        let hosts = Arc::new(Hosts::create(&spec.dir, &homes, group).await?);
        let wiring = Wiring::Hosts(Servers { command, hosts });
        let mut cluster = Cluster { spec, members, wiring, replacements: 0, group };
        for id in cluster.ids() {
            cluster.launch(id)?;
        }
        cluster.wait_listening().await?;
        Ok(cluster)
    }

    pub(super) fn servers(&self) -> Option<&Servers> {
        match &self.wiring {
            Wiring::Hosts(servers) => Some(servers),
            Wiring::Proxies(_) => None,
        }
    }

    /// The test hosts, if the members are the user's servers.
    pub(crate) fn hosts(&self) -> Option<Arc<Hosts>> {
        self.servers().map(|servers| servers.hosts.clone())
    }

    /// Returns how long a member may take to start or to stop. The user can raise the `usual` time for their servers.
    pub(crate) fn patience(&self, usual: Duration) -> Duration {
        self.servers().map_or(usual, |servers| servers.command.timeout.max(usual))
    }

    pub(super) fn server_command(&self, id: NodeId, servers: &Servers) -> io::Result<Command> {
        let mut command = servers.hosts.boot(id, "/bin/sh");
        command.args(["-c", INIT, "sh", &servers.command.line]);
        self.with_variables(command, id)
    }

    /// Returns a command that runs a `line` for the shell on the host of a running server.
    pub(crate) fn beside_server(&self, id: NodeId, line: &str) -> io::Result<Command> {
        let init = self.process(id).and_then(|host| family_of(host).into_iter().nth(1));
        let (Some(servers), Some(init)) = (self.servers(), init) else {
            return Err(io::Error::other(format!("member {id} is not running")));
        };

        let mut command = servers.hosts.enter(id, init.pid, "/bin/sh");
        command.args(["-c", line]);
        self.with_variables(command, id)
    }

    fn with_variables(&self, mut command: Command, id: NodeId) -> io::Result<Command> {
        let addresses = Vec::from_iter(self.ids().into_iter().map(|id| address(id).to_string()));

        command.env("TORTURE_ID", id.to_string());
        command.env("TORTURE_ADDRESS", address(id).to_string());
        command.env("TORTURE_ADDRESSES", addresses.join(" "));
        command.env("TORTURE_DIR", path::absolute(self.data_dir(id))?);
        Ok(command)
    }

    async fn wait_listening(&self) -> Result<(), TortureError> {
        let Some(servers) = self.servers() else { return Ok(()) };
        let patience = self.patience(READY_TIMEOUT);
        let deadline = Instant::now() + patience;

        loop {
            for id in self.ids() {
                if let Some(status) = self.process(id).and_then(Process::ended) {
                    return Err(TortureError::Broken(format!(
                        "{}. --serve takes a shell command that runs one server, on a test host without internet",
                        self.describe_exit(id, &status.to_string())
                    )));
                }
            }

            let Some(id) = self.ids().into_iter().find(|id| !servers.is_listening(*id)) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let why = self.not_listening(id, servers);
                return Err(TortureError::Broken(format!("after {patience:?}, {why}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes each of the user's servers that runs, but does not listen on its port.
    pub(crate) fn deaf_servers(&self) -> Vec<String> {
        let Some(servers) = self.servers() else { return Vec::new() };
        let deaf = self.ids().into_iter().filter(|id| self.is_alive(*id) && !servers.is_listening(*id));
        deaf.map(|id| self.not_listening(id, servers)).collect()
    }

    fn not_listening(&self, id: NodeId, servers: &Servers) -> String {
        let others = Vec::from_iter(servers.hosts.listeners(id).iter().map(SocketAddr::to_string));
        let instead =
            if others.is_empty() { String::new() } else { format!(", but on {}", others.join(", ")) };

        format!(
            "member {id} does not listen on {}{instead}: check --port, and let it listen on \
             $TORTURE_ADDRESS or 0.0.0.0. If it needs longer to start, raise --client-timeout; see {}",
            servers.endpoint(id),
            self.dir(id).log().display()
        )
    }

    /// Says that a server has exited on its own, and quotes its log.
    pub(crate) fn describe_exit(&self, id: NodeId, status: &str) -> String {
        let log = self.dir(id).log();
        format!("member {id} exited on its own ({status}){}; see {}", last_words(&log), log.display())
    }
}

/// Sends a signal to all processes of a server. A process group would miss some, such as PostgreSQL's. Returns whether
/// there was any.
pub(super) fn signal_all(host: &Process, signal: Signal) -> bool {
    let mut signalled = Vec::new();
    // SIGTERM must spare the helpers that a server starts in order to shut down.
    let rounds = if signal == Signal::TERM { 1 } else { SIGNAL_ROUNDS_MAX };

    for _ in 0..rounds {
        let mut found = Vec::from_iter(family_of(host).into_iter().skip(2));
        found.retain(|process| !signalled.contains(&process.pid));
        if found.is_empty() {
            break;
        }

        for process in found {
            process.signal(signal);
            signalled.push(process.pid);
        }
    }
    !signalled.is_empty()
}

/// Returns a host's processes, parents first: `unshare`, its [`INIT`], and those of the server.
fn family_of(host: &Process) -> Vec<quorate_platform::Process> {
    // The id of a process that has ended may belong to another by now.
    let Some(unshare) = quorate_platform::Process::find(host.pid()).filter(|_| host.is_alive()) else {
        return Vec::new();
    };

    let all = quorate_platform::Process::all();
    let mut family = vec![unshare];
    let mut next = 0;
    while let Some(parent) = family.get(next).map(|process| process.pid) {
        family.extend(all.iter().filter(|process| process.parent == Some(parent)).cloned());
        next += 1;
    }
    family
}
