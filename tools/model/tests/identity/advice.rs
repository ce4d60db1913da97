//! An operator who does what the messages say, and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use quorate_identity::{IdentityRefusal, Step, Wait};

use crate::{
    rules::Rules,
    world::{Disk, Host, World},
};

/// Replicas that still change their minds after this many rounds each never come to rest.
const SWEEPS_MAX: usize = 12;

/// How many messages the operator may have to follow, one after the other.
const ADVICE_MAX: usize = 6;

impl World {
    pub fn replicas(&self) -> Vec<Host> {
        self.hosts().filter(|host| !self.machines[*host].list.is_empty()).collect()
    }

    /// Lets the supervisors and the processes run until nothing changes. Returns the last step of each replica.
    pub fn settle(&mut self, rules: Rules) -> Option<BTreeMap<Host, Step>> {
        for _ in 0..SWEEPS_MAX {
            let (before, mut steps) = (self.clone(), BTreeMap::new());
            for host in self.replicas() {
                if self.machines[host].process.is_none() {
                    self.start(host);
                }
                steps.insert(host, self.round(host, rules));
            }
            if *self == before {
                return Some(steps);
            }
        }
        None
    }

    /// Whether every replica serves in the end, if the operator keeps the cluster that the machine `chosen` has.
    pub fn recovers_by_advice(mut self, chosen: Host, rules: Rules) -> bool {
        // A staging environment is not meant to be a part of the cluster.
        for machine in self.machines.iter_mut().filter(|machine| machine.is_staging) {
            *machine = Default::default();
        }
        for _ in 0..ADVICE_MAX {
            let Some(steps) = self.settle(rules) else { return false };
            let is_served =
                |host: &Host| matches!(steps[host], Step::Serve(None)) && self.leader_of(*host).is_some();
            if steps.keys().all(is_served) {
                return true;
            }
            if !self.follow_advice(&steps, chosen) {
                return false;
            }
        }
        false
    }

    /// Follows the most specific advice among the messages. Returns false if there is none.
    fn follow_advice(&mut self, steps: &BTreeMap<Host, Step>, chosen: Host) -> bool {
        // A sole voter that holds back, and that no leader has called, asks to have its data set aside.
        let holds_back =
            |host: &&Host| self.machines[**host].process.as_ref().is_some_and(|it| it.holds_back);
        if let Some(host) = steps.keys().find(holds_back) {
            self.mount(*host, Disk::default());
            return true;
        }

        let everybody: BTreeSet<_> = steps.keys().copied().collect();
        let has_other_list =
            |host: &Host| self.machines[*host].list != everybody || self.machines[*host].shares_name;
        // Several messages ask for one list, with a name of its own for each replica.
        if everybody.iter().any(has_other_list) {
            everybody.iter().for_each(|host| self.edit_list(*host, everybody.clone()));
            return true;
        }
        let refused = steps.iter().find(|(_, step)| {
            let is_outdated = matches!(
                step,
                Step::Stop(
                    IdentityRefusal::StillAnswers(_)
                        | IdentityRefusal::LostWrites(_)
                        | IdentityRefusal::Earlier(_)
                )
            );
            is_outdated
                || matches!(
                    step,
                    Step::Stop(IdentityRefusal::Copy { .. })
                        | Step::Wait(Wait::HasLeft(_) | Wait::OldCluster(_))
                )
        });
        if let Some((host, _)) = refused {
            self.mount(*host, Disk::default());
            return true;
        }
        let has_conflict = |step: &Step| matches!(step, Step::StandAside(_) | Step::Serve(Some(_)));
        let with_data = || [chosen].into_iter().chain(steps.keys().copied());
        let Some(kept) = with_data().find(|host| self.store(*host).is_some()) else { return false };
        let cluster = self.store_mut(kept).cluster;
        if steps.values().any(has_conflict) {
            self.move_aside(|_, other| other != cluster);
            return true;
        }
        // A member whose move is not followed is told to go back to its old address.
        let home = |host: Host| self.store(host).and_then(|own| own.members.get(&own.id).copied());
        let mut moves = steps.keys().filter_map(|host| Some((*host, home(*host)?)));
        if let Some((host, home)) = moves.find(|(host, home)| host != home && everybody.contains(home)) {
            self.swap(host, home);
            return true;
        }
        // `recover` is advised only if a majority has lost its disks.
        let ids: BTreeSet<_> = steps.keys().filter_map(|host| Some(self.store(*host)?.id)).collect();
        let newest = steps.keys().copied().max_by_key(|host| self.store(*host).map(|store| store.writes));
        let newest = newest.expect("a replica");
        // The report of lost writes advises it too. Raft would elect `newest` here, and the other member would then make
        // that report, but the model elects nobody whose log lacks a voter's write.
        let has_forked = steps.keys().any(|host| self.lacks_writes_of(newest, *host));
        let voters = &self.store_mut(newest).members;
        if !has_forked && voters.keys().filter(|id| ids.contains(id)).count() * 2 > voters.len() {
            return false;
        }
        self.recover(newest);
        self.move_aside(|host, _| host != newest);
        true
    }

    /// Gives an empty directory to each replica that is selected by its machine and its cluster.
    fn move_aside(&mut self, selected: impl Fn(Host, u64) -> bool) {
        for host in self.hosts() {
            if self.store(host).is_some_and(|store| selected(host, store.cluster)) {
                self.mount(host, Disk::default());
            }
        }
    }
}
