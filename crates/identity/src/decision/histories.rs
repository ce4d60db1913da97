//! Weighs this member's history against that of a leader which lacks some of its committed entries.
//!
//! Raft rules out such a fork, unless a disk has gone back in time or was copied. Terms do not show which side that has
//! happened to, because both sides raise theirs. So the side with more voters goes on. A member never takes entries from
//! the other side, whichever wins.

use std::collections::BTreeSet;

use quorate_types::NodeId;

use crate::{Answer, Conflict, Data, IdentityRefusal, Leader, Record};

/// A leader with this cluster's id and another history.
struct Fork<'a> {
    address: &'a String,
    answer: &'a Answer,
    leader: &'a Leader,
    /// Whether the other history's leader has this member among its voters.
    has_this_member: bool,
}

impl Record {
    /// Returns a refusal if the cluster has gone on without writes that this member has committed.
    pub(super) fn lost_writes(&self, data: &Data) -> Option<IdentityRefusal> {
        let has_lost = self.forks(data).any(|fork| self.is_outvoted_by(data, &fork));
        has_lost.then(|| IdentityRefusal::LostWrites(Conflict::own_loss(data.revision)))
    }

    /// Returns the ids and the addresses of the voters that have gone on without this member's writes. This member's own
    /// data may be too old to name any of them.
    pub fn voters_of_winning_forks(&self) -> BTreeSet<(NodeId, String)> {
        let Some(data) = self.data() else { return BTreeSet::new() };

        let mut voters = BTreeSet::new();
        for fork in self.forks(data).filter(|fork| self.is_outvoted_by(data, fork)) {
            voters.insert((fork.answer.member_id, fork.address.clone()));
            voters.extend(fork.leader.followers.iter().cloned());
        }
        voters
    }

    /// Returns a refusal if this member was removed. A fork assigns ids that this history has too, and may remove them. So
    /// no report counts while there is one.
    pub(super) fn removal(&self, data: &Data) -> Option<IdentityRefusal> {
        let reports = |answer: &Answer| answer.reports_removal && answer.cluster_id == data.cluster_id;
        let is_reported = self.all_answers().any(|(_, answer)| reports(answer));

        let is_believed = is_reported && self.forks(data).next().is_none();
        (self.is_removed || is_believed).then_some(IdentityRefusal::Removed)
    }

    /// Returns a report about a member with another history, which has exited or has yet to.
    pub(super) fn other_history(&self, data: &Data) -> Option<Conflict> {
        if let Some(fork) = self.forks(data).next() {
            return Some(Conflict::ignored_leader(fork.answer.member_id, fork.address));
        }

        let (id, revision) = self.memory.survivors.first()?;
        Some(Conflict::reported_loss(*id, *revision))
    }

    /// Returns the id and the address of another voter, although this member's data makes it the only one.
    ///
    /// That data is then old, and this member must not campaign: it would win alone, and take writes that its cluster never
    /// gets. It still votes, so the other can be elected. A voter that is known to have another history is weighed as a fork
    /// instead.
    pub fn voter_beside_sole_voter(&self) -> Option<(NodeId, &String)> {
        let data = self.data().filter(|data| data.is_sole_voter(self.settings.id) && !data.has_been_ready)?;

        // A staging clone can have a leader too, but claims nobody in production.
        let leads = |(address, answer): &(&String, &Answer)| {
            let is_leader = answer.leader.is_some() && self.is_other_voter(data, address, answer);
            is_leader && !data.has_removed(answer.member_id) && answer.claims(&self.settings.own)
        };
        let leaders =
            self.answers_of_others().filter(leads).map(|(address, answer)| (answer.member_id, address));

        // A remembered voter no longer counts once this member has caught up with its id. The cluster may have shrunk since.
        let remembered = self.later_voters.iter().map(|(address, id)| (*id, address));
        let later_voters = remembered.filter(|(id, _)| *id > data.highest_id);

        let is_forked = |(id, address): &(NodeId, &String)| {
            self.has_other_history(address) || self.memory.survivors.iter().any(|(ahead, _)| ahead == id)
        };
        leaders.chain(later_voters).find(|voter| !is_forked(voter))
    }

    /// Whether an answer comes from a voter that has joined since this member's data was written.
    ///
    /// A demoted member can believe that it still votes, but this member knows its id. A member of a staging clone can have
    /// a later id, but has no voter at this address.
    pub(crate) fn is_later_voter(&self, data: &Data, address: &String, answer: &Answer) -> bool {
        let has_joined_since = answer.member_id > data.highest_id;
        has_joined_since
            && self.is_other_voter(data, address, answer)
            && answer.voters.contains(&self.settings.own)
    }

    /// Whether the leader at `address` is known to lack entries that this member has committed.
    pub fn has_other_history(&self, address: &str) -> bool {
        let lacks_commits = |answer: &Answer| answer.leader.as_ref().is_some_and(|it| it.lacks_commits);
        self.contradictions.contains_key(address) || self.answers_at(address).any(lacks_commits)
    }

    /// Returns the leaders with another history that claim this member. A staging clone claims nobody in production.
    fn forks<'a>(&'a self, data: &'a Data) -> impl Iterator<Item = Fork<'a>> {
        let own = &self.settings.own;
        self.answers_of_others().filter_map(move |(address, answer)| {
            let leader = answer.leader.as_ref().filter(|_| self.is_other_voter(data, address, answer))?;
            let has_called = self.contradictions.get(address) == Some(&(answer.member_id, leader.term));
            let is_forked = has_called || leader.lacks_commits;
            let claims = has_called || answer.claims(own) || self.is_removed || answer.reports_removal;

            if !(is_forked && claims) {
                return None;
            }
            Some(Fork { address, answer, leader, has_this_member: answer.voters.contains(own) })
        })
    }

    /// Whether an answer comes from another voter of this cluster, as that voter's own data has it.
    fn is_other_voter(&self, data: &Data, address: &String, answer: &Answer) -> bool {
        // A name can lead to a process that has nothing to do with it. Copies of this member have their own rules.
        let belongs_there = answer.voters.contains(address) && answer.member_id != self.settings.id;
        answer.cluster_id == data.cluster_id && belongs_there
    }

    fn is_outvoted_by(&self, data: &Data, fork: &Fork<'_>) -> bool {
        // Old copies of removed members have no say, unless they are on the list. There, both sides must count the same
        // voters, or each could find itself the larger one.
        let counts = |(id, address): &&(NodeId, String)| {
            let has_say = !data.has_removed(*id) || self.settings.peers.contains(address);
            has_say && *address != self.settings.own
        };
        let theirs: BTreeSet<_> = fork.leader.followers.iter().filter(counts).map(|(_, at)| at).collect();

        let voters = self.voter_addresses();
        let ours = &voters - &theirs;
        if !data.is_quorum(|id| data.members.get(&id).is_some_and(|address| ours.contains(address))) {
            return true;
        }

        // Two forks can have removed each other, but only one of them has the later id.
        let their_id = fork.answer.member_id;
        let has_replaced_them = data.has_removed(their_id) && their_id < self.settings.id;

        // In a tie, the side whose voters include or have replaced the other's wins, because its membership is newer.
        let knows_them = ours != voters || has_replaced_them;
        let wins_tie = knows_them && !fork.has_this_member;

        theirs.len() > ours.len() || (theirs.len() == ours.len() && !wins_tie)
    }
}
