//! A program with an embedded replica, which a supervisor restarts whenever it exits.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate::{
    Config, KeyRange, Node,
    node::{FreeSpace, Stores},
};
use quorate_common::env::{Env, random};
use quorate_store::{
    log::{OpenError, Owner, RaftLog},
    storage::Generations,
};
use tokio::{runtime::Handle, sync::Notify, time::sleep};

use super::{Fleet, address, name};
use crate::world::{Loss, SimClock, SimDisk, SimNet, SimStores, ms, now};

/// How long the supervisor waits before a restart.
const RESTART_DELAY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Replica {
    /// The hosts in its setting `peers`. Empty while the replica is not deployed.
    pub list: BTreeSet<usize>,
    /// The member, and the runtime of its host.
    running: Option<(Node, Handle)>,
    pub disk: Arc<Mutex<Option<Arc<SimDisk>>>>,
    pub leave: Arc<Notify>,
    /// Whether it has been asked to leave, and has not answered yet.
    pub is_leaving: bool,
    /// Whether it has lost its disk, and has not been ready since.
    pub is_lost: bool,
    /// Whether the operator has told it to found a cluster of its own.
    pub runs_alone: bool,
    /// Whether its volume has gone back in time, and it has not been ready since.
    pub is_rolled_back: bool,
    /// Whether it has another replica's volume, and has not been ready since.
    pub is_swapped: bool,
    /// Why it has last failed, or has refused to start.
    pub complaint: Option<String>,
    /// When one of its writes was last acknowledged.
    pub last_write: Duration,
}

impl Replica {
    pub fn node(&self) -> Option<Node> {
        self.running.as_ref().map(|(node, _)| node.clone())
    }

    pub fn ready_node(&self) -> Option<Node> {
        self.node().filter(|node| *node.readiness().borrow())
    }

    /// Simulates a power failure. Call it just before crashing the host.
    pub fn crash(&mut self) {
        (self.running, self.is_leaving, self.leave) = (None, false, Arc::default());
        self.disk.lock().unwrap().iter().for_each(|disk| _ = disk.crash(Loss::Some));
    }
}

/// The log and the state are in memory. A marker in the data directory makes them follow the directory's fate.
struct Volume {
    marker: PathBuf,
    disk: Arc<Mutex<Option<Arc<SimDisk>>>>,
}

impl Volume {
    fn stores(&self) -> impl Stores + use<> {
        let mut disk = self.disk.lock().unwrap();
        if fs::create_dir(&self.marker).is_ok() {
            *disk = None;
        }
        SimStores {
            disk: disk.get_or_insert_with(|| Arc::new(SimDisk::new(random()))).clone(),
            watch: |log| log,
        }
    }
}

impl Stores for Volume {
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
        let log = self.stores().log(config, dir, owner);
        self.disk.lock().unwrap().iter().for_each(|disk| _ = tokio::spawn(disk.clone().run()));
        log
    }

    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations> {
        self.stores().generations(config, dir)
    }

    fn free_space(&self, _: &Path) -> io::Result<FreeSpace> {
        Ok(FreeSpace::UNLIMITED)
    }
}

/// Returns the settings of the replica on `host`, with its data in `dir`.
fn settings(fleet: &Fleet, host: usize, dir: &Path) -> Config {
    Config::replica(dir, address(host), fleet.facts().replicas[host].list.iter().copied().map(address))
}

pub async fn start(config: Config, disk: Arc<Mutex<Option<Arc<SimDisk>>>>) -> Result<Node, String> {
    let dir = config.data_dir.clone();
    let config =
        Config { snapshot_log_bytes: 4 << 10, log_entries_kept: 8, index_bytes_max: 1 << 28, ..config };
    let env = Env::new(Arc::new(SimClock::default()), Arc::new(SimNet::default()), Arc::new(random));
    let started = Node::start_on(Arc::new(Volume { marker: dir.join("log"), disk }), env, config).await;
    // The path differs between processes, and would change the trace.
    started.map_err(|error| error.to_string().replace(&*dir.to_string_lossy(), "its directory"))
}

/// Runs the replica on a host until it has left the cluster.
pub async fn supervise(fleet: Arc<Fleet>, host: usize) -> turmoil::Result {
    while !fleet.facts().replicas[host].list.is_empty() {
        let disk = fleet.facts().replicas[host].disk.clone();
        match start(settings(&fleet, host, &fleet.dir.join(name(host))), disk).await {
            Ok(node) => run(&fleet, host, node).await,
            Err(why) => {
                fleet.cover("start failed");
                fleet.trace.event(&name(host), format!("does not start: {why}"));
                fleet.facts().replicas[host].complaint = Some(why);
            }
        }
        sleep(RESTART_DELAY).await;
    }
    Ok(())
}

async fn run(fleet: &Fleet, host: usize, node: Node) {
    fleet.trace.event(&name(host), format!("runs as member {}", node.id()));
    if fleet.facts().forgetful.contains(&(node.header("").cluster_id, node.id())) {
        fleet.trace.violation(format!("forgotten vote: member {} is back without its data", node.id()));
    }
    fleet.facts().replicas[host].running = Some((node.clone(), Handle::current()));
    fleet.facts().replicas[host].complaint = None;
    tokio::select! {
        () = write(fleet, host, &node) => {}
        why = node.failed() => match node.is_removed() {
            true => fleet.trace.event(&name(host), "was removed"),
            false => fleet.saw_failure(host, &node, why),
        },
    }
    let _ = node.shutdown().await;
    let mut facts = fleet.facts();
    let was_leaving = std::mem::take(&mut facts.replicas[host].is_leaving);
    facts.replicas[host].running = None;
    if was_leaving && node.is_removed() {
        facts.replicas[host].list.clear();
        facts.wanted.remove(&host);
        drop(facts);
        fleet.cover("left");
    }
}

/// Writes new keys. Returns when the replica has left.
async fn write(fleet: &Fleet, host: usize, node: &Node) {
    while node.ready().await.is_err() {
        sleep(ms(100)).await;
    }
    let (is_kept, cluster) = (fleet.saw_serving(host, node), node.header("").cluster_id);
    fleet.trace.event(&name(host), "is ready");
    if is_kept && std::mem::take(&mut fleet.facts().replicas[host].is_lost) {
        fleet.facts().replicas[host].is_rolled_back = false;
        fleet.facts().replicas[host].is_swapped = false;
        fleet.cover("healed a lost disk");
    }
    let leave = fleet.facts().replicas[host].leave.clone();
    loop {
        let key = format!("{}/{:?}", name(host), now());
        if node.put(key.clone(), "").timeout(ms(1500)).await.is_ok() {
            let mut facts = fleet.facts();
            let (keys, last) = facts.acknowledged.entry(cluster).or_default();
            keys.push(key);
            *last = now();
            facts.replicas[host].last_write = now();
        }
        fleet.remove_displaced_member(node).await;
        if tokio::time::timeout(ms(400), leave.notified()).await.is_ok() {
            let left = node.leave().await;
            fleet.trace.event(&name(host), format!("leaves: {left:?}"));
            if left.is_ok() {
                return;
            }
            fleet.facts().replicas[host].is_leaving = false;
        }
    }
}

/// Returns the acknowledged keys that a linearizable read on `node` does not find.
pub async fn missing_writes(fleet: &Fleet, node: &Node) -> Result<Vec<String>, String> {
    let acknowledged = fleet.facts().acknowledged.get(&node.header("").cluster_id).cloned();
    let ((mut missing, _), node) = (acknowledged.unwrap_or_default(), node.clone());
    let runtime = fleet
        .facts()
        .replicas
        .iter()
        .find_map(|it| it.running.clone().filter(|(it, _)| it.id() == node.id()));
    let (_, runtime) = runtime.ok_or("the member has stopped")?;
    let read = runtime.spawn(async move { node.range(KeyRange::all()).await }).await;
    let read = read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    missing.retain(|key| read.result.kvs.iter().all(|pair| pair.key != key.as_bytes()));
    Ok(missing)
}

/// Runs a second process with the settings of the replica `victim`, whose address does not lead to it.
pub async fn impersonate(fleet: Arc<Fleet>, victim: usize) -> turmoil::Result {
    let dir = fleet.dir.join("impostor");
    let _ = fs::remove_dir_all(&dir);
    if let Ok(node) = start(settings(&fleet, victim, &dir), Arc::default()).await {
        fleet.trace.violation(format!(
            "replaced: a second process with the address of {} is member {}",
            name(victim),
            node.id()
        ));
    }
    Ok(())
}
