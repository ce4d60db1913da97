//! The steps of a member that has data.

use std::collections::BTreeSet;

use quorate_types::mutant::Mutant;

use super::{Step, sides::Side};
use crate::{Conflict, Data, IdentityRefusal, Record};

impl Record {
    pub(super) fn step_with_data(&self, data: &Data) -> Step {
        let refusal = self
            .lost_writes(data)
            .or_else(|| self.original(data))
            .or_else(|| self.twin(data))
            .or_else(|| self.contradicted_setting(data))
            .or_else(|| self.former_cluster(data))
            .or_else(|| self.replacing_cluster(data));
        if let Some(refusal) = refusal {
            return Step::Stop(refusal);
        }
        match self.rivalry(data) {
            Some(conflict) if conflict.is_serving() => Step::Serve(Some(conflict)),
            Some(conflict) => Step::StandAside(conflict),
            None => Step::Serve(
                self.survivors
                    .first_key_value()
                    .map(|(id, revision)| Conflict::reported_loss(*id, *revision)),
            ),
        }
    }

    fn lost_writes(&self, data: &Data) -> Option<IdentityRefusal> {
        self.memory.has_lost_writes.then(|| IdentityRefusal::LostWrites(Conflict::own_loss(data.revision)))
    }

    /// Looks for another process with this member's data (docs/adr/0034-copies.md).
    ///
    /// A starting process gives way to any other. A running one stops only if no member finds it at its address, because
    /// the members can disagree while DNS changes.
    fn original(&self, data: &Data) -> Option<IdentityRefusal> {
        let (id, process) = (self.settings.id, self.settings.process);
        let at_own_address = data.members.get(&id).filter(|address| {
            let mut answers = self.answers_at(address);
            answers.any(|it| (it.cluster_id, it.member_id) == (data.cluster_id, id) && it.process != process)
        });
        let by_members = self.found.iter().find(|found| found.process != process).map(|found| &found.address);
        let address = match data.is_starting {
            true => at_own_address.or(by_members),
            false => by_members.filter(|_| self.found.iter().all(|found| found.process != process)),
        };
        address.map(|address| IdentityRefusal::Copy { id, address: address.clone() })
    }

    /// Looks for a process with this member's data that serves elsewhere on the list. A sole voter needs nobody's consent
    /// to move, so the address in its data does not show which of the two is the copy.
    fn twin(&self, data: &Data) -> Option<IdentityRefusal> {
        let id = self.settings.id;
        let is_sole_voter = matches!(&data.voters[..], [voters] if voters.iter().eq([&id]));
        let (address, _) = self.answers_of_others().filter(|_| is_sole_voter).find(|(_, it)| {
            (it.cluster_id, it.member_id) == (data.cluster_id, id)
                && it.process != self.settings.process
                && it.is_serving
        })?;
        Some(IdentityRefusal::Copy { id, address: address.clone() })
    }

    /// Looks for an entry of `members` or `join` which shows that the data is left over from another cluster.
    fn contradicted_setting(&self, data: &Data) -> Option<IdentityRefusal> {
        if !data.is_starting || Mutant::MemberListIgnored.is_on() {
            return None;
        }
        let was_always_alone = data.founders.iter().eq([&data.highest_id]);
        let why = self.unexplained_entries(data).find_map(|entry| {
            let (setting, address) = (entry.setting, entry.address);
            let clusters: BTreeSet<_> = self.answers_at(address).filter_map(|it| it.cluster()).collect();
            match (clusters.first(), entry.id) {
                _ if clusters.contains(&data.cluster_id) => None,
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
        if self.settings.is_replica() || data.has_been_ready {
            return None;
        }
        let mut sides = self.sides(&self.voter_addresses()).into_iter();
        let other = sides.find(|side| side.has_majority() && side.cluster_id != data.cluster_id)?;
        // The settings need not list those addresses, so an operator could not lift a remembered verdict.
        let answers_now = other.addresses.iter().all(|address| self.answers_at(address).next().is_some());
        answers_now.then_some(IdentityRefusal::Replaced { cluster_id: data.cluster_id, by: other.cluster_id })
    }

    /// Weighs this member's cluster against the others on its list.
    ///
    /// `members` and `join` become outdated, so a stranger at one of their addresses means nothing. Without `peers`, only
    /// a cluster that was recovered or restored from this one is a rival, and only at a voter's address.
    fn rivalry(&self, data: &Data) -> Option<Conflict> {
        if self.memory.rivals.is_empty() {
            return None;
        }
        let is_own = |side: &Side| side.cluster_id == data.cluster_id;
        let sides = if self.settings.is_replica() {
            self.sides_of_peers()
        } else {
            let mut sides = self.sides(&self.voter_addresses());
            let own = sides.iter().find(|side| is_own(side))?.clone();
            sides.retain(|side| is_own(side) || side.succeeds(&own));
            sides
        };
        (sides.len() > 1).then(|| Conflict::between(&sides, data.cluster_id, &self.settings))
    }
}
