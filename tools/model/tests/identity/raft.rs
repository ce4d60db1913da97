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
            (*leader == host || self.called_by(*leader).contains(&host)) && self.quorum(*leader).is_some()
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
            let mut record = self.record(host, rules);
            if rules.has(Rule::MovesAreListed)
                && record.check_leader(from.id, &self.own_address(leader)).is_err()
            {
                continue;
            }
            if self.store_mut(host).writes & !from.writes != 0 {
                record.observe_lost_writes();
                self.store_mut(host).memory = record.memory().clone();
                continue;
            }
            let own = self.store_mut(host);
            (own.members, own.highest_id, own.writes) = (from.members.clone(), from.highest_id, from.writes);
            own.past.is_copied = from.past.is_copied;
            self.process_mut(host).followed.clear();
            self.written.insert(host);
        }
    }

    /// Whether this member, or one that it calls, knows that it was removed.
    pub fn learns_of_removal(&self, host: Host) -> bool {
        let Some(own) = self.store(host) else { return false };
        let listed = self.machines[host].list.iter().chain(own.members.values());
        let mut others = listed.filter(|at| self.is_linked(host, **at)).filter_map(|at| self.active(*at));
        others.any(|it| {
            it.cluster == own.cluster && own.id <= it.highest_id && !it.members.contains_key(&own.id)
        })
    }
}
