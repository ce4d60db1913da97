//! The state of the model: machines with their disks and processes, and the network between them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_identity::{Memory, Refused};

/// The position of a machine in [`World::machines`].
pub type Host = usize;

/// A set of committed writes, one bit each. A change of the membership is a write too.
pub type Writes = u64;

/// The address that leads to every machine with [`Machine::shares_name`].
pub const SHARED_NAME: &str = "app";

pub fn address(host: Host) -> String {
    char::from(b'a' + host as u8).to_string()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    pub machines: Vec<Machine>,
    pub cut: Option<Cut>,
    pub mistakes_left: u8,
    /// How many clusters have been founded, and how many writes committed.
    pub clusters: u64,
    pub writes: u32,
    /// The machines on which the first cluster began. Its backup names them as its members.
    pub first_members: BTreeSet<Host>,
    /// The machines that have stored a write since the last mistake. Clients write once after each.
    pub written: BTreeSet<Host>,
    /// Whether a volume has gone back in time. No protocol can hide that.
    pub has_rolled_back: bool,
    /// The property that a step has broken.
    pub broken: Option<&'static str>,
}

/// A partition between some machines and the rest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut {
    pub side: BTreeSet<Host>,
    /// Whether the firewall refuses connections, instead of dropping their packets.
    pub rejects: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    /// The setting `peers`. Nothing runs on a machine with an empty list.
    pub list: BTreeSet<Host>,
    /// Whether it advertises [`SHARED_NAME`], and lists only that.
    pub shares_name: bool,
    /// Whether it belongs to a staging environment, which was made from copies of the others' volumes.
    pub is_staging: bool,
    /// The machine to which this one's name leads while it is down.
    pub misdirected_to: Option<Host>,
    pub disk: Disk,
    /// A volume that is not mounted, or a snapshot of one.
    pub shelf: Option<Disk>,
    pub process: Option<Process>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    pub store: Option<Store>,
    /// The cluster from which the replica was last removed, and all the writes that it has set aside.
    pub left: Option<(u64, Writes)>,
}

/// The data of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    pub cluster: u64,
    pub id: u64,
    /// All members vote.
    pub members: BTreeMap<u64, Host>,
    pub highest_id: u64,
    pub writes: Writes,
    /// Whether `recover` or `restore` has prepared the data, and Raft has not run on it.
    pub is_prepared: bool,
    pub is_removed: bool,
    pub memory: Memory,
    pub refused: Option<Refused>,
    pub past: Past,
}

/// What has really happened to a member's data. Only the properties read this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Past {
    /// Whether the data comes from a snapshot or a copy of a volume, and has not followed the real cluster since.
    pub is_copied: bool,
    /// The clusters that an operator has recovered or restored this one to replace. A drill replaces none.
    pub replaces: BTreeSet<u64>,
    /// The machines of the members in the backup, until the restored data has run.
    pub in_backup: BTreeSet<Host>,
    /// The list with which the cluster first ran, if it was recovered or restored.
    pub made_for: BTreeSet<Host>,
    /// The machine at which this member has last seen a successor of its cluster.
    pub successor_at: Option<Host>,
    /// Whether the member has rightly given way to another cluster or history, and has not served since.
    pub has_given_way: bool,
    /// The machine on which this data was refused, because a cluster or the member that it came from was running.
    pub refused_on: Option<Host>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Process {
    pub has_decided: bool,
    pub has_been_ready: bool,
    pub stands_aside: bool,
    pub is_serving: bool,
    /// Whether it leaves the leadership to another member, although its data makes it the only voter.
    pub holds_back: bool,
    /// The voters for which it holds back even while they are silent, by address.
    pub later_voters: BTreeMap<String, u64>,
    pub has_moved: bool,
    /// The moves that it has followed, and that its log does not have yet.
    pub followed: BTreeMap<u64, Host>,
}

impl World {
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        0..self.machines.len()
    }

    pub fn is_linked(&self, a: Host, b: Host) -> bool {
        self.cut.as_ref().is_none_or(|cut| cut.side.contains(&a) == cut.side.contains(&b))
    }

    /// Whether a call from `from` gets an answer at `to`.
    pub fn reaches(&self, from: Host, to: Host) -> bool {
        self.is_linked(from, to) && self.machines[to].process.is_some()
    }

    /// Returns the data of a machine, if Raft has run on it.
    pub fn store(&self, host: Host) -> Option<&Store> {
        self.machines[host].disk.store.as_ref().filter(|store| !store.is_prepared)
    }

    pub fn store_mut(&mut self, host: Host) -> &mut Store {
        self.machines[host].disk.store.as_mut().expect("data")
    }

    pub fn process_mut(&mut self, host: Host) -> &mut Process {
        self.machines[host].process.as_mut().expect("a process")
    }

    pub fn own_address(&self, host: Host) -> String {
        if self.machines[host].shares_name { SHARED_NAME.to_owned() } else { address(host) }
    }

    pub fn peers(&self, host: Host) -> Vec<String> {
        self.machines[host].list.iter().map(|listed| self.own_address(*listed)).collect()
    }

    pub fn hosts_behind(&self, name: &str) -> Vec<Host> {
        let named = self.hosts().filter(|host| self.own_address(*host) == name || address(*host) == name);
        named.map(|host| self.resolve(host)).collect()
    }

    /// Returns the machine that a call to the name of `host` reaches.
    pub fn resolve(&self, host: Host) -> Host {
        self.machines[host].misdirected_to.unwrap_or(host)
    }

    pub fn new_write(&mut self) -> Writes {
        self.writes += 1;
        1 << self.writes
    }

    /// Returns the data of the first member of a new cluster, which has one write more than `writes`.
    pub fn new_cluster(&mut self, members: BTreeMap<u64, Host>, writes: Writes) -> Store {
        self.clusters += 1;
        if self.clusters == 1 {
            self.first_members = members.values().copied().collect();
        }

        let (highest_id, writes) = (members.len() as u64, writes | self.new_write());
        Store { cluster: self.clusters, id: 1, members, highest_id, writes, ..Store::default() }
    }

    /// Returns every write that some disk has.
    pub fn stored_writes(&self) -> Writes {
        let disks = self.machines.iter().flat_map(|machine| machine.shelf.iter().chain([&machine.disk]));
        let of_disk = |disk: &Disk| {
            disk.store.as_ref().map_or(0, |store| store.writes) | disk.left.map_or(0, |(_, writes)| writes)
        };
        disks.map(of_disk).fold(0, |all, writes| all | writes)
    }

    pub fn breaks(&mut self, property: &'static str) {
        self.broken.get_or_insert(property);
    }
}
