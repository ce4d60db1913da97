//! What a careless operator, or a bad day, does to the machines.

use std::{collections::BTreeSet, mem};

use quorate_identity::{Ancestry, Memory};

use crate::{
    rules::Rules,
    world::{Cut, Disk, Host, Past, Process, Store, World, address},
};

/// The write with which the first cluster began. Its backup has only this one.
const FIRST_WRITE: u64 = 1 << 1;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Mistake {
    Crash(Host),
    LoseDisk(Host),
    /// The machine boots without its volume. It can get it back at no further cost.
    Unmount(Host),
    /// A snapshot of the volume is taken. It can be mounted later at no further cost.
    Snapshot(Host),
    Swap(Host, Host),
    /// A spare machine boots from a copy of a member's volume, with that member's list and its own address.
    Clone {
        from: Host,
        to: Host,
    },
    /// The same, with a list of the spare machines alone.
    Stage {
        from: Host,
        to: Host,
    },
    /// The program runs once without `peers`, on an empty disk.
    RunAlone(Host),
    Recover(Host),
    Restore(Host),
    /// A backup is restored on every replica, as one does with etcd.
    RestoreAll,
    EditList(Host, BTreeSet<Host>),
    /// `quorate member remove`, while the supervisor goes on.
    Remove(Host),
    /// A spare machine takes a member's place with `join` and `replace`.
    Replace {
        old: Host,
        new: Host,
    },
    /// A machine is stopped, and its name leads to a staging machine until it starts again.
    Misdirect {
        name: Host,
        to: Host,
    },
    /// A backup is restored on the first of some spare machines, which list only each other.
    Drill(BTreeSet<Host>),
    /// A partition. A machine that starts behind it has a late network.
    Cut(Cut),
}

impl World {
    pub fn possible_mistakes(&self) -> Vec<Mistake> {
        let (used, spare): (Vec<_>, Vec<_>) =
            self.hosts().partition(|it| !self.machines[*it].list.is_empty());
        let mut mistakes = Vec::new();
        for &host in &used {
            mistakes.extend(self.mistakes_on(host));
            if self.store(host).is_some() {
                let others = used.iter().filter(|it| **it > host || self.store(**it).is_none());
                let others =
                    others.filter(|it| self.machines[**it].is_staging == self.machines[host].is_staging);
                mistakes.extend(others.map(|other| Mistake::Swap(host, *other)));
                let spare = spare.first().filter(|_| !self.machines[host].is_staging);
                mistakes.extend(spare.into_iter().flat_map(|to| self.mistakes_with_spare(host, *to)));
            }
        }
        if !self.has_staging() {
            mistakes.extend(spare.iter().map(|host| Mistake::EditList(*host, self.hosts().collect())));
            let drills = (1..=spare.len()).map(|size| spare[..size].iter().copied().collect());
            mistakes.extend(drills.map(Mistake::Drill));
        }
        if self.clusters > 0 && used.len() > 1 && !self.has_staging() {
            mistakes.push(Mistake::RestoreAll);
        }
        if self.cut.is_none() {
            // Each partition appears once, as the side without the last machine.
            for mask in 1..1 << (self.machines.len() - 1) {
                let side: BTreeSet<_> = self.hosts().filter(|host| mask >> host & 1 == 1).collect();
                mistakes
                    .extend([false, true].map(|rejects| Mistake::Cut(Cut { side: side.clone(), rejects })));
            }
        }
        mistakes
    }

    fn mistakes_on(&self, host: Host) -> Vec<Mistake> {
        let machine = &self.machines[host];
        let mut mistakes = vec![Mistake::RunAlone(host)];
        mistakes.extend(machine.process.as_ref().map(|_| Mistake::Crash(host)));
        if self.store(host).is_some() {
            mistakes.extend([Mistake::LoseDisk(host), Mistake::Recover(host), Mistake::Restore(host)]);
            if machine.shelf.is_none() {
                mistakes.extend([Mistake::Unmount(host), Mistake::Snapshot(host)]);
            }
        }
        if self.leader_of(host).is_some() && self.store(host).is_some_and(|own| own.members.len() > 1) {
            mistakes.push(Mistake::Remove(host));
        }
        if !machine.is_staging {
            let staging = self.hosts().filter(|to| self.machines[*to].is_staging);
            mistakes.extend(staging.map(|to| Mistake::Misdirect { name: host, to }));
        }
        if !machine.shares_name && !self.has_staging() {
            let lists = [self.hosts().collect(), BTreeSet::from([host])];
            mistakes.extend(
                lists.into_iter().filter(|it| *it != machine.list).map(|it| Mistake::EditList(host, it)),
            );
        }
        mistakes
    }

    fn mistakes_with_spare(&self, from: Host, to: Host) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        if self.machines.iter().all(|machine| machine.is_staging || !machine.list.contains(&to)) {
            mistakes.push(Mistake::Stage { from, to });
        }
        // Copies of a majority are a cluster of their own, which nothing can tell from the original.
        let has_clone = self.hosts().any(|a| (0..a).any(|b| self.has_same_member(a, b)));
        if !has_clone && self.store(from).is_some_and(|own| own.members.len() > 2) {
            mistakes.push(Mistake::Clone { from, to });
        }
        if self.leader_of(from).is_some() && !self.has_staging() {
            mistakes.push(Mistake::Replace { old: from, new: to });
        }
        mistakes
    }

    fn has_staging(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_staging)
    }

    fn has_same_member(&self, a: Host, b: Host) -> bool {
        self.store(a).zip(self.store(b)).is_some_and(|(a, b)| (a.cluster, a.id) == (b.cluster, b.id))
    }

    pub fn make(&mut self, mistake: Mistake, rules: Rules) {
        self.written.clear();
        match mistake {
            Mistake::Crash(host) => self.machines[host].process = None,
            Mistake::LoseDisk(host) => _ = self.mount(host, Disk::default()),
            Mistake::Unmount(host) => self.machines[host].shelf = Some(self.mount(host, Disk::default())),
            Mistake::Snapshot(host) => self.machines[host].shelf = Some(self.copy_of(host)),
            Mistake::Swap(a, b) => self.swap(a, b),
            Mistake::Clone { from, to } => {
                self.mount(to, self.copy_of(from));
                self.machines[to].list = self.machines[from].list.iter().copied().chain([to]).collect();
            }
            Mistake::Stage { from, to } => {
                self.mount(to, self.copy_of(from));
                let is_spare =
                    |it: &Host| self.machines[*it].list.is_empty() || self.machines[*it].is_staging;
                (self.machines[to].list, self.machines[to].is_staging) =
                    (self.hosts().filter(is_spare).collect(), true);
            }
            Mistake::RunAlone(host) => {
                let store = self.new_cluster([(1, host)].into(), 0);
                self.mount(host, Disk { store: Some(store), left: None });
            }
            Mistake::Recover(host) => self.recover(host),
            Mistake::Restore(host) => self.restore(host),
            Mistake::RestoreAll => {
                for host in self.replicas() {
                    self.restore(host);
                }
            }
            Mistake::EditList(host, list) => self.edit_list(host, list),
            Mistake::Remove(host) => {
                let (leader, id) = (self.leader_of(host).expect("a leader"), self.store_mut(host).id);
                self.commit(leader, rules, |store| _ = store.members.remove(&id));
            }
            Mistake::Replace { old, new } => {
                self.admit(self.leader_of(old).expect("a leader"), new, old, rules);
                self.machines[new].list = self.store_mut(new).members.values().copied().collect();
                self.machines[new].process = Some(Process::default());
            }
            Mistake::Misdirect { name, to } => {
                self.machines[name].process = None;
                self.machines[name].misdirected_to = Some(to);
            }
            Mistake::Drill(hosts) => {
                self.restore(*hosts.first().expect("a machine"));
                for host in &hosts {
                    self.edit_list(*host, hosts.clone());
                }
            }
            Mistake::Cut(cut) => self.cut = Some(cut),
        }
    }

    fn copy_of(&self, host: Host) -> Disk {
        let mut disk = self.machines[host].disk.clone();
        if let Some(store) = &mut disk.store {
            store.past.is_copied = true;
        }
        disk
    }

    /// Stops a machine, and gives it another disk. Returns the one that it had.
    pub fn mount(&mut self, host: Host, disk: Disk) -> Disk {
        self.machines[host].process = None;
        mem::replace(&mut self.machines[host].disk, disk)
    }

    pub fn swap(&mut self, a: Host, b: Host) {
        let of_a = self.mount(a, self.machines[b].disk.clone());
        self.mount(b, of_a);
    }

    /// Mounts the volume from the shelf in place of the current one, which is lost.
    pub fn remount(&mut self, host: Host) {
        let volume = self.machines[host].shelf.take().expect("a volume");
        let identity = |disk: &Disk| disk.store.as_ref().map(|store| (store.cluster, store.id));
        self.has_rolled_back |= identity(&volume) == identity(&self.machines[host].disk);
        self.mount(host, volume);
    }

    pub fn edit_list(&mut self, host: Host, list: BTreeSet<Host>) {
        let machine = &mut self.machines[host];
        (machine.list, machine.shares_name, machine.process) = (list, false, None);
        machine.disk.store.iter_mut().for_each(|store| store.past.successor_at = None);
    }

    pub fn recover(&mut self, host: Host) {
        let Store { cluster, members, writes, memory, is_prepared, past, .. } = self.store_mut(host).clone();
        let mut predecessors = memory.origin.map(|it| it.inherited(!is_prepared)).unwrap_or_default();
        predecessors.insert(cluster);

        let mut replaces = past.replaces;
        replaces.insert(cluster);
        let past = Past { replaces, in_backup: members.into_values().collect(), ..Past::default() };
        self.prepare(host, predecessors, writes, past);
    }

    /// Restores the backup of the first cluster.
    fn restore(&mut self, host: Host) {
        let past = Past { replaces: [1].into(), in_backup: self.first_members.clone(), ..Past::default() };
        self.prepare(host, [1].into(), FIRST_WRITE, past);
    }

    fn prepare(&mut self, host: Host, predecessors: BTreeSet<u64>, writes: u64, past: Past) {
        let origin = Ancestry::restored(predecessors, past.in_backup.iter().map(|at| address(*at)).collect());
        let memory = Memory::new(Some(origin), BTreeSet::new());

        let store = Store { is_prepared: true, memory, past, ..self.new_cluster([(1, host)].into(), writes) };
        self.mount(host, Disk { store: Some(store), left: None });
    }
}
