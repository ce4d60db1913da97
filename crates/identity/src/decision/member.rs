//! The steps of a member that has data.

use std::collections::BTreeSet;

use quorate_types::mutant::Mutant;

use super::Step;
use crate::{Conflict, Data, IdentityRefusal, Record};

impl Record {
    pub(super) fn step_with_data(&self, data: &Data) -> Step {
        if let Some(refusal) = self.reason_to_stop(data) {
            return Step::Stop(refusal);
        }

        let sides = self.rivals_and_own(data);
        debug_assert!(
            sides.iter().any(|side| side.cluster_id == data.cluster_id),
            "without its own side, a member would overlook a single rival"
        );
        if sides.len() <= 1 {
            return Step::Serve(self.other_history(data));
        }

        let conflict = Conflict::between(&sides, data.cluster_id, &self.settings);
        if conflict.is_serving() { Step::Serve(Some(conflict)) } else { Step::StandAside(conflict) }
    }

    /// Lost writes come before a removal, because a removed replica joins again without an operator, who would then
    /// never learn of the loss.
    fn reason_to_stop(&self, data: &Data) -> Option<IdentityRefusal> {
        self.lost_writes(data)
            .or_else(|| self.removal(data))
            .or_else(|| self.copy(data))
            .or_else(|| self.contradicted_setting(data))
            .or_else(|| self.former_cluster(data))
            .or_else(|| self.replacing_cluster(data))
            .or_else(|| self.earlier_refusal())
    }

    /// The refusal of a copy does not apply at the original's address, because a member is the process at its address.
    fn earlier_refusal(&self) -> Option<IdentityRefusal> {
        let refused = self.refused.as_ref().filter(|it| !it.found_at.contains(&self.settings.own))?;
        Some(IdentityRefusal::Earlier(refused.clone()))
    }

    /// Looks for an entry of `members` or `join` which shows that the data is left over from another cluster.
    fn contradicted_setting(&self, data: &Data) -> Option<IdentityRefusal> {
        if !data.is_starting || Mutant::MemberListIgnored.is_on() {
            return None;
        }

        let was_always_alone = data.founders.iter().eq([&data.highest_id]);
        let why = self.unexplained_entries(data).find_map(|entry| {
            let setting = entry.setting;
            let address = entry.address;
            let clusters: BTreeSet<_> = self.answers_at(address).filter_map(|it| it.cluster()).collect();
            if clusters.contains(&data.cluster_id) {
                return None;
            }

            match (clusters.first(), entry.id) {
                (Some(other), _) => {
                    Some(format!("`{setting}` names {address}, where a member of cluster {other} answers"))
                }
                (None, Some(id)) if !data.has_had(id) => {
                    Some(format!("`members` names member {id}, which this cluster has never had"))
                }
                (None, None) if was_always_alone => {
                    Some(format!("`join` names {address}, and this cluster has never had a second member"))
                }
                (None, _) => None,
            }
        })?;

        let members = data.members.keys().copied().collect();
        Some(IdentityRefusal::OtherSettings { cluster_id: data.cluster_id, members, why })
    }

    /// A member that has founded its cluster alone may have lost its disk while the others were away. Their calls show
    /// that. A cluster keeps calling a member that it misses, so one stray call does not count. If the settings list
    /// other replicas, the answers of those decide instead.
    fn former_cluster(&self, data: &Data) -> Option<IdentityRefusal> {
        let has_grown = data.highest_id > self.settings.id || data.members.len() > 1;
        let applies = data.founded_alone && !has_grown && self.settings.peers.len() <= 1;
        self.calls.repeated.filter(|_| applies).map(IdentityRefusal::LostData)
    }

    /// Looks for a cluster that has taken the place of most voters. It is an intruder if this member has been ready.
    fn replacing_cluster(&self, data: &Data) -> Option<IdentityRefusal> {
        // A sole voter that has moved may find any cluster at its former address.
        if self.settings.is_replica() || data.has_been_ready || data.is_sole_voter(self.settings.id) {
            return None;
        }

        let mut sides = self.sides_of_voters().into_iter();
        let other = sides.find(|side| side.has_majority() && side.cluster_id != data.cluster_id)?;

        // The settings need not list those addresses, so an operator could not lift a remembered verdict.
        let answers_now = other.addresses.iter().all(|address| self.answers_at(address).next().is_some());
        answers_now.then_some(IdentityRefusal::Replaced { cluster_id: data.cluster_id, by: other.cluster_id })
    }
}
