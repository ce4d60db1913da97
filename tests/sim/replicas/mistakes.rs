//! What a careless operator does: it mixes up volumes and lists, and recovers a replica while the others keep their data.
//! It never helps a replica unless a message has told it to.

use std::{
    collections::VecDeque,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate::{CallOptions, Config, MemberChange, Node, NodeId};
use rand::{RngExt, seq::IteratorRandom};
use tokio::time::sleep;
use turmoil::Sim;

use super::{Fleet, VERDICT, VERDICT_WATCHED, name, operator::Operator, replica};
use crate::world::{SimDisk, copy_files, ms};

const STAGING: &str = "staging";

/// Messages with one of these tell the operator to move the replica's data aside.
const ADVICE: [&str; 2] = ["run `quorate set-aside` here", "the Raft log has lost entries"];

/// How often the operator reads the messages once the faults have ended.
const READING_INTERVAL: Duration = Duration::from_secs(2);

type Disk = Arc<Mutex<Option<Arc<SimDisk>>>>;

/// A data directory that no replica uses.
struct Volume {
    dir: PathBuf,
    disk: Option<Arc<SimDisk>>,
}

/// A later step of a mistake. Nothing else happens while one is pending.
enum Chore {
    /// Leaves a replica that runs alone the time to found its cluster.
    Pause,
    /// Mounts the snapshot on a stopped replica. By then the others have all the writes that it has acknowledged.
    RollBack(usize, Volume),
    /// Waits until the replica has founded its cluster, and makes that the successor of the others' cluster.
    Recover(usize),
    /// Starts the replicas that are down.
    StartAll,
}

pub struct Carelessness {
    chores: VecDeque<(Duration, Chore)>,
    /// The volume that a replica has booted without.
    unmounted: Option<(usize, Volume)>,
    snapshot: Option<(usize, Volume)>,
    staging: Disk,
    ends_in_recovery: bool,
    volumes: u64,
    next_reading: Duration,
}

impl Carelessness {
    pub fn new(sim: &mut Sim<'_>, fleet: &Arc<Fleet>, seed: u64) -> Carelessness {
        let (staging, fleet) = (Disk::default(), fleet.clone());
        let disk = staging.clone();
        sim.host(STAGING, move || run_staging(fleet.clone(), disk.clone()));
        Carelessness {
            chores: VecDeque::new(),
            unmounted: None,
            snapshot: None,
            staging,
            ends_in_recovery: seed.is_multiple_of(4),
            volumes: 0,
            next_reading: Duration::MAX,
        }
    }
}

/// Runs the copy of a member's volume with a list of its own, and restarts it whenever it exits.
async fn run_staging(fleet: Arc<Fleet>, disk: Disk) -> turmoil::Result {
    let own = format!("{STAGING}:7501");
    while disk.lock().unwrap().is_some() {
        let config = Config::replica(fleet.dir.join(STAGING), &own, [&own]);
        if let Ok(node) = replica::start(config, disk.clone()).await {
            let mut readiness = node.readiness();
            tokio::select! {
                biased;
                _ = node.failed() => {}
                _ = readiness.wait_for(|is_ready| *is_ready) => {
                    fleet.trace.violation(format!("staging: the copy of member {} serves", node.id()));
                }
            }
            let _ = node.shutdown().await;
        }
        sleep(ms(700)).await;
    }
    Ok(())
}

impl Fleet {
    /// A member may fail only if the operator has given it the wrong data.
    pub(super) fn saw_failure(&self, host: usize, node: &Node, why: String) {
        let why = why.replace(&*self.dir.to_string_lossy(), "");
        let mut facts = self.facts();
        let is_stray = facts.strays.contains(&node.header("").cluster_id);
        let replica = &mut facts.replicas[host];
        if !(is_stray || replica.runs_alone || replica.is_rolled_back) {
            self.trace.violation(format!("{} has failed: {why}", name(host)));
        }
        replica.complaint = Some(why);
    }

    /// Does what the runbook's "Member down" says if a swap has left a member whose address another has taken.
    pub(super) async fn remove_displaced_member(&self, node: &Node) {
        let Some(id) = self.displaced_member(node) else { return };

        let removed = node.change_members(MemberChange::Remove(id), false, CallOptions::default()).await;
        self.trace.event("operator", format!("removes the displaced member {id}: {}", removed.is_ok()));
    }

    /// Returns a member that shares its address with another, and is missing although all replicas are ready.
    fn displaced_member(&self, node: &Node) -> Option<NodeId> {
        let facts = self.facts();
        if !facts.has_swapped || !node.is_leader() {
            return None;
        }

        let cluster = node.header("").cluster_id;
        let mut running = Vec::new();
        for host in &facts.wanted {
            let ready =
                facts.replicas[*host].ready_node().filter(|it| it.header("").cluster_id == cluster)?;
            running.push(ready.id());
        }

        let members = node.members();
        let (present, missing): (Vec<_>, Vec<_>) = members.iter().partition(|it| running.contains(&it.id));
        let displaced = missing.iter().find(|it| present.iter().any(|other| other.peer_addr == it.peer_addr));
        displaced.map(|it| it.id)
    }
}

impl Operator {
    fn careless(&mut self) -> &mut Carelessness {
        self.carelessness.as_mut().expect("a careless operator")
    }

    /// Makes a mistake with the replica on `host`, or reads the messages. Returns whether it has done either.
    ///
    /// No protocol survives a majority of wrong volumes, so each mistake waits until the last one has healed.
    pub(super) fn errs(&mut self, sim: &mut Sim<'_>, host: usize) -> bool {
        let facts = self.fleet.facts();
        let (wanted, is_stray) = (facts.wanted.clone(), !facts.strays.is_empty());
        let has_one_list = wanted.iter().all(|host| facts.replicas[*host].list == wanted);
        let is_whole = wanted.iter().all(|host| !facts.replicas[*host].is_lost);
        drop(facts);
        let may_err = has_one_list
            && is_whole
            && self.fleet.at_full_strength().is_ok()
            && self.may_wipe(host, sim.elapsed());
        if !may_err {
            // Lists that stayed outdated would leave few chances for a mistake.
            let pending =
                wanted.iter().copied().choose(&mut self.rng).filter(|_| self.rng.random_ratio(1, 3));
            pending.into_iter().for_each(|host| self.update_list(sim, host));
            return (is_stray || !is_whole) && self.rng.random_ratio(1, 4) && self.follow_messages(sim);
        }
        match (self.rng.random_range(0..6), self.careless().unmounted.take()) {
            (_, Some((host, volume))) if wanted.contains(&host) => {
                self.mount(sim, host, volume, "gives the old volume back to");
                self.start(sim, host);
            }
            (0, _) => self.boot_without_volume(sim, host),
            (1, _) => {
                let other = *wanted.iter().choose(&mut self.rng).unwrap();
                self.swap(sim, host, other);
            }
            (2, _) => self.clone_for_staging(sim, host),
            (3, _) => self.snapshot_or_roll_back(sim, host),
            _ => self.run_alone(sim, host),
        }
        true
    }

    /// Copies the volume of a replica, as far as it is durable.
    fn copy(&mut self, host: usize) -> Volume {
        self.careless().volumes += 1;
        let number = self.careless().volumes;
        let dir = self.fleet.dir.join(format!("volume-{number}"));
        copy_files(&self.fleet.dir.join(name(host)), &dir);
        let disk =
            self.fleet.facts().replicas[host].disk.lock().unwrap().as_ref().map(|disk| disk.copy(number));
        Volume { dir, disk: disk.map(Arc::new) }
    }

    /// Stops a replica, and replaces its volume.
    fn mount(&mut self, sim: &mut Sim<'_>, host: usize, volume: Volume, action: &str) {
        self.stop(sim, host);
        self.note(sim, action, name(host));
        let dir = self.fleet.dir.join(name(host));
        let _ = fs::remove_dir_all(&dir);
        fs::rename(volume.dir, dir).expect("a volume");
        // That member is back with data, however old.
        let member = self.member_on_disk(host);
        self.fleet.facts().forgetful.retain(|forgetful| Some(*forgetful) != member);
        let replica = &mut self.fleet.facts().replicas[host];
        (replica.disk, replica.is_lost) = (Arc::new(Mutex::new(volume.disk)), true);
    }

    fn boot_without_volume(&mut self, sim: &mut Sim<'_>, host: usize) {
        self.stop(sim, host);
        let volume = self.copy(host);
        self.wipe(sim, host);
        self.careless().unmounted = Some((host, volume));
        self.note(sim, "forgets the volume of", name(host));
        self.start(sim, host);
    }

    fn swap(&mut self, sim: &mut Sim<'_>, a: usize, b: usize) {
        if a == b {
            return;
        }
        [a, b].into_iter().for_each(|host| self.stop(sim, host));
        self.fleet.facts().has_swapped = true;
        let (of_a, of_b) = (self.copy(a), self.copy(b));
        for (host, volume) in [(a, of_b), (b, of_a)] {
            self.mount(sim, host, volume, "mounts another replica's volume on");
            self.fleet.facts().replicas[host].is_swapped = true;
            self.start(sim, host);
        }
    }

    fn clone_for_staging(&mut self, sim: &mut Sim<'_>, host: usize) {
        sim.crash(STAGING);
        let (Volume { dir, disk }, target) = (self.copy(host), self.fleet.dir.join(STAGING));
        let _ = fs::remove_dir_all(&target);
        fs::rename(dir, target).expect("a volume");
        *self.careless().staging.lock().unwrap() = disk;
        self.note(sim, "starts a staging clone of", name(host));
        sim.bounce(STAGING);
    }

    fn snapshot_or_roll_back(&mut self, sim: &mut Sim<'_>, host: usize) {
        let wanted = self.fleet.facts().wanted.clone();
        match self.careless().snapshot.take().filter(|(host, _)| wanted.contains(host)) {
            Some((host, volume)) => {
                self.repair_network(sim);
                self.stop(sim, host);
                self.careless().chores.push_back((sim.elapsed() + ms(2500), Chore::RollBack(host, volume)));
            }
            None => self.careless().snapshot = Some((host, self.copy(host))),
        }
    }

    /// Starts a replica on an empty disk, with a list that has only itself. Mostly, the others cannot reach it.
    fn run_alone(&mut self, sim: &mut Sim<'_>, host: usize) {
        self.wipe(sim, host);
        self.note(sim, "runs alone", name(host));
        let others = self.fleet.facts().wanted.clone().into_iter().filter(|other| *other != host);
        if self.rng.random_ratio(3, 4) {
            others.for_each(|other| sim.partition(name(host), name(other)));
        }
        let mut facts = self.fleet.facts();
        (facts.replicas[host].list, facts.replicas[host].runs_alone) = ([host].into(), true);
        drop(facts);
        self.start(sim, host);
        self.careless().chores.push_back((sim.elapsed() + ms(1500), Chore::Pause));
    }

    /// Ends the faults. Some runs first recover one replica while the others are down.
    pub(super) fn conclude(&mut self, sim: &mut Sim<'_>) {
        let (now, wanted) = (sim.elapsed(), self.fleet.facts().wanted.clone());
        let is_recoverable = self.fleet.facts().cluster.is_some() && self.fleet.facts().strays.is_empty();
        let is_alone = wanted.iter().any(|host| self.fleet.facts().replicas[*host].runs_alone);
        if !(is_recoverable && !is_alone && self.carelessness.as_ref().is_some_and(|it| it.ends_in_recovery))
        {
            return self.declare_healed(now);
        }
        sim.crash(STAGING);
        wanted.iter().for_each(|host| self.stop(sim, *host));
        let host = *wanted.iter().choose(&mut self.rng).unwrap();
        self.run_alone(sim, host);
        self.careless()
            .chores
            .extend([(now + ms(2000), Chore::Recover(host)), (now + ms(4000), Chore::StartAll)]);
    }

    fn declare_healed(&mut self, now: Duration) {
        self.fleet.facts().healed = Some(now);
        if let Some(careless) = &mut self.carelessness {
            careless.next_reading = now + VERDICT + VERDICT_WATCHED + ms(200);
        }
    }

    /// Takes the step that is due. Returns whether a mistake is still under way.
    pub(super) fn does_chores(&mut self, sim: &mut Sim<'_>) -> bool {
        let (now, Some(careless)) = (sim.elapsed(), &mut self.carelessness) else { return false };
        if now >= careless.next_reading {
            careless.next_reading = now + READING_INTERVAL;
            self.follow_messages(sim);
            return true;
        }
        let Some((_, chore)) = careless.chores.pop_front_if(|(at, _)| *at <= now) else {
            return !careless.chores.is_empty();
        };
        match chore {
            Chore::Pause => {}
            Chore::RollBack(host, volume) => {
                self.mount(sim, host, volume, "restores a disk snapshot on");
                self.fleet.facts().replicas[host].is_rolled_back = true;
                self.start(sim, host);
            }
            Chore::Recover(host) => self.make_successor(sim, host),
            Chore::StartAll => {
                self.repair_network(sim);
                self.start_stopped(sim);
                self.declare_healed(now);
            }
        }
        true
    }

    /// `quorate recover` needs a real disk. This gives a new cluster the origin that the command would record.
    fn make_successor(&mut self, sim: &mut Sim<'_>, host: usize) {
        self.stop(sim, host);
        let (new, _) = self.member_on_disk(host).expect("a cluster");
        let mut facts = self.fleet.facts();
        let old = facts.cluster.replace(new).expect("a cluster");
        facts.strays = [old].into();
        facts.replicas[host].list = facts.wanted.clone();
        let list: Vec<_> = facts.wanted.iter().map(|host| super::address(*host)).collect();
        drop(facts);

        let path = self.fleet.dir.join(name(host)).join("identity.toml");
        let own = super::address(host);
        let origin =
            format!("\n[memory.origin]\npredecessors = [{old}]\naddress = {own:?}\nlist = {list:?}\n");
        fs::write(&path, fs::read_to_string(&path).expect("an identity") + &origin).expect("an identity");
        self.note(sim, "recovers", name(host));
        self.start(sim, host);
    }

    /// Moves the data of each replica aside whose message says so. Of several clusters, it keeps the right one.
    fn follow_messages(&mut self, sim: &mut Sim<'_>) -> bool {
        let wanted = self.fleet.facts().wanted.clone();
        let advised: Vec<_> =
            wanted.into_iter().filter(|host| self.is_advised_to_start_over(*host)).collect();
        for host in &advised {
            self.wipe(sim, *host);
            self.note(sim, "follows the advice for", name(*host));
            self.fleet.facts().replicas[*host].list.clear();
            self.start(sim, *host);
        }
        !advised.is_empty()
    }

    fn is_advised_to_start_over(&self, host: usize) -> bool {
        let cluster = self.member_on_disk(host).map(|(cluster, _)| cluster);
        let facts = self.fleet.facts();
        let replica = &facts.replicas[host];
        let has_conflict =
            replica.node().is_some_and(|node| node.conflict().is_some()) && cluster != facts.cluster;
        has_conflict
            || replica.complaint.as_ref().is_some_and(|text| ADVICE.iter().any(|it| text.contains(it)))
    }
}
