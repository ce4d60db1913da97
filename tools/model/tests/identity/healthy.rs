//! Which members nothing may stop. This is judged by what has really happened, and not by what a member can know.
//!
//! Each exception here is an assumption under "Promises" in docs/adr/0036-identity.md.

use std::collections::BTreeSet;

use quorate_identity::Step;

use crate::{
    rules::Rules,
    world::{Host, Store, World},
};

impl World {
    /// Whether the member on `host` belongs to a healthy quorum, and has no rival that it may lose to. The other exception,
    /// a successor, is left to the caller.
    pub fn must_go_on(&self, host: Host) -> bool {
        let Some(quorum) = self.healthy_quorum(host) else { return false };
        let listed = self.listed(host);
        let on_list = quorum.iter().filter(|at| listed.contains(at)).count();
        let has_list_majority = on_list * 2 > listed.len() && !self.machines[host].shares_name;

        let has_given_way = self.store(host).is_some_and(|own| own.past.has_given_way);
        has_list_majority || !(has_given_way || self.has_rival(host))
    }

    /// Returns the running members beside `host`, if they are a quorum of its cluster and have all its writes.
    pub fn healthy_quorum(&self, host: Host) -> Option<Vec<Host>> {
        let cluster = self.store(host)?.cluster;
        let real = |at: Host| self.store(at).filter(|it| it.cluster == cluster && !it.past.is_copied);
        let all_writes = self.hosts().filter_map(real).fold(0, |all, store| all | store.writes);

        let running = || self.hosts().filter(|at| self.reaches(host, *at));
        let newest = running().filter_map(real).find(|store| store.writes == all_writes)?;
        let is_member = |at: &Host| real(*at).is_some_and(|store| newest.members.get(&store.id) == Some(at));

        // A voter whose disk has forgotten a write can be elected by one that has never had it. Neither can know.
        let lacks_writes = |at: Host| self.store(at).is_some_and(|store| all_writes & !store.writes != 0);
        let can_elect = |at: Host, leader: Host| {
            self.quorum_after_start(leader).is_some_and(|voters| voters.contains(&at))
        };
        let is_misled = |at: Host| self.hosts().any(|leader| lacks_writes(leader) && can_elect(at, leader));
        let quorum: Vec<_> = running().filter(is_member).filter(|at| !is_misled(*at)).collect();

        (quorum.contains(&host) && quorum.len() * 2 > newest.members.len()).then_some(quorum)
    }

    /// Like [`World::quorum`], but also for a process that is still starting. The voters already find it at its address.
    fn quorum_after_start(&self, host: Host) -> Option<BTreeSet<Host>> {
        if self.machines[host].process.as_ref()?.has_decided {
            return self.quorum(host);
        }

        let step = self.survey(host, Rules::ALL).next_step();
        let mut started = self.clone();
        started.process_mut(host).has_decided = matches!(step, Step::Serve(_));
        started.quorum(host)
    }

    /// Whether another cluster, or another history of the same cluster, competes for the list of `host`.
    fn has_rival(&self, host: Host) -> bool {
        let Some(own) = self.store(host) else { return false };
        let answering = self.answering(host);
        let process = self.machines[host].process.clone().unwrap_or_default();

        let mut others = answering.iter().filter(|(_, it)| it.cluster != own.cluster || it.past.is_copied);
        others.any(|(at, other)| {
            let claims_host = self.peers(*at).contains(&self.own_address(host))
                || other.members.values().any(|member| *member == host);
            let size = answering.iter().filter(|(_, it)| it.cluster == other.cluster).count();
            let owns_list = !process.has_been_ready && size * 2 > self.listed(host).len();

            // A sole voter that has moved cannot know whether it is the original, or a copy of the one that has stayed.
            let is_same_member = (other.cluster, other.id) == (own.cluster, own.id);
            let may_be_original = is_same_member && process.has_moved && own.members.len() == 1;

            claims_host || owns_list || may_be_original || self.descends_from(host, *at)
        })
    }

    /// Whether the data on `host` was recovered or restored from the cluster that `other` has.
    pub fn descends_from(&self, host: Host, other: Host) -> bool {
        let origin = self.machines[host].disk.store.as_ref().and_then(|own| own.memory.origin.as_ref());
        origin
            .zip(self.store(other))
            .is_some_and(|(origin, other)| origin.predecessors.contains(&other.cluster))
    }

    pub fn listed(&self, host: Host) -> Vec<Host> {
        self.peers(host).iter().flat_map(|name| self.hosts_behind(name)).collect()
    }

    /// Returns the members that answer on the list of `host`, including itself.
    pub fn answering(&self, host: Host) -> Vec<(Host, &Store)> {
        let reached = self.listed(host).into_iter().filter(|at| self.reaches(host, *at));
        reached.filter_map(|at| Some((at, self.store(at)?))).collect()
    }
}
