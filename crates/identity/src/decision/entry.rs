//! The steps of a member that has not run Raft yet.

use std::collections::BTreeSet;

use quorate_types::{ClusterId, mutant::Mutant};

use super::{
    Step,
    sides::{Side, winner},
};
use crate::{Answer, Directory, IdentityRefusal, Record, Refused, Wait};

impl Record {
    /// Decides the next step of a replica without data. It joins the cluster that answers at the addresses in `peers`,
    /// and may bootstrap one only if there is none. Each cluster that answers is a [`Side`].
    pub(super) fn step_of_vacant_replica(
        &self,
        enrolled_in: Option<ClusterId>,
        left: Option<ClusterId>,
    ) -> Step {
        let mut sides = self.sides_of_peers();
        if sides.iter().any(|side| Some(side.cluster_id) == enrolled_in) {
            return Step::Resume;
        }

        let is_minority = !sides.iter().any(|side| side.has_majority()) && self.silent().is_empty();
        if sides.is_empty() || (Mutant::LossHidden.is_on() && is_minority) {
            return self.step_without_cluster(left);
        }

        // If a cluster expects a member at this replica's address, ignore the clusters that do not, unless they have
        // a majority of `peers`.
        if sides.iter().any(Side::claims_this_member) {
            sides.retain(|side| side.claims_this_member() || side.has_majority());
        }
        let Some((side, _)) = winner(&sides) else { return Step::Wait(Wait::SeveralClusters(sides)) };
        let members: Vec<_> = side.addresses.iter().cloned().collect();

        // Join only if a member has this replica in its own `peers`. Otherwise the members could lose their disks and
        // bootstrap a second cluster without asking this replica, or a mistyped address could lead to a foreign cluster.
        let answers = || members.iter().flat_map(|address| self.answers_at(address));

        // If any member serves, trust only the lists of serving members. The others may have been removed.
        let is_any_serving = answers().any(|answer| answer.is_serving);
        let lists_this_replica =
            |it: &Answer| it.is_serving == is_any_serving && it.peers.contains(&self.settings.own);
        if !answers().any(lists_this_replica) {
            return Step::Wait(Wait::Unlisted(members));
        }

        Step::Join(members)
    }

    /// A cluster is new only if every listed replica says that it has never had data, and that it has the same list.
    fn step_without_cluster(&self, left: Option<ClusterId>) -> Step {
        let settings = &self.settings;
        if let Some(wait) = self.shared_name().or(left.map(Wait::HasLeft)) {
            return Step::Wait(wait);
        }

        // A silent replica may have the data of a cluster, and one that was removed shows that there is a cluster.
        let silent = self.silent();
        if !silent.is_empty() && !Mutant::SilenceIsEmpty.is_on() {
            return Step::Wait(Wait::Silent(silent));
        }
        if let Some((address, left)) = self.answers_of_others().find_map(|(at, it)| Some((at, it.left?))) {
            return Step::Wait(Wait::OtherHasLeft(address.clone(), left));
        }

        let agrees =
            |it: &Answer| it.is_vacant && it.peers == settings.peers && it.founders == settings.founders;
        let others = self.answers_of_others().filter(|(_, answer)| !agrees(answer));
        let others: Vec<_> = others.map(|(address, _)| address.clone()).collect();
        if !others.is_empty() && !Mutant::LossHidden.is_on() {
            return Step::Wait(Wait::OtherList(others));
        }

        // All replicas have the same sorted list, so they agree on the one that bootstraps.
        match settings.peers.first().filter(|first| **first != settings.own) {
            Some(first) => Step::Wait(Wait::NotFirst(first.clone())),
            None => Step::Bootstrap(None),
        }
    }

    /// A restored replica founds its cluster alone. That cluster would displace its predecessor, so it is not founded
    /// while another cluster is in working order.
    pub(super) fn step_of_restored_replica(&self, cluster_id: ClusterId) -> Step {
        let has_leader = |address: &String| self.answers_at(address).any(|answer| answer.leader.is_some());
        let mut sides = self.sides_of_peers().into_iter();
        let running = sides.find(|side| side.has_majority() || side.addresses.iter().any(has_leader));
        if let Some(side) = running {
            return Step::Stop(IdentityRefusal::StillAnswers(side));
        }

        if let Some(wait) = self.shared_name() {
            return Step::Wait(wait);
        }
        self.bootstrap_unless_called(Some(cluster_id))
    }

    /// Restored data that has found a cluster running needs evidence that the cluster is gone. Silence is none.
    fn step_after_refusal(&self, refused: &Refused) -> Option<Step> {
        if refused.found_at.is_empty() {
            return Some(Step::Stop(IdentityRefusal::Earlier(refused.clone())));
        }

        // The cluster may have moved on from where it was found. Outside the list, nothing would displace it.
        let listed = self.settings.addresses().filter(|at| **at != self.settings.own);
        let may_have_data = |address: &&String| self.answers_at(address).all(|answer| answer.has_data);
        let pending: Vec<_> = listed.filter(may_have_data).cloned().collect();

        (!pending.is_empty()).then_some(Step::Wait(Wait::OldCluster(pending)))
    }

    /// The member with the lowest id founds the cluster, once all founding members have answered and none has data
    /// (docs/adr/0036-identity.md). `own` is the cluster that this member is enrolled in, or was restored for.
    pub(super) fn step_of_founding_member(&self, own: Option<ClusterId>) -> Step {
        let settings = &self.settings;
        let is_founder = settings.join.is_empty() && settings.members.keys().next() == Some(&settings.id);
        let answers = || self.answers_of_others().map(|(_, answer)| answer);

        // The others start Raft only when the founder asks for their votes. So if one of them has, the founder has
        // too, and stopped before it could record that.
        if own.is_some() && (!is_founder || answers().any(|answer| answer.cluster() == own)) {
            return Step::Resume;
        }

        if let Some(answer) = answers().find(|answer| answer.has_data) {
            return Step::Stop(IdentityRefusal::ClusterExists {
                member: answer.member_id,
                cluster_id: answer.cluster_id,
                is_prepared: own.is_some(),
            });
        }

        let silent = self.silent();
        if !silent.is_empty() || !is_founder {
            return Step::Wait(Wait::Founders(silent));
        }

        // An interrupted attempt may have enrolled some members already. Continue with its cluster id.
        let enrolments = answers().map(|answer| answer.cluster_id).filter(|id| *id != 0);
        let clusters: BTreeSet<_> = enrolments.chain(own).collect();
        match clusters.len() {
            0 | 1 => self.bootstrap_unless_called(clusters.first().copied()),
            _ => Step::Stop(IdentityRefusal::MixedFounders(clusters)),
        }
    }

    /// The settings may not list the members that have joined later. Those keep calling, though.
    fn bootstrap_unless_called(&self, cluster_id: Option<ClusterId>) -> Step {
        debug_assert!(self.data().is_none(), "a member with data must never found a cluster");

        let refusal = match self.directory {
            Directory::Vacant { enrolled_in: None, .. } => self.calls.last.map(IdentityRefusal::LostData),
            // Restored data expects calls from the remains of its former cluster.
            _ => self.calls.from_leader.map(IdentityRefusal::StillCalls),
        };
        if let Some(refusal) = refusal {
            return Step::Stop(refusal);
        }

        let after_refusal = self.refused.as_ref().and_then(|refused| self.step_after_refusal(refused));
        after_refusal.unwrap_or(Step::Bootstrap(cluster_id))
    }

    /// Returns a reason to wait if another process answers at this replica's own name.
    fn shared_name(&self) -> Option<Wait> {
        let own = &self.settings.own;
        let is_twin =
            |answer: &Answer| answer.process != self.settings.process && self.belongs_at(own, answer);
        self.answers_at(own).any(is_twin).then(|| Wait::SharedName(own.clone()))
    }

    /// Says for each other address that has not answered why that is.
    fn silent(&self) -> Vec<String> {
        let mut causes = Vec::new();
        for target in self.targets() {
            let address = target.address();
            if *address != self.settings.own && self.answers_at(address).next().is_none() {
                let cause = self.answers.get(address).and_then(|hosts| hosts.values().next()?.clone().err());
                causes.push(cause.unwrap_or_else(|| format!("{address} has not been asked yet")));
            }
        }
        causes
    }

    /// Says why the members at `addresses` cannot admit this replica, given that they have no leader.
    pub fn wait_for_leader(&self, addresses: &[String]) -> Wait {
        let answers = addresses.iter().flat_map(|address| self.answers_at(address));
        let mut voters: BTreeSet<_> = answers.flat_map(|answer| &answer.voters).collect();
        if voters.is_empty() {
            voters.extend(&self.settings.peers);
        }

        Wait::NoLeader(voters.into_iter().filter(|voter| !addresses.contains(voter)).cloned().collect())
    }
}
