//! Raft, reduced to who can lead and which writes each member has. Elections and replication take no time.

use std::collections::BTreeSet;

use crate::{
    rules::{Rule, Rules},
    world::{Host, Store, World},
};

impl World {
    /// Returns the data of a member that takes part in Raft now.
    pub fn active(&self, host: Host) -> Option<&Store> {
        let process = self.machines[host].process.as_ref()?;
        self.store(host).filter(|_| process.has_decided && !process.stands_aside)
    }

    /// Returns the machine that the member on `host` dials to reach the member `id`.
    pub fn dials(&self, host: Host, id: u64) -> Option<Host> {
        let followed = self.machines[host].process.as_ref()?.followed.get(&id);
        followed.or(self.store(host)?.members.get(&id)).copied()
    }

    /// Returns the other members that answer the calls of the member on `host`.
    pub fn called_by(&self, host: Host) -> Vec<Host> {
        let Some(own) = self.active(host) else { return Vec::new() };
        let answering = own.members.keys().filter(|id| **id != own.id).filter_map(|id| {
            let at = self.dials(host, *id).filter(|at| self.is_linked(host, *at))?;
            self.active(at).filter(|other| (other.cluster, other.id) == (own.cluster, *id)).map(|_| at)
        });
        answering.collect()
    }

    /// Returns the machines that elect the member on `host`, if they are a quorum. A voter accepts only the process
    /// that it finds at the candidate's address.
    pub fn quorum(&self, host: Host) -> Option<BTreeSet<Host>> {
        let own = self.active(host).filter(|own| own.members.contains_key(&own.id))?;
        if self.machines[host].process.as_ref()?.holds_back {
            return None;
        }

        let votes = |at: &Host| {
            let is_behind = self.store(*at).is_some_and(|voter| voter.writes & !own.writes == 0);
            is_behind && self.dials(*at, own.id).is_none_or(|found| found == host)
        };
        let voters: BTreeSet<_> = self.called_by(host).into_iter().filter(votes).chain([host]).collect();
        (voters.len() * 2 > own.members.len()).then_some(voters)
    }

    /// Whether the member on `leader` lacks a write that another member of its cluster, on `host`, has committed.
    pub fn lacks_writes_of(&self, leader: Host, host: Host) -> bool {
        let both = self.store(leader).zip(self.store(host));
        both.is_some_and(|(leader, own)| leader.cluster == own.cluster && own.writes & !leader.writes != 0)
    }

    /// Returns a leader that the member on `host` follows, or is.
    pub fn leader_of(&self, host: Host) -> Option<Host> {
        self.hosts().find(|leader| {
            let is_followed = self.called_by(*leader).contains(&host) && !self.lacks_writes_of(*leader, host);
            (*leader == host || is_followed) && self.quorum(*leader).is_some()
        })
    }

    /// Commits a write on a leader, and sends it to the members that it reaches before or after the change.
    pub fn commit(&mut self, leader: Host, rules: Rules, change: impl FnOnce(&mut Store)) {
        let (mut followers, write) = (self.called_by(leader), self.new_write());
        change(self.store_mut(leader));
        self.store_mut(leader).writes |= write;
        self.process_mut(leader).followed.clear();
        followers.extend(self.called_by(leader));
        self.replicate(leader, followers, rules);
    }

    pub fn replicate(&mut self, leader: Host, followers: Vec<Host>, rules: Rules) {
        let from = self.store_mut(leader).clone();
        self.written.insert(leader);
        for host in followers {
            if !self.admits_leader(host, leader, rules) {
                continue;
            }
            if rules.has(Rule::LogsAreCompared) && self.lacks_writes_of(leader, host) {
                continue;
            }
            let own = self.store_mut(host);
            (own.members, own.highest_id, own.writes) = (from.members.clone(), from.highest_id, from.writes);
            own.past.is_copied = from.past.is_copied;
            self.process_mut(host).followed.clear();
            self.written.insert(host);
        }
    }

    /// Whether the member on `host` accepts calls from a leader at the address of `leader`.
    pub fn admits_leader(&self, host: Host, leader: Host, rules: Rules) -> bool {
        let id = self.store(leader).expect("a leader has data").id;
        !rules.has(Rule::MovesAreListed)
            || self.record(host, rules).check_leader(id, &self.own_address(leader)).is_ok()
    }

    /// Returns the member of the same cluster that answers questions from `host` about other members, at the name of `at`.
    pub fn informant(&self, host: Host, at: Host, rules: Rules) -> Option<Host> {
        let at = if rules.has(Rule::AddressIsChecked) { at } else { self.resolve(at) };
        let is_member = self.active(at)?.cluster == self.store(host)?.cluster;
        (is_member && self.is_linked(host, at)).then_some(at)
    }

    /// Whether the member on `at` knows that the one on `host` was removed. The two may be the same.
    pub fn knows_as_removed(&self, at: Host, host: Host) -> bool {
        let Some((knower, own)) = self.store(at).zip(self.store(host)) else { return false };
        knower.cluster == own.cluster && own.id <= knower.highest_id && !knower.members.contains_key(&own.id)
    }
}
