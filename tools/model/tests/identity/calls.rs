//! Fills the real [`Record`] of a process with what its disk says, and with the answers of the others.

use quorate_identity::{
    Answer, Data, Directory, Found, Leader, Memory, Move, Record, Settings, Target, Witness,
};

use crate::{
    rules::{Rule, Rules},
    world::{Host, Store, World, address},
};

/// Silent addresses that keep any cluster from having a majority of the list.
const PADDING: [&str; 5] = ["v", "w", "x", "y", "z"];

/// The model has no terms, so all leaders report the same one.
const TERM: u64 = 1;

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
                has_moved: process.has_moved,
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
        record.recall_later_voters(process.later_voters);
        if rules.has(Rule::RefusalLasts) {
            record.recall(store.and_then(|store| store.refused.clone()));
        }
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
        if self.informant(host, host, rules) == Some(host) && self.knows_as_removed(host, host) {
            record.observe_removal();
        }
        for leader in self.hosts().filter(|leader| self.sends_contradiction(*leader, host, rules)) {
            let id = self.store(leader).expect("a leader has data").id;
            record.observe_contradiction(id, &self.own_address(leader), TERM);
        }

        for target in record.targets() {
            let is_own_name = matches!(target, Target::OwnName(_));
            let is_member = matches!(target, Target::Member(..) | Target::InPlaceOf(..));
            if (is_starting || rules.has(Rule::ListIsWatched))
                && (!is_own_name || rules.has(Rule::OwnNameIsAsked))
            {
                let hosts = self.hosts_behind(target.address()).into_iter();
                let answers = hosts.map(|at| {
                    let named = self.hosts().find(|named| address(*named) == *target.address());
                    let is_informant = named.and_then(|named| self.informant(host, named, rules)) == Some(at);
                    let reports_removal = is_member && is_informant && self.knows_as_removed(at, host);

                    let answer =
                        self.answer(host, at, rules).map(|answer| Answer { reports_removal, ..answer });
                    (address(at), answer.ok_or_else(String::new))
                });
                record.observe(target.address(), answers.collect());
            }
        }
        if let Some(own) = self.store(host).filter(|_| is_starting || self.leader_of(host).is_none()) {
            let others = own.members.values().filter(|at| **at != host);
            let informants = others.filter_map(|at| self.informant(host, *at, rules));
            record.observe_found(informants.filter_map(|at| self.finds(at, own.id)).collect());
        }
        record
    }

    fn sends_contradiction(&self, leader: Host, host: Host, rules: Rules) -> bool {
        rules.has(Rule::LogsAreCompared)
            && self.lacks_writes_of(leader, host)
            && self.quorum(leader).is_some()
            && self.called_by(leader).contains(&host)
            && self.admits_leader(host, leader, rules)
    }

    /// Returns what the member on `at` tells the one on `from` about its leadership.
    fn leader(&self, from: Host, at: Host, rules: Rules) -> Option<Leader> {
        let mut quorum = self.quorum(at)?;
        if !rules.has(Rule::ForksAreWeighed) {
            quorum.extend(self.hosts());
        }

        let followers = quorum.into_iter().filter_map(|it| Some((self.store(it)?.id, self.own_address(it))));
        let lacks_commits = rules.has(Rule::LogsAreCompared) && self.lacks_writes_of(at, from);
        Some(Leader { term: TERM, followers: followers.collect(), lacks_commits })
    }

    /// Returns what the process on `at` answers to a call from `from`.
    fn answer(&self, from: Host, at: Host, rules: Rules) -> Option<Answer> {
        let process = self.machines[at].process.as_ref().filter(|_| self.is_linked(from, at))?;
        let (store, left) = (self.machines[at].disk.store.as_ref(), self.left(at, rules));
        let mut peers = self.peers(at);
        if store.is_some() && !(rules.has(Rule::JoinsAreListed) && rules.has(Rule::StrangersAreIgnored)) {
            peers.push(self.own_address(from));
        }
        let mut origin = store.and_then(|store| store.memory.origin.clone());
        if let Some(origin) = origin.as_mut().filter(|_| !rules.has(Rule::SuccessorIsForAList)) {
            origin.address = address(at);
            origin.list.extend(peers.clone());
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
            stands_aside_for: store.map(|store| store.memory.winners()).unwrap_or_default(),
            has_moved: process.has_moved,
            leader: self.leader(from, at, rules),
            origin: origin.filter(|_| rules.has(Rule::SuccessorWins)),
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
            announcer: process_of(mover),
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
