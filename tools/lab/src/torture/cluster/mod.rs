//! A cluster of real processes on loopback ports. Tests can kill, pause and restart the members,
//! and disrupt the network between them. The user's own `servers` run on test `hosts` instead.

mod command;
mod disk;
mod etcd;
mod hosts;
mod image;
mod power;
mod servers;
mod socks;

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use futures::future::{Either, ready};
use quorate_commands::launcher::{self, MemberDir};
pub use quorate_commands::launcher::{Certificates, Process, peak_mib, ports, proxy};

pub use self::disk::SmallDisk;
pub(crate) use self::{command::Admission, hosts::Hosts, image::ImageDisk, servers::ServerCommand};
use self::{proxy::Network, servers::Servers, socks::Routers};
use super::{Store, TortureError, monitor::Monitor};
use quorate_client::pb::v1::MemberRole;
use quorate_types::NodeId;
use rustix::process::Signal;

/// How long a member has to become ready after it starts.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the processes of a killed server may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The file from which a member reads its clock skew. It is in the member's directory.
const CLOCK_FILE: &str = "clock";
/// The file from which a member reads the delay of its syncs.
const DISK_FILE: &str = "sync-delay";

/// The member that can be replaced: the first founder. Its replacements get new ids from the cluster. They
/// keep its directory and addresses, and this module keeps calling them by the founder's id.
pub(crate) const REPLACEABLE: NodeId = 1;

/// The number of replacements for which members know the proxy. It lasts for a run of several hours.
const REPLACEMENTS_MAX: usize = 256;

/// The options for a cluster.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The binary whose `serve` subcommand runs a member.
    pub program: PathBuf,
    /// The number of founding members. Their ids are 1, 2, ….
    pub nodes: u64,
    /// The number of read replicas that join the cluster. Their ids follow those of the founding
    /// members.
    pub replicas: u64,
    /// The directory for the members' logs, configuration and data.
    pub dir: PathBuf,
    /// Extra flags passed to every `serve` process.
    pub flags: Vec<String>,
    /// The TLS certificates, or `None` for plaintext connections.
    pub certificates: Option<Certificates>,
    /// Whether to give each member a small disk. Without permission to mount one, members use the
    /// normal disk.
    pub small_disks: bool,
}

struct Member {
    peer_addr: String,
    client_addr: String,
    dir: MemberDir,
    admission: Admission,
    /// `None` after the member was killed or stopped.
    process: Option<Process>,
    disk: Option<SmallDisk>,
    /// Replaces `disk` if the member can lose power.
    image: Option<Arc<ImageDisk>>,
}

/// A running cluster. Dropping it kills all members.
pub struct Cluster {
    spec: Spec,
    members: BTreeMap<NodeId, Member>,
    wiring: Wiring,
    /// How often [`REPLACEABLE`] has been replaced.
    replacements: usize,
    /// The process group of the members.
    group: u32,
}

/// How the members are connected and observed.
enum Wiring {
    Proxies(Box<Proxied>),
    Hosts(Servers),
}

/// The surroundings of Quorate's or etcd's members.
struct Proxied {
    network: Network,
    /// How the members reach their proxies, if they are etcd's.
    etcd_routers: Option<Routers>,
    monitor: Monitor,
}

impl Cluster {
    /// Starts all members and waits until they are ready. They join the process `group`, so that one signal ends them all.
    ///
    /// # Errors
    /// Fails if a directory, port or process cannot be created, or a member is not ready within a
    /// minute.
    pub async fn start(spec: Spec, group: u32) -> Result<Cluster, TortureError> {
        let founders = spec.nodes;
        Cluster::found(spec, Store::Quorate, founders, group, false).await
    }

    /// The flags that members get when they are next launched.
    pub fn flags_mut(&mut self) -> &mut Vec<String> {
        &mut self.spec.flags
    }

    /// Like [`Cluster::start`], but only the first `founders` members found the cluster. The other voters join
    /// it. With `can_lose_power`, each member gets a disk that allows power cuts.
    pub(crate) async fn found(
        spec: Spec,
        store: Store,
        founders: u64,
        group: u32,
        can_lose_power: bool,
    ) -> Result<Cluster, TortureError> {
        let mut members = BTreeMap::new();
        for id in 1..=spec.nodes + spec.replicas {
            let admission = match id {
                _ if id <= founders => Admission::Founder { of: founders },
                _ if id <= spec.nodes => Admission::Voter,
                _ => Admission::Replica,
            };
            members.insert(id, Member::prepare(&spec, id, admission, can_lose_power)?);
        }

        let peer_addrs = members.iter().map(|(id, member)| (*id, member.peer_addr.clone())).collect();
        let client_addrs = members.iter().map(|(id, member)| (*id, member.client_addr.clone())).collect();
        let network = Network::start(&peer_addrs, &client_addrs).await;
        let network = network.map_err(TortureError::io("cannot start the proxies"))?;

        let tls = spec.certificates.as_ref().map(Certificates::for_clients);
        let (monitor, etcd_routers) = match store {
            Store::Quorate => (Monitor::new(client_addrs, tls)?, None),
            Store::Other => {
                return Err(TortureError::Invalid("only Quorate and etcd can be started".to_owned()));
            }
            Store::Etcd => {
                let routers = Routers::start(&network, &peer_addrs).await;
                let routers = routers.map_err(TortureError::io("cannot start the proxies"))?;
                (Monitor::of_etcd(client_addrs, tls)?, Some(routers))
            }
        };

        let wiring = Wiring::Proxies(Box::new(Proxied { network, etcd_routers, monitor }));
        let mut cluster = Cluster { spec, members, wiring, replacements: 0, group };

        // A founder needs a majority to become ready, so all are launched before the first wait.
        for id in 1..=founders {
            cluster.launch(id)?;
        }
        for id in 1..=founders {
            cluster.wait_ready(id).await?;
        }

        // The cluster assigns ids in the order in which members join.
        for id in founders + 1..=cluster.spec.nodes + cluster.spec.replicas {
            cluster.launch(id)?;
            cluster.wait_ready(id).await?;
        }

        // An etcd that does not sync would otherwise forget its peers at the first power cut, and never serve the reads
        // that show which writes it has lost.
        if store == Store::Etcd {
            cluster.sync_disks()?;
        }
        Ok(cluster)
    }

    /// The ids of all members, including stopped ones.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The network between the members, and between clients and members.
    pub fn network(&self) -> &Network {
        &self.proxied().network
    }

    /// The monitor, which bypasses the proxies.
    pub fn monitor(&self) -> &Monitor {
        &self.proxied().monitor
    }

    fn proxied(&self) -> &Proxied {
        match &self.wiring {
            Wiring::Proxies(proxied) => proxied,
            Wiring::Hosts(_) => unreachable!("the faults of the user's servers need no proxy and no monitor"),
        }
    }

    /// Returns a check of whether a member is ready, which does not borrow the cluster.
    pub(crate) fn check_ready(&self, id: NodeId) -> impl Future<Output = bool> + use<> {
        match &self.wiring {
            Wiring::Hosts(servers) => Either::Left(ready(servers.is_listening(id))),
            Wiring::Proxies(proxied) => {
                let monitor = proxied.monitor.clone();
                Either::Right(async move { monitor.status(id).await.is_ok_and(|status| status.ready) })
            }
        }
    }

    /// Lets the monitor log in.
    pub(crate) fn log_in(&mut self, credentials: quorate_client::Credentials) -> Result<(), TortureError> {
        let Wiring::Proxies(proxied) = &mut self.wiring else { return Ok(()) };
        Ok(proxied.monitor.log_in(credentials)?)
    }

    /// The addresses at which the clients reach the members.
    pub fn endpoints(&self) -> Vec<String> {
        let addr = |id: &NodeId| match &self.wiring {
            Wiring::Proxies(proxied) => proxied.network.client_addr(*id).map(str::to_owned),
            Wiring::Hosts(servers) => Some(servers.endpoint(*id).to_string()),
        };
        self.members.keys().filter_map(addr).collect()
    }

    /// The data directory of a member.
    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        self.dir(id).data()
    }

    /// The small disk of a member, if it has one.
    pub fn disk(&self, id: NodeId) -> Option<&SmallDisk> {
        let member = self.members.get(&id)?;
        let image = member.image.as_deref().filter(|_| self.spec.small_disks);
        member.disk.as_ref().or(image.map(ImageDisk::mounted))
    }

    /// Makes all changes to the members' files so far survive a power cut.
    pub(crate) fn sync_disks(&self) -> Result<(), TortureError> {
        self.ids().into_iter().try_for_each(|id| self.sync_disk(id))
    }

    pub(crate) fn sync_disk(&self, id: NodeId) -> Result<(), TortureError> {
        if self.members.get(&id).is_none_or(|member| member.image.is_none()) {
            return Ok(());
        }
        let synced = image::run(Command::new("sync").arg("-f").arg(self.data_dir(id)));
        synced.map_err(TortureError::io("cannot sync a member's disk"))
    }

    fn dir(&self, id: NodeId) -> MemberDir {
        MemberDir::new(&self.spec.dir, id)
    }

    /// Skews the clock of a member. `rate` is relative to real time, and `jumped` is the sum of all
    /// forward jumps since the member started.
    ///
    /// # Errors
    /// Fails if the member's clock file cannot be written.
    pub fn set_clock(&self, id: NodeId, rate: f64, jumped: Duration) -> Result<(), TortureError> {
        let dir = self.dir(id);
        let (new, file) = (dir.path().join("clock.new"), dir.path().join(CLOCK_FILE));
        let written = fs::write(&new, format!("{rate} {}\n", jumped.as_millis()));
        written.and_then(|()| fs::rename(new, file)).map_err(TortureError::io("cannot set a clock"))
    }

    /// Makes each sync of a member's log wait for `delay`. A shorter delay also ends the wait of the current sync.
    ///
    /// # Errors
    /// Fails if the member's file for this cannot be written.
    pub fn delay_syncs(&self, id: NodeId, delay: Duration) -> Result<(), TortureError> {
        let written = fs::write(self.dir(id).path().join(DISK_FILE), delay.as_millis().to_string());
        written.map_err(TortureError::io("cannot slow down a disk"))
    }

    /// A member's direct client and peer addresses, which bypass the proxies.
    ///
    /// # Errors
    /// Fails if there is no such member.
    pub fn addrs(&self, id: NodeId) -> Result<(String, String), TortureError> {
        let member = self.members.get(&id).ok_or_else(|| unknown(id))?;
        Ok((member.client_addr.clone(), member.peer_addr.clone()))
    }

    /// Peak resident memory of a member's process in MiB since it started. 0 if it is not running.
    pub fn peak_mib(&self, id: NodeId) -> u64 {
        self.process(id).map_or(0, Process::peak_mib)
    }

    /// The size of a member's log output in bytes.
    pub fn log_bytes(&self, id: NodeId) -> u64 {
        self.dir(id).log_bytes()
    }

    /// Returns a member's log output from a byte offset onwards, or an empty string if it cannot be read.
    pub fn log_since(&self, id: NodeId, offset: u64) -> String {
        self.dir(id).log_since(offset)
    }

    /// Whether a member's process is running or paused.
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.process(id).is_some_and(Process::is_alive)
    }

    /// Starts a member, without waiting until it is ready. Does nothing if it is alive.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn launch(&mut self, id: NodeId) -> Result<(), TortureError> {
        if self.is_alive(id) {
            return Ok(());
        }

        let mut command = match &self.wiring {
            Wiring::Hosts(servers) => self
                .server_command(id, servers)
                .map_err(TortureError::io("cannot find a member's directory"))?,
            Wiring::Proxies(proxied) => match &proxied.etcd_routers {
                Some(routers) => self.etcd_command(id, routers),
                None => self.command(id)?,
            },
        };
        command.process_group(self.group.cast_signed());

        let member = self.member(id)?;
        let started = Process::start(command, member.dir.path());
        member.process = Some(started.map_err(TortureError::io(&format!("cannot start member {id}")))?);
        Ok(())
    }

    /// Kills a member and deletes everything in its data directory.
    pub(crate) fn wipe(&mut self, id: NodeId) -> Result<(), TortureError> {
        self.kill(id)?;
        empty_dir(&self.data_dir(id)).map_err(TortureError::io("cannot wipe a member's disk"))
    }

    /// Fails if [`REPLACEABLE`] cannot be replaced once more.
    pub(crate) fn check_replaceable(&self) -> Result<(), TortureError> {
        if self.replacements >= REPLACEMENTS_MAX {
            return Err(TortureError::Invalid(format!("a run replaces at most {REPLACEMENTS_MAX} members")));
        }
        Ok(())
    }

    /// Starts a new member at the addresses of [`REPLACEABLE`], which must have been wiped.
    pub(crate) fn launch_replacement(&mut self, admission: Admission) -> Result<(), TortureError> {
        self.replacements += 1;
        self.member(REPLACEABLE)?.admission = admission;
        self.launch(REPLACEABLE)
    }

    /// Waits until a member reports that it is ready, and has been promoted if it joins as a voter.
    ///
    /// # Errors
    /// Fails if the member is not ready within a minute, or its process exits.
    async fn wait_ready(&self, id: NodeId) -> Result<(), TortureError> {
        let process = self.process(id).ok_or(TortureError::Exited { id })?;
        let ready = launcher::wait_ready(&[(id, process)], READY_TIMEOUT, || self.probe(id)).await;
        ready.map_err(|error| match error.exited() {
            Some(id) => TortureError::Exited { id },
            None => TortureError::NotReady { id, within: READY_TIMEOUT, why: error.to_string() },
        })
    }

    async fn probe(&self, id: NodeId) -> Result<(), String> {
        let status = self.monitor().status(id).await.map_err(|error| error.to_string())?;
        if status.role() == MemberRole::RoleLearner && id <= self.spec.nodes {
            return Err("it is not a voter yet".into());
        }
        if status.ready { Ok(()) } else { Err("it responds but is not ready".into()) }
    }

    /// Kills a member (SIGKILL). Returns whether it was alive.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn kill(&mut self, id: NodeId) -> Result<bool, TortureError> {
        let Some(mut process) = self.take_process(id) else { return Ok(false) };
        if self.servers().is_none() {
            return process.kill().map_err(TortureError::io(&format!("cannot kill member {id}")));
        }

        // The host's own exit shows that the server's ports and files are free.
        let was_alive = self.signal(&process, Signal::KILL);
        process.wait(EXIT_TIMEOUT);
        Ok(was_alive)
    }

    /// Sends a signal to a member's process, or to all processes of a server. Returns whether the member was alive.
    pub(crate) fn signal(&self, process: &Process, signal: Signal) -> bool {
        if self.servers().is_some() {
            return servers::signal_all(process, signal);
        }

        let was_alive = process.is_alive();
        process.signal(signal);
        was_alive
    }

    /// Removes a member's process from the cluster, so that the caller can stop it without locking
    /// the cluster.
    pub fn take_process(&mut self, id: NodeId) -> Option<Process> {
        self.members.get_mut(&id)?.process.take()
    }

    /// Returns the members that have exited on their own since the last call, and their exit
    /// status.
    pub fn take_crashed(&mut self) -> Vec<(NodeId, String)> {
        let mut crashed = Vec::new();
        for (id, member) in &mut self.members {
            if let Some(status) = member.process.as_mut().and_then(Process::exit_status) {
                member.process = None;
                crashed.push((*id, status));
            }
        }
        crashed
    }

    /// Pauses a member (SIGSTOP). Returns whether the pause took effect.
    pub async fn pause(&self, id: NodeId) -> bool {
        match self.process(id) {
            Some(process) if self.servers().is_some() => self.signal(process, Signal::STOP),
            Some(process) => process.pause().await,
            None => false,
        }
    }

    /// Resumes a paused member.
    pub fn resume(&self, id: NodeId) {
        if let Some(process) = self.process(id) {
            self.signal(process, Signal::CONT);
        }
    }

    pub(super) fn process(&self, id: NodeId) -> Option<&Process> {
        self.members.get(&id)?.process.as_ref()
    }

    fn member(&mut self, id: NodeId) -> Result<&mut Member, TortureError> {
        self.members.get_mut(&id).ok_or_else(|| unknown(id))
    }
}

fn unknown(id: NodeId) -> TortureError {
    TortureError::Invalid(format!("there is no member {id}"))
}

/// Deletes the contents of a directory, which may be a mount point.
pub(super) fn empty_dir(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

impl Member {
    fn prepare(
        spec: &Spec,
        id: NodeId,
        admission: Admission,
        can_lose_power: bool,
    ) -> Result<Member, TortureError> {
        let dir = MemberDir::new(&spec.dir, id);
        let data = dir.data();
        fs::create_dir_all(&data).map_err(TortureError::io("cannot create a member's directory"))?;

        let image = can_lose_power.then(|| ImageDisk::create(&data, spec.small_disks)).transpose();
        let image = image.map_err(TortureError::io("cannot create a member's disk"))?.map(Arc::new);
        let disk = (spec.small_disks && image.is_none()).then(|| SmallDisk::mount(&data)).flatten();

        let addr = || {
            let none = || io::Error::new(io::ErrorKind::AddrInUse, "no free port on the loopback interface");
            ports::free_addr().ok_or_else(none).map_err(TortureError::io("cannot choose a member's address"))
        };
        Ok(Member { peer_addr: addr()?, client_addr: addr()?, dir, admission, process: None, disk, image })
    }
}
