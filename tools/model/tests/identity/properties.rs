//! What must hold. Some properties are about a state, and others about the step that a process is about to take.

use quorate_identity::{IdentityRefusal, Step};

use crate::{
    rules::Rules,
    world::{Host, Store, World},
};

pub const ONE_SERVES: &str =
    "replicas that share a list and reach each other end with at most one serving cluster";
pub const ONE_QUORUM: &str = "a copy of one member never gives its cluster a second quorum";
pub const STAGING_APART: &str = "no member moves to the staging environment";
pub const ADVICE_WORKS: &str =
    "following the messages restores service, whichever cluster the operator keeps";
pub const DATA_KEPT: &str = "no step discards the only copy of a write";
pub const MAJORITY_SERVES: &str = "no process outside a healthy quorum stops a member of that quorum";
pub const REFUSAL_LASTS: &str = "a supervisor's retries never turn a refusal into a win";
pub const INCUMBENT_SERVES: &str = "a cluster that has never served does not stop one that does";
pub const RECOVERY_LASTS: &str = "a member that has met the successor of its cluster does not serve";
pub const NO_NEEDLESS_FORK: &str =
    "a sole voter starts no second history beside a later member that it can ask";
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
        if let Some(property) = self.broken_by(host, step) {
            self.breaks(property);
        }
        self.extend_past(host, step);
    }

    fn broken_by(&self, host: Host, step: &Step) -> Option<&'static str> {
        let disk = &self.machines[host].disk;
        let past = disk.store.as_ref().map(|store| store.past.clone()).unwrap_or_default();
        let was_refused = past.refused_on == Some(host);
        let lists_host = |at: &Host| *at != host && self.machines[*at].list.contains(&host);

        match step {
            Step::Bootstrap(None) if disk.left.is_some() || !self.answering(host).is_empty() => {
                Some(FOUNDED_BY_INTENT)
            }
            Step::Bootstrap(Some(_)) if was_refused && self.has_data_on_list(host) => Some(REFUSAL_LASTS),
            Step::Join(_) if !self.listed(host).iter().any(lists_host) => Some(JOINED_BY_INTENT),
            Step::Serve(_) if was_refused => Some(REFUSAL_LASTS),
            Step::Serve(_) if past.successor_at.is_some() => Some(RECOVERY_LASTS),
            Step::StandAside(_) if past.successor_at.is_some() => None,
            Step::StandAside(_) if self.is_only_one_that_has_served(host) => Some(INCUMBENT_SERVES),
            Step::StandAside(_) | Step::Stop(_) if self.must_go_on(host) => Some(MAJORITY_SERVES),
            _ => None,
        }
    }

    fn extend_past(&mut self, host: Host, step: &Step) {
        let Some(own) = &mut self.machines[host].disk.store else { return };
        let has_moved = own.members.get(&own.id) != Some(&host);
        let past = &mut own.past;

        match step {
            Step::Bootstrap(_) => past.refused_on = None,
            Step::Serve(_) => past.has_given_way = false,
            Step::StandAside(_) => past.has_given_way = true,
            Step::Stop(IdentityRefusal::StillAnswers(_)) => past.refused_on = Some(host),
            Step::Stop(IdentityRefusal::Copy { .. }) if has_moved => past.refused_on = Some(host),
            Step::Stop(IdentityRefusal::LostWrites(_)) if own.members.len() == 1 => {
                past.refused_on = Some(host);
                past.has_given_way = true;
            }
            _ => {}
        }
    }

    /// Whether the member on `host` is a sole voter that has not led yet, while a later member on its list has all its
    /// writes, and expects a member on `host`.
    pub fn must_hold_back(&self, host: Host) -> bool {
        let Some(own) = self.store(host).filter(|own| own.members.len() == 1) else { return false };
        if self.machines[host].process.as_ref().is_none_or(|process| process.has_been_ready) {
            return false;
        }

        self.answering(host).iter().any(|(at, other)| {
            let is_later_member = other.cluster == own.cluster && other.id > own.highest_id;
            let is_at_home =
                other.members.get(&other.id) == Some(at) && self.machines[host].list.contains(at);
            let leads_list = self.quorum(*at).is_some() && self.machines[*at].list.contains(&host);
            let expects_host = leads_list || other.members.values().any(|voter| *voter == host);
            is_later_member && is_at_home && expects_host && !self.lacks_writes_of(*at, host)
        })
    }

    /// Clients write to every cluster that serves, so one with a single write has never served.
    fn is_only_one_that_has_served(&self, host: Host) -> bool {
        let Some(own) = self.store(host) else { return false };
        let listed = self.listed(host);
        let is_untried = |at: &Host| {
            self.store(*at).is_some_and(|it| it.cluster == own.cluster || it.writes.count_ones() == 1)
        };
        let is_uncontested = listed.iter().all(is_untried) && self.clusters == listed.len() as u64;

        let process = self.machines[host].process.as_ref();
        let is_incumbent = process.is_some_and(|it| it.has_been_ready && !it.stands_aside);
        is_incumbent && is_uncontested && !self.has_rolled_back
    }

    /// Whether another machine on the list of `host` has the data of a cluster, even if it is down.
    fn has_data_on_list(&self, host: Host) -> bool {
        self.listed(host).into_iter().any(|at| at != host && self.store(at).is_some())
    }

    /// Updates [`Past::successor_at`](crate::world::Past::successor_at) with the machines that answer now.
    fn look_for_successor(&mut self, host: Host) {
        let Some(own) = self.store(host) else { return };
        let answering = self.answering(host);
        let succeeds = |(at, other): &&(Host, &Store)| {
            let on_its_list = || answering.iter().filter(|(at, _)| other.past.made_for.contains(at));
            let is_on_its_list = |cluster| on_its_list().any(|(_, store)| store.cluster == cluster);
            let is_meant_to = self.descends_from(*at, host) && other.past.replaces.contains(&own.cluster);
            is_meant_to && is_on_its_list(own.cluster) && is_on_its_list(other.cluster)
        };

        let seen = answering.iter().find(succeeds).map(|(at, _)| *at);
        let list = &self.machines[host].list;
        let remembered = own.past.successor_at.filter(|at| list.contains(at) && !self.reaches(host, *at));
        self.store_mut(host).past.successor_at = seen.or(remembered);
    }
}
