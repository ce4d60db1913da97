//! Decides whether to follow a member to the new address that it announces (docs/adr/0036-identity.md).
//!
//! The announcement may come from a copy, while the original runs behind a partition. Silence at the old address cannot
//! tell these cases apart. So a member follows only if the original could not be part of another quorum.

use quorate_types::{NodeId, mutant::Mutant};

use crate::{Answer, Data, Found, IdentityRefusal, Record};

/// An announced move, and what the calls about it have shown.
#[derive(Clone, Debug, Default)]
pub struct Move {
    pub id: NodeId,
    pub old: String,
    pub new: String,
    /// The process that has announced the move.
    pub announcer: u64,
    pub at_old: Option<Answer>,
    pub at_new: Option<Answer>,
    /// The members other than the one that moves and the one that decides.
    pub witnesses: Vec<Witness>,
    /// Whether the member that decides is the leader.
    pub is_before_leader: bool,
}

/// Another member, and what it knows about a move.
#[derive(Clone, Debug, Default)]
pub struct Witness {
    pub id: NodeId,
    /// The answer at the witness's address.
    pub answer: Option<Answer>,
    /// The address that the witness has announced itself, if it answers there. Several members may move at once.
    pub moved_to: Option<String>,
    /// The process that it finds at the address of the member that moves.
    pub finds: Option<Found>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// Dial the new address from now on. There may be no quorum to commit it otherwise.
    Follow,
    /// Commit the new address, and dial it only then. Until the other voters have it, they would accept the original.
    Commit,
    Refuse(IdentityRefusal),
}

impl Record {
    /// Decides whether to follow a move.
    pub fn judge(&self, change: &Move) -> MoveStep {
        let Some(data) = self.data() else { return MoveStep::Refuse(change.unreachable()) };
        if let Err(refusal) = self.check_move(data, change) {
            return MoveStep::Refuse(refusal);
        }

        let stays = |id: NodeId| {
            id == self.settings.id || change.witnesses.iter().any(|it| it.id == id && it.stays(data))
        };
        if change.is_before_leader && data.is_quorum(stays) { MoveStep::Commit } else { MoveStep::Follow }
    }

    /// Fails if a replica must not take entries from the leader `id`, which says that it runs at `address`. Copies of a
    /// majority can elect a leader among themselves, and that leader then calls the remaining originals.
    pub fn check_leader(&self, id: NodeId, address: &str) -> Result<(), IdentityRefusal> {
        let known = self.data().and_then(|data| data.members.get(&id));
        let has_moved = known.is_some_and(|known| known != address);
        if self.settings.is_replica() && has_moved && !self.settings.lists(address) {
            return Err(IdentityRefusal::UnlistedLeader { id, new: address.to_owned() });
        }
        Ok(())
    }

    fn check_move(&self, data: &Data, change: &Move) -> Result<(), IdentityRefusal> {
        let id = change.id;
        let new = change.new.clone();
        let copy_of = |address: &String| Err(IdentityRefusal::Copy { id, address: address.clone() });

        let process = process_of(data, id, &change.at_new).ok_or_else(|| change.unreachable())?;
        let original = process_of(data, id, &change.at_old);
        // With `peer_dial`, both addresses lead to the same process, which need not be the announcer.
        if change.announcer != process || original.is_some_and(|original| original != process) {
            return copy_of(&change.old);
        }

        if self.settings.is_replica() && !self.is_listed_by_a_member(data, change) {
            return Err(IdentityRefusal::UnlistedMove { id, new });
        }

        // If the same process answers at both addresses, it is the original.
        if original.is_some() || Mutant::MoveUnchecked.is_on() {
            return Ok(());
        }

        // Another member may reach an original that this one cannot.
        let mut found = change.witnesses.iter().filter_map(|witness| witness.finds.as_ref());
        if let Some(found) = found.find(|found| found.process != process) {
            return copy_of(&found.address);
        }

        // An original that is down now can be started again.
        let may_be_with_original = |voter: NodeId| {
            voter == id
                || change.witnesses.iter().any(|it| it.id == voter && self.is_out_of_reach(data, change, it))
        };
        if self.is_confirmed(change) || !data.is_quorum(may_be_with_original) {
            return Ok(());
        }
        Err(IdentityRefusal::UnconfirmedMove { id, old: change.old.clone(), new })
    }

    /// The lists of members that have moved themselves do not count, because copies would vouch for each other.
    fn is_listed_by_a_member(&self, data: &Data, change: &Move) -> bool {
        let answers = change.witnesses.iter().filter(|it| it.stays(data)).filter_map(|it| it.answer.as_ref());
        answers
            .map(|answer| &answer.peers)
            .chain([&self.settings.peers])
            .any(|list| list.contains(&change.new))
    }

    /// Whether a member may run beside the original, where this one cannot see it.
    ///
    /// Another process at that member's address does not rule this out, because its volume may return. That is ignored
    /// only if the original's address is taken as well, as after two replicas have exchanged their volumes.
    fn is_out_of_reach(&self, data: &Data, change: &Move, witness: &Witness) -> bool {
        let may_be_there = |address: &String| !self.settings.is_replica() || self.settings.lists(address);
        let is_seen = witness.stays(data) || witness.moved_to.as_ref().is_some_and(may_be_there);
        let are_both_displaced = witness.answer.is_some() && change.at_old.is_some();
        !is_seen && !are_both_displaced
    }

    /// Whether the operator has put the new address into this member's settings, in place of the old one. An address
    /// that has been there for longer confirms nothing, because settings become outdated.
    fn is_confirmed(&self, change: &Move) -> bool {
        let settings = &self.settings;
        let replaces_old = if settings.is_replica() {
            settings.lists(&change.new) && !settings.lists(&change.old)
        } else {
            settings.members.get(&change.id) == Some(&change.new)
        };
        replaces_old && !self.memory.settled.contains(&change.new)
    }
}

impl Move {
    fn unreachable(&self) -> IdentityRefusal {
        IdentityRefusal::UnreachableMove { id: self.id, new: self.new.clone() }
    }
}

impl Witness {
    /// Whether the member answers at the address that the membership has for it.
    fn stays(&self, data: &Data) -> bool {
        process_of(data, self.id, &self.answer).is_some()
    }
}

/// Returns the process that has answered, if it is the member `id` of this cluster.
fn process_of(data: &Data, id: NodeId, answer: &Option<Answer>) -> Option<u64> {
    let answer = answer.as_ref()?;
    let is_that_member = answer.cluster_id == data.cluster_id && answer.member_id == id;
    is_that_member.then_some(answer.process)
}
