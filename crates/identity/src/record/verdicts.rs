//! Which verdicts outlast silence and a restart.
//!
//! A process remembers a verdict against itself if it would otherwise win as soon as the other side is silent. A member
//! that serves remembers none.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, NodeId};

use super::{
    Answers, Record,
    memory::{Refused, RefusedCause, Rival},
};
use crate::{Data, Directory, IdentityRefusal, Step};

impl Record {
    /// Notes that the member takes `step`. Save [`Record::memory`] and [`Record::refused`] afterwards.
    pub fn observe_step(&mut self, step: &Step) {
        match step {
            Step::Serve(_) | Step::Bootstrap(_) => {
                self.memory.rivals.clear();
                self.refused = None;
            }
            Step::StandAside(_) => self.remember_winners(),
            Step::Stop(refusal) => self.remember_refusal(refusal),
            Step::Join(_) | Step::Resume | Step::Wait(_) => {}
        }

        self.observe_standing(matches!(step, Step::StandAside(_) | Step::Stop(_)));
    }

    /// Notes that an earlier run with this data was refused.
    pub fn recall(&mut self, refused: Option<Refused>) {
        self.refused = refused;
    }

    /// Returns the refusal that must outlast a restart.
    pub fn refused(&self) -> Option<&Refused> {
        self.refused.as_ref()
    }

    /// Returns the voters for which this process holds back even while they are silent. A restart forgets them.
    pub fn later_voters(&self) -> &BTreeMap<String, NodeId> {
        &self.later_voters
    }

    /// Restores the later voters. The model needs this, because it builds a new record for each step of a process.
    pub fn recall_later_voters(&mut self, voters: BTreeMap<String, NodeId>) {
        self.later_voters = voters;
    }

    /// Remembers a voter that has joined since this member's data was written, until another member or an empty replica
    /// answers in its place. Neither its silence nor its restart makes this member's data any newer.
    pub(super) fn update_later_voter(&mut self, address: &str, answers: &Answers) {
        let Directory::Member(data) = &self.directory else { return };
        if !data.is_sole_voter(self.settings.id) || data.has_been_ready {
            return self.later_voters.clear();
        }

        let address = address.to_owned();
        for answer in answers.values().flatten() {
            let is_known = answer.cluster() == Some(data.cluster_id)
                && self.later_voters.get(&address) == Some(&answer.member_id);
            if is_known || self.is_later_voter(data, &address, answer) {
                self.later_voters.insert(address, answer.member_id);
                return;
            }
        }

        if answers.values().any(Result::is_ok) {
            self.later_voters.remove(&address);
        }
    }

    fn remember_refusal(&mut self, refusal: &IdentityRefusal) {
        let member_id = self.settings.id;
        let refused = |cluster_id, cause, found_at| Refused { cluster_id, member_id, cause, found_at };

        let remembered = match (&self.directory, refusal) {
            // Restored data would displace its old cluster, and any other that lacks a majority of the list.
            (Directory::Restored(own), IdentityRefusal::StillAnswers(running)) => {
                refused(*own, RefusedCause::OldClusterRuns, running.addresses.clone())
            }
            (Directory::Restored(own), IdentityRefusal::StillCalls(_)) => {
                refused(*own, RefusedCause::OldClusterRuns, BTreeSet::new())
            }
            // A process at the member's own address may be the original, which must serve again once the copy is gone.
            (Directory::Member(data), IdentityRefusal::Copy { address, .. })
                if data.has_moved || self.has_moved_away(data) =>
            {
                refused(data.cluster_id, RefusedCause::Copy, [address.clone()].into())
            }
            // Any other member needs a leader to serve, and compares its log again then.
            (Directory::Member(data), IdentityRefusal::LostWrites(_)) if data.is_sole_voter(member_id) => {
                refused(data.cluster_id, RefusedCause::LostWrites, BTreeSet::new())
            }
            _ => return,
        };
        self.refused = Some(remembered);
    }

    /// Whether most voters find this member at another address, and no fork can have reused its id.
    fn has_moved_away(&self, data: &Data) -> bool {
        let witnesses = self.found.iter().filter(|found| found.address != self.settings.own).count();
        let is_most =
            !data.voters.is_empty() && data.voters.iter().all(|voters| witnesses * 2 > voters.len());
        is_most && !self.answers.keys().any(|address| self.has_other_history(address))
    }

    fn remember_winners(&mut self) {
        let mut winners = self.memory.winners();
        winners.extend(self.winners_to_remember());

        for (address, answers) in self.answers.clone() {
            self.replace_rivals(&address, &answers, &winners);
        }
    }

    pub(super) fn update_rivals(&mut self, address: &str, answers: &Answers) {
        self.replace_rivals(address, answers, &self.memory.winners());
    }

    /// Keeps each answer of the `winners` until another answer replaces it. Silence replaces nothing.
    fn replace_rivals(&mut self, address: &str, answers: &Answers, winners: &BTreeSet<ClusterId>) {
        let has_answered = answers.values().any(Result::is_ok);
        let is_replaced = |host: &String| match answers.get(host) {
            Some(answer) => answer.is_ok(),
            // The name no longer stands for that host, unless the lookup itself has failed.
            None => has_answered,
        };
        self.memory.rivals.retain(|rival| rival.address != address || !is_replaced(&rival.host));

        for (host, answer) in answers {
            if let Ok(answer) = answer
                && self.is_foreign(address, answer)
                && winners.contains(&answer.cluster_id)
            {
                self.memory.rivals.push(Rival::winner(address, host, answer));
            }
        }

        // With a fixed order, the same answers cause no write to the disk.
        self.memory.rivals.sort_by(|a, b| (&a.address, &a.host).cmp(&(&b.address, &b.host)));
    }
}
