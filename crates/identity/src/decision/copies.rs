//! Looks for another process with this member's data (docs/adr/0036-identity.md).

use crate::{Answer, Data, IdentityRefusal, Record};

impl Record {
    /// Returns a refusal if this process must exit, because another runs the same member.
    pub(super) fn copy(&self, data: &Data) -> Option<IdentityRefusal> {
        let address = self
            .original_at_home(data)
            .or_else(|| self.original_found_by_members())
            .or_else(|| self.original_of_sole_voter(data))?;
        Some(IdentityRefusal::Copy { id: self.settings.id, address: address.clone() })
    }

    /// A starting process exits if another answers at the address in its data.
    fn original_at_home<'a>(&self, data: &'a Data) -> Option<&'a String> {
        let home = data.members.get(&self.settings.id).filter(|_| data.is_starting)?;
        self.answers_at(home).any(|answer| self.runs_this_member(data, answer)).then_some(home)
    }

    /// A process exits only if no member finds it at its address. The members can disagree while DNS changes, or
    /// because one of them has the wrong data.
    fn original_found_by_members(&self) -> Option<&String> {
        if self.found.iter().any(|found| found.process == self.settings.process) {
            return None;
        }
        self.found.first().map(|found| &found.address)
    }

    /// A sole voter needs nobody's consent to move, so it exits if another process serves as this member anywhere on its list.
    fn original_of_sole_voter(&self, data: &Data) -> Option<&String> {
        if !data.is_sole_voter(self.settings.id) {
            return None;
        }

        // If both serve, and only the other one has just moved, that one stops by this same rule.
        let will_stop = |other: &Answer| {
            self.is_serving() && !data.has_moved && other.has_moved && other.voters.len() == 1
        };
        // A copy that runs with a list of its own, as in staging, is no rival of the original.
        let is_rival = |other: &Answer| data.has_moved || other.claims(&self.settings.own);

        let mut others = self.answers_of_others().filter(|(_, other)| self.runs_this_member(data, other));
        others
            .find(|(_, other)| other.is_serving && is_rival(other) && !will_stop(other))
            .map(|(address, _)| address)
    }

    fn runs_this_member(&self, data: &Data, answer: &Answer) -> bool {
        answer.cluster_id == data.cluster_id
            && answer.member_id == self.settings.id
            && answer.process != self.settings.process
    }
}
