//! The cluster's side of the setting `peers`: it admits replicas, gives them votes, and lets them leave
//! (docs/adr/0036-identity.md).

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use quorate_raft::{
    space::Purpose,
    types::{Membership, Peer},
};
use quorate_telemetry::info;
use quorate_types::{Error, MemberChange, NewMember, NodeId, input::Address, mutant::Mutant};
use tokio::time::timeout;

use super::{
    JOIN_TIMEOUT, MembershipChanges, in_progress, listed,
    plan::{Admit, Plan, has_vacancy, only_voter},
};
use crate::identity::calls::Via;

/// How long the answer to a removal waits for the other members' `peers`. A member that is down never sends them.
const LISTS_TIMEOUT: Duration = Duration::from_millis(500);

impl MembershipChanges {
    /// Returns the peer address of member `id` if that member, or any other, has it in its `peers`. After its
    /// removal, such a replica asks to join again whenever it starts.
    pub async fn listed_address(&self, id: NodeId) -> Option<String> {
        let leadership = &self.leadership;
        let addrs = leadership.peer_addrs();
        let address = Address::tidy(addrs.get(&id)?);
        if self.base.config.peers.contains(&address) {
            return Some(address);
        }

        let others = addrs.iter().filter(|(other, _)| **other != self.base.config.id);
        let answers = others
            .map(|(other, addr)| timeout(LISTS_TIMEOUT, self.calls.identify(Via::Member(*other), addr)));
        let mut replies = join_all(answers).await.into_iter().flatten().flatten();
        replies.any(|reply| reply.peers.contains(&address)).then_some(address)
    }

    /// Foresees the usual refusals of the leader, before any of the program's work is ended.
    pub async fn check_others_suffice(&self) -> Result<(), Error> {
        if self.leadership.is_only_voter() {
            return Err(only_voter(self.base.config.id));
        }

        let mut others = self.leadership.voters().pop().unwrap_or_default();
        others.remove(&self.base.config.id);
        let addrs = self.leadership.peer_addrs();
        let silent =
            addrs.iter().filter(|(other, _)| others.contains(other)).map(|(other, addr)| async move {
                self.calls.identify(Via::Member(*other), addr).await.is_err().then_some(*other)
            });
        let down: BTreeSet<_> = join_all(silent).await.into_iter().flatten().collect();

        if down.len() * 2 < others.len() {
            return Ok(());
        }
        Err(Error::ChangeRefused(format!(
            "the remaining voters would have no majority: start these members first: {}",
            listed(&down)
        )))
    }

    /// Fails unless this leader has a quorum, and `peer_addr` leads to the replica's process and no longer to a member.
    pub(super) async fn check_claim(&self, peer_addr: &str, key: u64, process: u64) -> Result<(), Error> {
        // A leader without a quorum could admit nobody, and the replica should report that as the cause.
        self.reads.catch_up_with_leader(&self.base.begin_internal(JOIN_TIMEOUT)).await?;
        if Mutant::ClaimUnchecked.is_on() {
            return Ok(());
        }

        // An open connection still leads to the old member after its name has been given to another machine.
        let former: Vec<_> = self.current(|current| Ok(current.former_members(peer_addr, key).collect()))?;
        let at_former = join_all(former.iter().map(|id| self.calls.identify(Via::Member(*id), peer_addr)));
        let (at_former, at_address, alias) =
            tokio::join!(at_former, self.process_at(peer_addr), self.alias_of(peer_addr, process));

        let found =
            at_address.map_err(|why| Error::ChangeRefused(format!("the leader cannot reach it: {why}")))?;
        let former_still_answers = at_former.into_iter().flatten().any(|answer| answer.process != process);
        if former_still_answers || found != process {
            return Err(Error::ChangeRefused(format!("another process answers at {peer_addr}")));
        }

        // The replica would join beside that member, and the cluster would count on a voter that is gone.
        if let Some((id, alias)) = alias {
            return Err(Error::ChangeRefused(format!(
                "{alias}, the address of member {id}, leads to this replica too: spell its address that way, or remove \
                 member {id}"
            )));
        }
        Ok(())
    }

    /// Returns a member whose address is not `peer_addr`, but leads to the same `process`.
    async fn alias_of(&self, peer_addr: &str, process: u64) -> Option<(NodeId, String)> {
        let others =
            self.leadership.peer_addrs().into_iter().filter(|(_, addr)| Address::tidy(addr) != peer_addr);
        let aliases = others.map(|(id, addr)| async move {
            (self.process_at(&addr).await == Ok(process)).then_some((id, addr))
        });
        join_all(aliases).await.into_iter().flatten().next()
    }

    async fn process_at(&self, addr: &str) -> Result<u64, Error> {
        self.calls.identify(Via::Anybody, addr).await.map(|answer| answer.process)
    }

    /// Plans the join of a replica, or makes room for it and tells it to ask again.
    pub(super) async fn plan_admission(
        &self,
        member: &NewMember,
        key: u64,
        format: u32,
    ) -> Result<Plan, Error> {
        let voters_max = self.base.config.voters_max;
        match self.current(|current| current.admit(member.clone(), key, format, voters_max))? {
            Admit::Join(plan) => Ok(plan),
            Admit::RemoveFirst(plan) => {
                self.check_space(Purpose::Lead)?;
                info!(id = plan.id, member.peer_addr, "removing a member whose address a new replica has");
                self.execute_plan(plan, &self.base.begin_internal(JOIN_TIMEOUT)).await?;
                Err(in_progress())
            }
        }
    }

    /// Whether a member without a vote should get one. Among the read replicas, only the listed `peers` fill vacancies.
    pub(super) fn deserves_vote(&self, membership: &Membership, peer: &Peer) -> bool {
        let config = &self.base.config;
        !peer.is_replica
            || (config.peers.contains(&peer.peer_addr) && has_vacancy(membership, config.voters_max))
    }

    /// Refuses a demotion that this leader would undo.
    pub(super) fn check_demotion_lasts(&self, change: &MemberChange) -> Result<(), Error> {
        let MemberChange::Demote(id) = change else { return Ok(()) };
        let membership = self.leadership.membership();
        let config = &self.base.config;

        let is_listed = membership.get_node(id).is_some_and(|peer| config.peers.contains(&peer.peer_addr));
        if is_listed && membership.voter_ids().count() <= config.voters_max {
            return Err(Error::Invalid(format!(
                "member {id} is among the peers, so it would get its vote back: lower voters_max first"
            )));
        }
        Ok(())
    }
}
