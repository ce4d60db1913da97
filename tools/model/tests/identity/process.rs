//! What a process does: it starts, and in each round it asks its targets and takes the step that the real decision
//! returns.

use std::mem;

use quorate_identity::{IdentityRefusal, MoveStep, Step};

use crate::{
    properties::{DATA_KEPT, MAJORITY_SERVES, NO_NEEDLESS_FORK},
    rules::{Rule, Rules},
    world::{Disk, Host, Past, Process, Store, World},
};

impl World {
    /// Starts the process on `host`, as its supervisor does whenever it has exited.
    pub fn start(&mut self, host: Host) {
        let (stored, disk) = (self.stored_writes(), &mut self.machines[host].disk);
        if let Some(removed) = disk.store.take_if(|store| store.is_removed) {
            let earlier = disk.left.map_or(0, |(_, writes)| writes);
            disk.left = Some((removed.cluster, earlier | removed.writes));
        }
        self.check_kept(stored);
        self.machines[host].misdirected_to = None;
        let has_moved =
            self.store(host).is_some_and(|own| own.members.get(&own.id).is_some_and(|at| *at != host));
        self.machines[host].process = Some(Process { has_moved, ..Process::default() });
    }

    fn check_kept(&mut self, before: u64) {
        if before & !self.stored_writes() != 0 {
            self.breaks(DATA_KEPT);
        }
    }

    /// Lets the process on `host` decide once. Returns its step.
    pub fn round(&mut self, host: Host, rules: Rules) -> Step {
        let (mut record, stored) = (self.survey(host, rules), self.stored_writes());
        let step = match record.next_step() {
            Step::StandAside(conflict)
                if !rules.has(Rule::TieStopsBoth) && conflict.to_string().contains("None of") =>
            {
                Step::Serve(Some(conflict))
            }
            step => step,
        };
        self.judge_step(host, &step);
        let must_hold_back = self.must_hold_back(host);
        let stands_aside = matches!(step, Step::StandAside(_));
        record.observe_step(&step);
        if let Some(store) = &mut self.machines[host].disk.store {
            store.refused = record.refused().cloned();
        }
        if self.store(host).is_some() {
            self.store_mut(host).memory = record.memory().clone();
            let process = self.process_mut(host);
            (process.has_decided, process.stands_aside) = (true, stands_aside);
            process.is_serving = record.is_serving();
            process.later_voters.clone_from(record.later_voters());
            process.holds_back =
                rules.has(Rule::SoleVoterWaits) && record.voter_beside_sole_voter().is_some();
        }
        if must_hold_back && matches!(step, Step::Serve(_)) && self.quorum(host).is_some() {
            self.breaks(NO_NEEDLESS_FORK);
        }
        if self.process_mut(host).holds_back && self.must_go_on(host) {
            self.breaks(MAJORITY_SERVES);
        }

        match &step {
            Step::Bootstrap(_) => self.bootstrap(host),
            Step::Join(members) => self.join(host, members, rules),
            Step::Serve(_) => self.serve(host, rules),
            Step::StandAside(_) if !rules.has(Rule::LoserKeepsData) => {
                (self.machines[host].disk, self.machines[host].process) = (Disk::default(), None);
            }
            Step::Stop(IdentityRefusal::Removed) => {
                self.store_mut(host).is_removed = true;
                self.machines[host].process = None;
            }
            Step::Stop(_) => self.machines[host].process = None,
            Step::Resume | Step::Wait(_) | Step::StandAside(_) => {}
        }
        self.check_kept(stored);
        step
    }

    fn bootstrap(&mut self, host: Host) {
        let own = self.own_address(host);
        let list = self.peers(host);
        let founders = self.machines[host].list.clone();
        if let Some(prepared) = &mut self.machines[host].disk.store {
            (prepared.is_prepared, prepared.members) = (false, [(1, host)].into());
            if let Some(origin) = &mut prepared.memory.origin {
                origin.note_first_start(&own, list.into_iter().collect());
            }

            let past = &mut prepared.past;
            if mem::take(&mut past.in_backup).is_disjoint(&founders) {
                past.replaces.clear();
            }
            past.made_for = founders;
            return;
        }
        let first = self.new_cluster((1..).zip(founders).collect(), 0);
        for (id, founder) in first.members.clone() {
            self.machines[founder].disk.store = Some(Store { id, ..first.clone() });
        }
    }

    /// The leader admits a replica under a new id, in place of the member at its address.
    fn join(&mut self, host: Host, members: &[String], rules: Rules) {
        let asked = members.iter().flat_map(|address| self.hosts_behind(address));
        let leader = asked.filter_map(|member| self.leader_of(member)).find(|it| self.is_linked(host, *it));
        if let Some(leader) = leader {
            self.admit(leader, host, host, rules);
        }
    }

    /// Makes the process on `host` a member, in place of the one that the cluster has on `replaced`.
    pub fn admit(&mut self, leader: Host, host: Host, replaced: Host, rules: Rules) {
        self.commit(leader, rules, |store| {
            store.members.retain(|_, at| *at != replaced && *at != host);
            store.highest_id += 1;
            store.members.insert(store.highest_id, host);
        });
        let Store { cluster, members, highest_id, writes, past, .. } = self.store_mut(leader).clone();
        let Past { is_copied, replaces, made_for, .. } = past;
        let past = Past { is_copied, replaces, made_for, ..Past::default() };
        let store = Store { cluster, id: highest_id, members, highest_id, writes, past, ..Store::default() };
        self.machines[host].disk.store = Some(store);

        if let Some((left, writes)) = &mut self.machines[host].disk.left
            && *left == cluster
            && !rules.has(Rule::AsideIsKept)
        {
            *writes = 0;
        }
    }

    fn serve(&mut self, host: Host, rules: Rules) {
        self.announce(host, rules);
        let Some(leader) = self.leader_of(host) else { return };

        // A member is ready only once it has caught up, and the leader's entries then show that it is not the only voter.
        if self.process_mut(host).holds_back {
            return;
        }

        self.process_mut(host).has_been_ready = true;
        self.process_mut(host).is_serving = self.record(host, rules).is_serving();
        match (leader == host, self.written.contains(&host)) {
            (true, false) => self.commit(host, rules, |_| {}),
            (true, true) => self.replicate(host, self.called_by(host), rules),
            (false, _) => {}
        }
    }

    /// Tells the members on the list and in the membership where this member runs.
    fn announce(&mut self, host: Host, rules: Rules) {
        let Store { cluster, id, members, .. } = self.store_mut(host).clone();
        if self.quorum(host).is_some() && members[&id] != host {
            return self.commit(host, rules, |store| _ = store.members.insert(id, host));
        }
        for judge in self.hosts().filter(|judge| *judge != host) {
            let is_called =
                self.machines[host].list.contains(&judge) || members.values().any(|at| *at == judge);
            let is_member = self.active(judge).is_some_and(|it| it.cluster == cluster && it.id != id);
            if !(is_called && is_member && self.is_linked(host, judge)) || self.dials(judge, id) == Some(host)
            {
                continue;
            }
            // While there is a leader, it alone decides.
            let judge = self
                .leader_of(judge)
                .filter(|it| self.store(*it).is_some_and(|it| it.id != id))
                .unwrap_or(judge);
            let Some((record, change)) = self.hearing(judge, host, rules) else { continue };
            match record.judge(&change) {
                MoveStep::Refuse(_) => continue,
                MoveStep::Follow => _ = self.process_mut(judge).followed.insert(id, host),
                MoveStep::Commit => {}
            }
            if self.quorum(judge).is_some() && self.store_mut(judge).members.get(&id) != Some(&host) {
                self.commit(judge, rules, |store| _ = store.members.insert(id, host));
            }
        }
    }
}
