//! Gathers what the decision needs to know about a member that says it has a new address.

use futures::future::join_all;
use quorate_identity::{Answer, Move, MoveStep, Witness};
use quorate_raft::{peer_clients::PeerClients, service::other_history};
use quorate_types::{Error, NodeId};

use super::IdentityMonitor;
use crate::identity::calls::{Calls, Via, answer};

impl IdentityMonitor {
    /// Fails unless the member `id` may use `new` instead of `old` as its peer address. Starts to dial the new address,
    /// if it cannot be committed otherwise. `announcer` is the process that has asked.
    pub async fn follow_move(&self, id: NodeId, old: &str, new: &str, announcer: u64) -> Result<(), Error> {
        let (members, me) = (&self.members, self.base.config.id);
        if id == me {
            members.use_announced(id, new.to_owned());
            return Ok(());
        }
        let at_new = self.answer_in_place_of(id, new).await;
        if at_new.as_ref().is_some_and(|it| self.is_member(id, it)) {
            members.note_claimed(id, new.to_owned());
        }
        let others = self.other_members().into_iter().filter(|(other, _)| *other != id);
        let witnesses = join_all(others.map(|(other, address)| self.witness(other, address, id)));
        let (at_old, witnesses) = tokio::join!(self.answer_in_place_of(id, old), witnesses);
        let (old, new, is_before_leader) = (old.to_owned(), new.to_owned(), self.leadership.leads());
        let change = Move { id, old, new, announcer, at_old, at_new, witnesses, is_before_leader };
        self.refresh(false);
        let step = self.own_identity.record.lock().judge(&change);
        match step {
            MoveStep::Follow => members.use_announced(id, change.new),
            MoveStep::Commit => {}
            MoveStep::Refuse(refusal) => return Err(self.own_identity.error(&refusal).into()),
        }
        Ok(())
    }

    /// Fails if this member must not take entries from the leader `id`, which advertises `address`.
    pub fn check_leader(&self, id: NodeId, address: &str) -> Result<(), Error> {
        if self.own_identity.record.lock().has_other_history(address) {
            return Err(other_history(id));
        }

        if self.members.peer_addr(id).is_some_and(|dialled| dialled == address) {
            return Ok(());
        }
        let checked = self.own_identity.record.lock().check_leader(id, address);
        checked.map_err(|refusal| self.own_identity.error(&refusal).into())
    }

    /// Looks for the member `id` at its address and at the one that it has announced, and asks it about `mover`.
    async fn witness(&self, id: NodeId, address: String, mover: NodeId) -> Witness {
        let at_claimed = async {
            let claimed = self.members.claimed_addr(id)?;
            self.answer_in_place_of(id, &claimed).await.filter(|it| self.is_member(id, it)).map(|_| claimed)
        };
        let (answer, moved_to) = tokio::join!(self.answer_in_place_of(id, &address), at_claimed);
        let stays = answer.as_ref().is_some_and(|it| self.is_member(id, it));
        let moved_to = moved_to.filter(|_| !stays);
        let finds = match moved_to.as_ref().or(stays.then_some(&address)) {
            Some(address) => self.calls_anywhere().locate(Via::Member(id), address, mover).await,
            None => None,
        };
        Witness { id, answer, moved_to, finds }
    }

    /// Returns calls that name this cluster, but go to the given address. The member's own connections would lead to the
    /// address in the membership.
    pub(super) fn calls_anywhere(&self) -> Calls {
        let (config, env) = (&self.base.config, &self.base.env);
        let clients = PeerClients::new(config.id, self.base.cluster_id, env.net(), config.peer_dial.clone());
        Calls::new(config, env).with_members(clients.into())
    }

    async fn answer_in_place_of(&self, id: NodeId, address: &str) -> Option<Answer> {
        self.calls.identify_in_place_of(id, address).await.ok().map(answer)
    }

    fn is_member(&self, id: NodeId, answer: &Answer) -> bool {
        (answer.cluster_id, answer.member_id) == (self.base.cluster_id, id)
    }
}
