//! Fills the real [`Record`] of a process with what its disk says, and with the answers of the others.

use quorate_identity::{Answer, Data, Directory, Found, Memory, Move, Record, Settings, Target, Witness};

use crate::{
    rules::{Rule, Rules},
    world::{Host, Store, World, address},
};

/// Silent addresses that keep any cluster from having a majority of the list.
const PADDING: [&str; 5] = ["v", "w", "x", "y", "z"];

impl World {
    /// Returns the record of the process on `host`, before it has asked anybody.
    pub fn record(&self, host: Host, rules: Rules) -> Record {
        self.record_with(host, rules, self.peers(host))
    }

    fn record_with(&self, host: Host, rules: Rules, mut peers: Vec<String>) -> Record {
        let machine = &self.machines[host];
        let (store, process) = (machine.disk.store.as_ref(), machine.process.clone().unwrap_or_default());
        let mut memory = store.map(|store| store.memory.clone()).unwrap_or_default();
        let directory = match store {
            None => Directory::Vacant { enrolled_in: None, left: self.left(host, rules) },
            Some(store) if store.is_prepared => Directory::Restored(store.cluster),
            Some(store) => Directory::Member(Data {
                is_starting: !process.has_decided,
                has_been_ready: process.has_been_ready && rules.has(Rule::IncumbentWins),
                ..self.data(store)
            }),
        };
        let founders = peers.len() as u32;
        if !rules.has(Rule::MajorityWins) && self.store(host).is_some() {
            peers.extend(PADDING.map(String::from));
        }
        if !rules.has(Rule::VerdictLasts) {
            memory = Memory::new(memory.origin, memory.settled);
        }
        if !rules.has(Rule::SuccessorWins) {
            memory.origin = None;
        }
        let (id, own) = (store.map_or(0, |store| store.id), self.own_address(host));
        let settings =
            Settings { id, own, process: process_of(host), peers, founders, ..Settings::default() };
        let mut record = Record::new(settings, directory.clone(), memory);
        record.set_directory(directory);
        record.observe_standing(process.stands_aside);
        record
    }

    fn data(&self, store: &Store) -> Data {
        Data {
            cluster_id: store.cluster,
            members: store.members.iter().map(|(id, host)| (*id, self.own_address(*host))).collect(),
            voters: vec![store.members.keys().copied().collect()],
            highest_id: store.highest_id,
            ..Data::default()
        }
    }

    fn left(&self, host: Host, rules: Rules) -> Option<u64> {
        let disk = &self.machines[host].disk;
        let applies = disk.store.is_none() && rules.has(Rule::RemovalIsRemembered);
        disk.left.filter(|_| applies).map(|(cluster, _)| cluster)
    }

    /// Returns the record of the process on `host` after it has asked all its targets.
    pub fn survey(&self, host: Host, rules: Rules) -> Record {
        let mut record = self.record(host, rules);
        let is_starting = self.machines[host].process.as_ref().is_none_or(|process| !process.has_decided);
        for target in record.targets() {
            let is_own_name = matches!(target, Target::OwnName(_));
            if (is_starting || rules.has(Rule::ListIsWatched))
                && (!is_own_name || rules.has(Rule::OwnNameIsAsked))
            {
                let hosts = self.hosts_behind(target.address()).into_iter();
                let answers =
                    hosts.map(|at| (address(at), self.answer(host, at, rules).ok_or_else(String::new)));
                record.observe(target.address(), answers.collect());

                for at in self.hosts_behind(target.address()) {
                    let is_other = self.store(at).map(|it| it.id) != self.store(host).map(|it| it.id);
                    let leads = self.reaches(host, at) && self.quorum(at).is_some();
                    if is_other && leads && self.lacks_writes_of(at, host) {
                        record.observe_lost_writes();
                    }
                }
            }
        }
        if let Some(own) = self.store(host).filter(|_| is_starting || self.leader_of(host).is_none()) {
            let others = own.members.values().filter(|at| **at != host && self.is_linked(host, **at));
            let members = others.filter(|at| self.active(**at).is_some_and(|it| it.cluster == own.cluster));
            record.observe_found(members.filter_map(|at| self.finds(*at, own.id)).collect());
        }
        record
    }

    /// Returns what the process on `at` answers to a call from `from`.
    fn answer(&self, from: Host, at: Host, rules: Rules) -> Option<Answer> {
        let process = self.machines[at].process.as_ref().filter(|_| self.is_linked(from, at))?;
        let (store, left) = (self.machines[at].disk.store.as_ref(), self.left(at, rules));
        let mut peers = self.peers(at);
        if store.is_some() && !rules.has(Rule::JoinsAreListed) {
            peers.push(self.own_address(from));
        }
        Some(Answer {
            process: process_of(at),
            member_id: store.map_or(0, |store| store.id),
            cluster_id: store.map_or(0, |store| store.cluster),
            has_data: self.store(at).is_some(),
            is_vacant: store.is_none() && left.is_none(),
            left,
            founders: peers.len() as u32,
            peers,
            is_serving: process.is_serving,
            leads: self.quorum(at).is_some(),
            origin: store
                .and_then(|store| store.memory.origin.clone())
                .filter(|_| rules.has(Rule::SuccessorWins)),
            voters: store.iter().flat_map(|store| store.members.values()).map(|it| address(*it)).collect(),
            ..Answer::default()
        })
    }

    /// Returns the process that the member on `host` finds at the address of the member `id`.
    fn finds(&self, host: Host, id: u64) -> Option<Found> {
        let (cluster, at) = (self.store(host)?.cluster, self.dials(host, id)?);
        let is_there = self.store(at).is_some_and(|found| (found.cluster, found.id) == (cluster, id));
        (is_there && self.reaches(host, at)).then(|| Found { address: address(at), process: process_of(at) })
    }

    /// Returns the record of the member on `judge`, and what it finds out when the process on `mover` announces itself.
    pub fn hearing(&self, judge: Host, mover: Host, rules: Rules) -> Option<(Record, Move)> {
        let (own, id) = (self.store(judge)?, self.store(mover)?.id);
        let old = self.dials(judge, id)?;
        let mut witnesses = Vec::new();
        for other in own.members.keys().filter(|other| ![own.id, id].contains(other)) {
            let at = self.dials(judge, *other)?;
            let is_refused = !self.reaches(judge, at)
                && (self.is_linked(judge, at) || self.cut.as_ref().is_some_and(|cut| cut.rejects));
            if is_refused && !rules.has(Rule::RefusalIsSilence) {
                continue;
            }
            let is_member = |it: &Host| {
                let found = self.active(*it).filter(|_| self.is_linked(judge, *it));
                found.is_some_and(|found| (found.cluster, found.id) == (own.cluster, *other))
            };
            let moved_to = self.hosts().filter(|_| !is_member(&at)).find(is_member);
            witnesses.push(Witness {
                id: *other,
                answer: self.answer(judge, at, rules),
                moved_to: moved_to.map(address),
                finds: moved_to.or(Some(at).filter(is_member)).and_then(|at| self.finds(at, id)),
            });
        }
        let mut peers = self.peers(judge);
        if !rules.has(Rule::MovesAreListed) {
            peers.push(address(mover));
        }
        let change = Move {
            id,
            old: address(old),
            new: address(mover),
            announcer: Some(process_of(mover)),
            at_old: self.answer(judge, old, rules),
            at_new: self.answer(judge, mover, rules),
            witnesses,
            is_before_leader: self.quorum(judge).is_some(),
        };
        Some((self.record_with(judge, rules, peers), change))
    }
}

/// A machine runs one process at a time, so its number can stand for that process.
fn process_of(host: Host) -> u64 {
    host as u64 + 1
}
