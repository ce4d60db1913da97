//! Deploys the replicas, and injects faults. The only setting that it ever changes is the list. `mistakes` has what it
//! does against the manual.

use std::{
    collections::BTreeSet,
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate::{Node, NodeId};
use rand::{
    RngExt, SeedableRng,
    rngs::SmallRng,
    seq::{IndexedRandom, IteratorRandom},
};
use turmoil::Sim;

use super::{Fleet, HOSTS, mistakes::Carelessness, name, replica};
use crate::world::ms;

const IMPOSTOR: &str = "impostor";

/// A removal whose caller has crashed or given up can still commit within this time.
const REMOVAL_LINGERS: Duration = Duration::from_secs(2);

/// The fields of `identity.toml` that the operator reads.
#[derive(serde::Deserialize)]
struct Identity {
    cluster_id: u64,
    node_id: NodeId,
    initialized: bool,
    #[serde(default)]
    founders: BTreeSet<NodeId>,
}

pub struct Operator {
    pub(super) fleet: Arc<Fleet>,
    pub(super) rng: SmallRng,
    /// Set if this operator makes mistakes.
    pub(super) carelessness: Option<Carelessness>,
    next: Duration,
    /// When all faults end.
    healed: Duration,
    /// Whether the run ends with the loss of most disks.
    ends_in_disaster: bool,
    stopped: BTreeSet<usize>,
    /// The founding members that have lost their disks after the first replica had enrolled them, and before they ran Raft.
    wiped_founders: BTreeSet<usize>,
    /// The replica whose address the impostor claims, or `HOSTS` for none.
    victim: Arc<AtomicUsize>,
    last_leaving: Duration,
}

impl Operator {
    pub fn new(sim: &mut Sim<'_>, fleet: Arc<Fleet>, seed: u64, healed: Duration) -> Operator {
        for host in 0..HOSTS {
            let fleet = fleet.clone();
            sim.host(name(host), move || replica::supervise(fleet.clone(), host));
        }
        let victim = Arc::new(AtomicUsize::new(HOSTS));
        let (claimed, shared) = (victim.clone(), fleet.clone());
        sim.host(IMPOSTOR, move || {
            let (victim, fleet) = (claimed.load(Relaxed), shared.clone());
            async move { if victim < HOSTS { replica::impersonate(fleet, victim).await } else { Ok(()) } }
        });
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = *[1, 3, 3, 3, 5, 7].choose(&mut rng).unwrap();
        fleet.facts().wanted = (0..HOSTS).sample(&mut rng, size).into_iter().collect();
        let (next, last_leaving, ends_in_disaster) = (Duration::ZERO, Duration::ZERO, seed.is_multiple_of(5));
        let is_careless = seed.is_multiple_of(3) && !ends_in_disaster;
        Operator {
            carelessness: is_careless.then(|| Carelessness::new(sim, &fleet, seed)),
            fleet,
            rng,
            next,
            healed,
            ends_in_disaster,
            stopped: (0..HOSTS).collect(),
            wiped_founders: BTreeSet::new(),
            victim,
            last_leaving,
        }
    }

    /// Acts if an action is due. Called between two steps of the simulation.
    pub fn tick(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        if self.fleet.facts().replicas.iter().any(|replica| replica.is_leaving) {
            self.last_leaving = now;
        }
        if self.does_chores(sim) {
            return;
        }
        if now >= self.healed && self.next < Duration::MAX {
            self.next = Duration::MAX;
            return self.heal(sim);
        }
        if now < self.next {
            return;
        }
        let pause_max = *[20, 200, 1000].choose(&mut self.rng).unwrap();
        self.next = now + ms(self.rng.random_range(0..pause_max));
        let wanted = self.fleet.facts().wanted.clone();
        let host = *wanted.iter().choose(&mut self.rng).unwrap();
        let stopped = wanted.intersection(&self.stopped).copied().choose(&mut self.rng);
        if self.carelessness.is_some() && self.errs(sim, host) {
            return;
        }
        match (self.rng.random_range(0..20), stopped) {
            (0..10, Some(stopped)) => self.start(sim, stopped),
            (0..3, None) => self.update_list(sim, host),
            (3..5 | 10..12, _) if self.may_wipe(host, now) => self.wipe(sim, host),
            (12, _) => self.stop(sim, host),
            (13, _) => self.cut_off(sim, host),
            (5..8 | 14..16, _) => self.repair_network(sim),
            (16, _) => self.grow(sim),
            (17, _) => self.shrink(sim, host),
            (18, _) => self.impersonate(sim, host),
            _ => {}
        }
    }

    pub(super) fn note(&self, sim: &Sim<'_>, action: &str, object: String) {
        self.fleet.cover(action);
        self.fleet.trace.event_at(sim.elapsed(), "operator", format!("{action} {object}"));
    }

    /// Starts a replica with the list that it has, or with the current one if it is new.
    pub(super) fn start(&mut self, sim: &mut Sim<'_>, host: usize) {
        let mut facts = self.fleet.facts();
        if facts.replicas[host].list.is_empty() {
            facts.replicas[host].list = facts.wanted.clone();
        }
        let list: Vec<_> = facts.replicas[host].list.iter().copied().map(name).collect();
        drop(facts);
        self.note(sim, "starts", format!("{} with {list:?}", name(host)));
        self.stopped.remove(&host);
        sim.bounce(name(host));
    }

    pub(super) fn stop(&mut self, sim: &mut Sim<'_>, host: usize) {
        self.note(sim, "stops", name(host));
        self.fleet.facts().replicas[host].crash();
        self.stopped.insert(host);
        sim.crash(name(host));
    }

    pub(super) fn update_list(&mut self, sim: &mut Sim<'_>, host: usize) {
        let facts = self.fleet.facts();
        let is_current = facts.replicas[host].list == facts.wanted;
        drop(facts);
        if !is_current {
            self.stop(sim, host);
            self.fleet.facts().replicas[host].list.clear();
            self.start(sim, host);
        }
    }

    /// Returns the id and the host of each voter, if a leader has just proved that it knows them and they are not about to
    /// be fewer.
    fn voters(&self, now: Duration) -> Option<Vec<(NodeId, usize)>> {
        let facts = self.fleet.facts();
        let writers = facts.replicas.iter().filter(|replica| now < replica.last_write + ms(450));
        let is_kept = |node: &Node| Some(node.header("").cluster_id) == facts.cluster;
        let leader =
            writers.filter_map(|replica| replica.node()).find(|node| node.is_leader() && is_kept(node))?;
        let voters = leader.members().into_iter().filter(|member| member.voter);
        let hosts = voters.filter_map(|member| {
            let host = (0..HOSTS).find(|host| super::address(*host) == member.peer_addr)?;
            Some((member.id, host))
        });
        // Until the followers have the end of a joint consensus too, they need a majority of the former voters.
        (facts.changing_voters().is_empty() && now > self.last_leaving + REMOVAL_LINGERS)
            .then(|| hosts.collect())
    }

    /// Whether a majority would keep its disks, or there is no cluster yet.
    pub(super) fn may_wipe(&self, host: usize, now: Duration) -> bool {
        if (0..HOSTS).all(|host| self.member_on_disk(host).is_none()) {
            let lost = self.wiped_founders.iter().filter(|other| **other != host).count() + 1;
            return self.enrolled_among(host).is_none_or(|founders| lost * 2 < founders);
        }
        // The cluster would keep a member at an address that another has taken, until the operator removes it.
        if self.fleet.facts().replicas[host].is_swapped {
            return false;
        }
        let lost =
            (0..HOSTS).filter(|other| *other == host || self.fleet.facts().replicas[*other].is_lost).count();
        let Some(voters) = self.voters(now) else { return false };
        let displaced = voters.iter().filter(|(id, at)| self.is_displaced(*id, *at)).count();
        (lost + displaced) * 2 < voters.len()
    }

    /// Whether a swap has given the machine of the member `id` to another member, which has been ready there.
    fn is_displaced(&self, id: NodeId, host: usize) -> bool {
        let facts = self.fleet.facts();
        let has_other_member = || self.member_on_disk(host).is_some_and(|(_, other)| other != id);
        facts.has_swapped && !facts.replicas[host].is_lost && has_other_member()
    }

    /// Returns the cluster and the id in a replica's data directory, if it has run Raft.
    pub(super) fn member_on_disk(&self, host: usize) -> Option<(u64, u64)> {
        let own = self.identity(host)?;
        own.initialized.then_some((own.cluster_id, own.node_id))
    }

    /// Returns the number of founding members, if the first replica has enrolled this one, and Raft has not run here yet.
    fn enrolled_among(&self, host: usize) -> Option<usize> {
        let own = self.identity(host).filter(|own| !own.initialized)?;
        let is_enrolled = own.founders.iter().skip(1).any(|id| *id == own.node_id);
        is_enrolled.then_some(own.founders.len())
    }

    fn identity(&self, host: usize) -> Option<Identity> {
        let text = fs::read_to_string(self.fleet.dir.join(name(host)).join("identity.toml")).ok()?;
        Some(toml::from_str(&text).unwrap())
    }

    pub(super) fn wipe(&mut self, sim: &mut Sim<'_>, host: usize) {
        self.stop(sim, host);
        self.note(sim, "wipes", name(host));
        if self.enrolled_among(host).is_some() {
            self.wiped_founders.insert(host);
        }

        let member = self.member_on_disk(host);
        let has_copy = (0..HOSTS).any(|other| other != host && self.member_on_disk(other) == member);
        let mut facts = self.fleet.facts();
        facts.forgetful.extend(member.filter(|_| !has_copy));
        let is_stray = member.is_some_and(|(cluster, _)| facts.strays.contains(&cluster));
        let replica = &mut facts.replicas[host];
        // With a list of one, it would found yet another cluster.
        if replica.runs_alone || is_stray {
            replica.list.clear();
        }
        (replica.is_lost, replica.runs_alone, replica.is_swapped, replica.complaint) =
            (true, false, false, None);
        let _ = fs::remove_dir_all(self.fleet.dir.join(name(host)));
    }

    /// Pauses a replica, isolates it, or cuts some of its links.
    fn cut_off(&mut self, sim: &mut Sim<'_>, host: usize) {
        let kind = *["pauses", "isolates", "partitions"].choose(&mut self.rng).unwrap();
        self.note(sim, kind, name(host));
        for other in (0..HOSTS).filter(|other| *other != host).map(name) {
            match kind {
                "pauses" => sim.hold(name(host), other),
                "partitions" if self.rng.random() => {}
                _ => sim.partition(name(host), other),
            }
        }
    }

    pub(super) fn repair_network(&self, sim: &mut Sim<'_>) {
        self.fleet.trace.event_at(sim.elapsed(), "operator", "repairs the network");
        for (a, b) in (0..HOSTS).flat_map(|a| (0..a).map(move |b| (a, b))) {
            sim.release(name(a), name(b));
            sim.repair(name(a), name(b));
        }
    }

    fn grow(&mut self, sim: &mut Sim<'_>) {
        let spare = (0..HOSTS).filter(|host| !self.fleet.facts().wanted.contains(host));
        for host in spare.sample(&mut self.rng, 2) {
            self.note(sim, "adds", name(host));
            self.fleet.facts().wanted.insert(host);
            self.stopped.insert(host);
        }
    }

    fn shrink(&mut self, sim: &mut Sim<'_>, host: usize) {
        let is_member = {
            let replica = &self.fleet.facts().replicas[host];
            replica.ready_node().is_some() && !replica.is_lost
        };
        if is_member && sim.elapsed() + ms(3000) < self.healed {
            self.note(sim, "removes", name(host));
            let replica = &mut self.fleet.facts().replicas[host];
            replica.is_leaving = true;
            replica.leave.notify_one();
        }
    }

    /// A process with a list of one, or with the first address, could bootstrap a cluster of its own.
    fn impersonate(&mut self, sim: &mut Sim<'_>, host: usize) {
        if self.fleet.facts().replicas[host].list.first().is_some_and(|first| *first != host) {
            self.note(sim, "impersonates", name(host));
            self.victim.store(host, Relaxed);
            sim.bounce(IMPOSTOR);
        }
    }

    /// Ends all faults, and gives every replica the current list. In a disaster, all disks but one voter's are lost
    /// instead, and the lists stay as they are.
    fn heal(&mut self, sim: &mut Sim<'_>) {
        self.repair_network(sim);
        sim.crash(IMPOSTOR);
        let wanted = self.fleet.facts().wanted.clone();
        let voters = self.voters(sim.elapsed()).filter(|voters| self.ends_in_disaster && voters.len() > 2);
        // A founding voter that has not run Raft yet has no data, so sparing it would be the loss of all disks.
        let has_data = |host: &usize| {
            self.member_on_disk(*host).is_some() && !self.fleet.facts().replicas[*host].is_lost
        };
        let survivor = voters.into_iter().flatten().map(|(_, host)| host).rfind(has_data);
        self.fleet.facts().is_majority_lost = survivor.is_some();
        for host in wanted {
            match survivor {
                Some(survivor) if host != survivor => self.wipe(sim, host),
                Some(survivor) => self.note(sim, "spares", name(survivor)),
                None => self.update_list(sim, host),
            }
        }
        self.start_stopped(sim);
        self.conclude(sim);
    }

    pub(super) fn start_stopped(&mut self, sim: &mut Sim<'_>) {
        let stopped: Vec<_> = self.fleet.facts().wanted.intersection(&self.stopped).copied().collect();
        stopped.into_iter().for_each(|host| self.start(sim, host));
    }
}
