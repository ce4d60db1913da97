//! What must hold. Some properties are about a state, and others about the step that a process is about to take.

use quorate_identity::Step;

use crate::{
    rules::Rules,
    world::{Host, World},
};

pub const ONE_SERVES: &str =
    "replicas that share a list and reach each other end with at most one serving cluster";
pub const ONE_QUORUM: &str = "a copy of one member never gives its cluster a second quorum";
pub const STAGING_APART: &str = "no member moves to the staging environment";
pub const ADVICE_WORKS: &str =
    "following the messages restores service, whichever cluster the operator keeps";
pub const DATA_KEPT: &str = "no step discards the only copy of a write";
pub const MAJORITY_SERVES: &str = "a wrong volume never stops a healthy majority";
pub const INCUMBENT_SERVES: &str = "a cluster that has never served does not stop one that does";
pub const RECOVERY_LASTS: &str = "a member that has met the successor of its cluster does not serve";
pub const FOUNDED_BY_INTENT: &str = "no cluster is founded beside one that the founder knows of";
pub const JOINED_BY_INTENT: &str = "a replica joins only a cluster that lists it";

impl World {
    /// Returns a property that is broken in this state.
    pub fn violation(&self, rules: Rules) -> Option<&'static str> {
        let quorums: Vec<_> = self.hosts().filter_map(|host| Some((host, self.quorum(host)?))).collect();
        let pairs = quorums.iter().flat_map(|a| quorums.iter().map(move |b| (a, b)));
        let rivals: Vec<_> = pairs.filter(|(a, b)| a.1.is_disjoint(&b.1)).map(|(a, b)| (a.0, b.0)).collect();
        let cluster = |host: Host| self.store(host).map(|store| store.cluster);
        let is_staged = |host: Host| self.machines[host].is_staging;

        // The copy of a sole voter is a majority. It can only be stopped once the two reach each other.
        let needs_others =
            |host: Host| !is_staged(host) && self.store(host).is_some_and(|own| own.members.len() > 1);
        let is_split =
            |&(a, b): &(Host, Host)| cluster(a) == cluster(b) && needs_others(a) && needs_others(b);
        if !self.has_rolled_back && rivals.iter().any(is_split) {
            return Some(ONE_QUORUM);
        }
        let mut production =
            self.hosts().filter(|host| !is_staged(*host)).filter_map(|host| self.store(host));
        if production.any(|store| store.members.values().any(|host| is_staged(*host))) {
            return Some(STAGING_APART);
        }
        if self.broken.is_some() || !self.is_at_rest(rules) {
            return self.broken;
        }
        if rivals.iter().any(|&(a, b)| self.peers(a) == self.peers(b) && self.is_linked(a, b)) {
            return Some(ONE_SERVES);
        }
        let is_cured = |chosen| self.clone().recovers_by_advice(chosen, rules);
        let mut choices =
            self.hosts().filter(|host| (0..*host).all(|other| cluster(other) != cluster(*host)));
        (self.cut.is_none() && !choices.all(is_cured)).then_some(ADVICE_WORKS)
    }

    /// Whether no running process would change anything.
    fn is_at_rest(&self, rules: Rules) -> bool {
        self.hosts().filter(|host| self.machines[*host].process.is_some()).all(|host| {
            let mut after = self.clone();
            after.round(host, rules);
            after == *self
        })
    }

    /// Notes the property that the process on `host` breaks by taking `step`, if any.
    pub fn judge_step(&mut self, host: Host, step: &Step) {
        self.look_for_successor(host);
        let (machine, own) = (&self.machines[host], self.store(host));
        let listed: Vec<_> = self.peers(host).iter().flat_map(|name| self.hosts_behind(name)).collect();
        let answering =
            || listed.iter().filter(|at| self.reaches(host, **at)).filter_map(|at| self.store(*at));
        let has_successor = own.is_some_and(|own| own.successor_at.is_some());
        let broken = match (step, own) {
            (Step::Bootstrap(None), _) if machine.disk.left.is_some() || answering().next().is_some() => {
                FOUNDED_BY_INTENT
            }
            (Step::Join(_), _)
                if !listed.iter().any(|at| *at != host && self.machines[*at].list.contains(&host)) =>
            {
                JOINED_BY_INTENT
            }
            (Step::Serve(_), _) if has_successor => RECOVERY_LASTS,
            (Step::StandAside(_), Some(own)) if !has_successor => {
                let allies = answering().filter(|other| other.cluster == own.cluster).count();
                let is_incumbent =
                    machine.process.as_ref().is_some_and(|it| it.has_been_ready && !it.stands_aside);
                // Clients write to every cluster that serves, so one with a single write has never served.
                let is_untried = |at: &Host| {
                    self.store(*at).is_some_and(|it| it.cluster == own.cluster || it.writes.count_ones() == 1)
                };
                let is_uncontested = listed.iter().all(is_untried) && self.clusters == listed.len() as u64;
                match allies * 2 > listed.len() && !machine.shares_name {
                    true => MAJORITY_SERVES,
                    false if is_incumbent && is_uncontested && !self.has_rolled_back => INCUMBENT_SERVES,
                    false => return,
                }
            }
            _ => return,
        };
        self.breaks(broken);
    }

    /// Updates [`Store::successor_at`](crate::world::Store::successor_at) with the machines that answer now.
    fn look_for_successor(&mut self, host: Host) {
        let Some(own) = self.store(host) else { return };
        let (peers, list) = (self.peers(host), &self.machines[host].list);
        let succeeds = |at: &Host| {
            let origin = self.store(*at).and_then(|other| other.memory.origin.as_ref());
            origin.is_some_and(|it| it.predecessors.contains(&own.cluster) && peers.contains(&it.address))
        };
        let seen = list.iter().copied().filter(|at| self.reaches(host, *at)).find(succeeds);
        let remembered = own.successor_at.filter(|at| list.contains(at) && !self.reaches(host, *at));
        self.store_mut(host).successor_at = seen.or(remembered);
    }
}
