//! Plans membership changes. Nothing here has side effects.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use quorate_raft::{
    format::{self, LOG_FORMAT},
    types::{Joined, Membership, Peer, RaftLogId},
};
use quorate_types::{Error, Limit, MemberChange, NewMember, NodeId, input::Address};

/// The maximum number of members, read replicas included. The leader sends every entry to each of them.
const MEMBERS_MAX: usize = 32;

/// The maximum length of an address. It is enough for any DNS name and port, and keeps a membership entry far
/// below the size limit of a peer message.
const ADDRESS_BYTES_MAX: usize = 512;

/// A membership change in the form that Raft needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// The member that is added or changed.
    pub id: NodeId,
    /// The change for Raft. `None` if the membership already matches the request.
    pub change: Option<ChangeMembers<NodeId, Peer>>,
    /// The voters after the change.
    pub voters: BTreeSet<NodeId>,
    /// Whether a voter that loses its vote stays in the cluster as a learner.
    pub keeps_demoted: bool,
    /// The log id of the membership that the plan is based on.
    pub based_on: Option<RaftLogId>,
}

/// The next step toward admitting a replica.
#[derive(Debug, PartialEq, Eq)]
pub enum Admit {
    Join(Plan),
    /// The replica asks again after this removal.
    RemoveFirst(Plan),
}

/// The members before the change.
pub struct Current<'a> {
    pub membership: &'a Membership,
    /// The log id of this membership.
    pub log_id: Option<RaftLogId>,
    /// The highest id that the cluster has ever assigned.
    pub highest_id: NodeId,
}

impl Current<'_> {
    /// Plans a change.
    ///
    /// # Errors
    /// [`Error::MemberNotFound`] for an unknown id. [`Error::Invalid`] for an address that cannot be used,
    /// and for a change that would leave no voter. [`Error::TooLarge`] if there are too many members, or an
    /// address is too long.
    pub fn plan(&self, change: &MemberChange) -> Result<Plan, Error> {
        match change {
            MemberChange::Add(member) => self.add(member, Joined::Expected),
            MemberChange::Promote(id) => self.promote(*id),
            MemberChange::Demote(id) => self.demote(*id),
            MemberChange::Remove(id) => self.remove(*id),
            MemberChange::Update { id, peer_addr, client_addr } => {
                self.check_unused(*id, peer_addr)?;
                self.announce(*id, [peer_addr, client_addr])
            }
            MemberChange::Upgrade => {
                let upgraded = self
                    .membership
                    .nodes()
                    .map(|(id, peer)| (*id, Peer { format: LOG_FORMAT, ..peer.clone() }));
                Ok(Plan { change: Some(ChangeMembers::SetNodes(upgraded.collect())), ..self.unchanged() })
            }
            MemberChange::Lead(id) => Ok(Plan { id: *id, change: None, ..self.unchanged() }),
        }
    }

    /// Plans an update to a member's addresses. The new addresses may still belong to another member, because
    /// two members that swap addresses announce them one at a time.
    pub fn announce(&self, id: NodeId, addresses: [&String; 2]) -> Result<Plan, Error> {
        let [peer_addr, client_addr] = addresses.map(String::clone);
        let peer = Peer { peer_addr, client_addr, ..self.member(id)?.clone() };
        check_syntax(&peer.peer_addr, &peer.client_addr)?;
        Ok(self.set(id, peer))
    }

    /// Plans a join for the member whose data directory is identified by `key`. If an earlier request already
    /// added the member, or `quorate member add` registered its address, it keeps the id assigned at that
    /// time.
    pub fn join(&self, member: &NewMember, key: u64, format: u32) -> Result<Plan, Error> {
        if format < self.format() {
            let why = "the new member runs an older version than the cluster: upgrade it first";
            return Err(Error::Invalid(why.to_owned()));
        }

        // An earlier request has added this data directory already.
        if let Some(id) = self.joined_with(key) {
            self.check_unused(id, &member.peer_addr)?;
            return self.announce(id, [&member.peer_addr, &member.client_addr]);
        }

        let joined = Joined::With(key);
        let expected = self.membership.nodes().find(|(_, peer)| is_expected_at(peer, &member.peer_addr));
        let Some((id, peer)) = expected else {
            return self.add(member, joined);
        };

        // The member takes the entry that an operator has registered for it.
        let contradicts =
            member.is_replica && !peer.is_replica || member.replaces != 0 && member.replaces != peer.replaces;
        if contradicts {
            return Err(Error::Invalid(format!(
                "member {id} was added without these options: omit --learner and --replace, or remove it first \
                 (quorate member remove {id})"
            )));
        }

        check_syntax(&member.peer_addr, &member.client_addr)?;
        let NewMember { peer_addr, client_addr, .. } = member.clone();
        Ok(self.set(*id, Peer { joined, peer_addr, client_addr, ..peer.clone() }))
    }

    /// Plans the next step for a replica that leaves its role to the cluster. It replaces the voter at its address, and
    /// otherwise votes if there is a vacancy. Any other member at its address is removed first.
    pub fn admit(
        &self,
        mut member: NewMember,
        key: u64,
        format: u32,
        voters_max: usize,
    ) -> Result<Admit, Error> {
        let former: Vec<_> = self.former_members(&member.peer_addr, key).collect();
        let voters = self.voters();

        // Two voters have one address if their volumes were swapped, and one was lost before its move was committed.
        let learner = former.iter().find(|id| !voters.contains(id));
        if let Some(surplus) = learner.or(former.get(1)) {
            return self.remove(*surplus).map(Admit::RemoveFirst);
        }

        member.replaces = former.first().copied().unwrap_or(0);
        let is_expected = self.membership.nodes().any(|(_, peer)| is_expected_at(peer, &member.peer_addr));
        if is_expected {
            // `quorate member add` has chosen the role.
            member.replaces = 0;
        }
        member.is_replica = !is_expected && member.replaces == 0 && !has_vacancy(self.membership, voters_max);

        // `join` would refuse this too, but with advice that does not work with the setting `peers`.
        let owner = self.joined_with(key).or((!is_expected).then_some(member.replaces));
        if let Some(other) = owner.and_then(|owner| self.other_member_at(owner, &member.peer_addr)) {
            return Err(address_taken(&member.peer_addr, other, &advise_removal(other)));
        }

        self.join(&member, key, format).map(Admit::Join)
    }

    /// Returns the member whose data directory `key` identifies.
    fn joined_with(&self, key: u64) -> Option<NodeId> {
        self.membership.nodes().find(|(_, peer)| peer.joined == Joined::With(key)).map(|(id, _)| *id)
    }

    /// Returns the members that have run at an address, with another data directory than the one that `key` identifies.
    pub fn former_members(&self, peer_addr: &str, key: u64) -> impl Iterator<Item = NodeId> {
        let is_former = move |peer: &Peer| {
            Address::tidy(&peer.peer_addr) == peer_addr
                && ![Joined::With(key), Joined::Expected].contains(&peer.joined)
        };
        self.membership.nodes().filter(move |(_, peer)| is_former(peer)).map(|(id, _)| *id)
    }

    fn add(&self, member: &NewMember, joined: Joined) -> Result<Plan, Error> {
        let NewMember { peer_addr, client_addr, is_replica, replaces } = member.clone();
        if replaces != 0 {
            self.check_replaceable(replaces, is_replica)?;
        }

        let count = self.membership.nodes().count();
        if count >= MEMBERS_MAX {
            return Err(Error::too_large(Limit::Members, MEMBERS_MAX, count + 1));
        }

        check_syntax(&peer_addr, &client_addr)?;
        self.check_unused(replaces, &peer_addr)?;

        let peer = Peer { peer_addr, client_addr, is_replica, replaces, joined, format: self.format() };
        let id = self.highest_id + 1;
        let change = Some(ChangeMembers::AddNodes([(id, peer)].into()));
        Ok(Plan { id, change, ..self.unchanged() })
    }

    /// Checks that a new member can replace the member `replaces`.
    fn check_replaceable(&self, replaces: NodeId, is_replica: bool) -> Result<(), Error> {
        self.member(replaces)?;
        if is_replica || !self.voters().contains(&replaces) {
            return Err(Error::Invalid(format!(
                "only a voter can be replaced, and only by a voter: to replace member {replaces}, \
                 remove it and add a new one"
            )));
        }

        if let Some((id, _)) = self.membership.nodes().find(|(_, peer)| peer.replaces == replaces) {
            return Err(Error::Invalid(format!(
                "member {id} is already replacing member {replaces}: if {id} is gone, remove it first \
                 (quorate member remove {id})"
            )));
        }
        Ok(())
    }

    /// Promotes a learner to a voter. The member that it replaces is removed in the same step.
    fn promote(&self, id: NodeId) -> Result<Plan, Error> {
        let peer = Peer { is_replica: false, replaces: 0, format: self.format(), ..self.member(id)?.clone() };
        let replaced = self.member(id)?.replaces;

        let mut voters = self.voters();
        if voters.contains(&id) {
            return Ok(Plan { id, ..self.unchanged() });
        }
        voters.insert(id);

        // Replacing the voters removes the replaced member. If it was demoted since, it needs a separate removal.
        let mut changes = vec![ChangeMembers::SetNodes([(id, peer)].into())];
        let replaces_voter = voters.remove(&replaced);
        if !replaces_voter && self.member(replaced).is_ok() {
            changes.push(ChangeMembers::RemoveNodes([replaced].into()));
        }
        changes.push(ChangeMembers::ReplaceAllVoters(voters.clone()));

        let change = Some(ChangeMembers::Batch(changes));
        Ok(Plan { id, change, voters, keeps_demoted: false, ..self.unchanged() })
    }

    fn demote(&self, id: NodeId) -> Result<Plan, Error> {
        let peer = Peer { is_replica: true, ..self.member(id)?.clone() };
        let voters = self.voters_without(id)?;
        if voters == self.voters() {
            return Ok(Plan { id, ..self.unchanged() });
        }

        let changes = vec![
            ChangeMembers::SetNodes([(id, peer)].into()),
            ChangeMembers::ReplaceAllVoters(voters.clone()),
        ];
        Ok(Plan { id, change: Some(ChangeMembers::Batch(changes)), voters, ..self.unchanged() })
    }

    fn remove(&self, id: NodeId) -> Result<Plan, Error> {
        self.member(id)?;
        let voters = self.voters_without(id)?;

        let change = if voters == self.voters() {
            ChangeMembers::RemoveNodes([id].into())
        } else {
            ChangeMembers::ReplaceAllVoters(voters.clone())
        };
        let change = Some(self.keeping_format(change));
        Ok(Plan { id, change, voters, keeps_demoted: false, ..self.unchanged() })
    }

    /// Extends a removal so that it cannot raise the cluster's log format. A stored membership can mix formats,
    /// because earlier releases recorded a joining member with that member's own.
    fn keeping_format(&self, removal: ChangeMembers<NodeId, Peer>) -> ChangeMembers<NodeId, Peer> {
        let format = self.format();
        let newer = self.membership.nodes().filter(|(_, peer)| peer.format > format);
        let lowered: BTreeMap<_, _> =
            newer.map(|(id, peer)| (*id, Peer { format, ..peer.clone() })).collect();

        if lowered.is_empty() {
            return removal;
        }
        ChangeMembers::Batch(vec![ChangeMembers::SetNodes(lowered), removal])
    }

    fn set(&self, id: NodeId, peer: Peer) -> Plan {
        let is_new = self.membership.get_node(&id) != Some(&peer);
        let change = is_new.then(|| ChangeMembers::SetNodes([(id, peer)].into()));
        Plan { id, change, ..self.unchanged() }
    }

    fn unchanged(&self) -> Plan {
        Plan { id: 0, change: None, voters: self.voters(), keeps_demoted: true, based_on: self.log_id }
    }

    fn member(&self, id: NodeId) -> Result<&Peer, Error> {
        self.membership.get_node(&id).ok_or(Error::MemberNotFound(id))
    }

    /// Returns the cluster's log format. A new member is recorded with it, whichever version it runs, so that
    /// only an upgrade changes the format.
    fn format(&self) -> u32 {
        format::of_cluster(self.membership.nodes().map(|(_, peer)| peer))
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.membership.get_joint_config().last().cloned().unwrap_or_default()
    }

    fn voters_without(&self, id: NodeId) -> Result<BTreeSet<NodeId>, Error> {
        let mut voters = self.voters();
        voters.remove(&id);
        if voters.is_empty() { Err(only_voter(id)) } else { Ok(voters) }
    }

    /// Checks that a peer address belongs to no member other than `owner`, or the one that it is replacing.
    ///
    /// No change checks a client address in this way, because members may share one, such as a load balancer's.
    fn check_unused(&self, owner: NodeId, peer_addr: &str) -> Result<(), Error> {
        let Some(other) = self.other_member_at(owner, peer_addr) else { return Ok(()) };

        let is_voter = self.voters().contains(&other);
        let remedy = if is_voter { format!("replace it (--replace {other})") } else { advise_removal(other) };
        Err(address_taken(peer_addr, other, &remedy))
    }

    /// Returns a member that has `address`, other than `owner` and the one that it is replacing.
    fn other_member_at(&self, owner: NodeId, address: &str) -> Option<NodeId> {
        let replaced = self.membership.get_node(&owner).map_or(0, |peer| peer.replaces);
        let has_address =
            |peer: &Peer| !address.is_empty() && (peer.peer_addr == address || peer.client_addr == address);

        let mut others = self.membership.nodes().filter(|(id, _)| ![owner, replaced].contains(id));
        others.find(|(_, peer)| has_address(peer)).map(|(id, _)| *id)
    }
}

fn address_taken(address: &str, other: NodeId, remedy: &str) -> Error {
    Error::Invalid(format!(
        "{address} is the address of member {other}: if that member has lost its data, {remedy}"
    ))
}

fn advise_removal(id: NodeId) -> String {
    format!("remove it first (quorate member remove {id})")
}

/// The error for a change that would leave no voter.
pub fn only_voter(id: NodeId) -> Error {
    Error::Invalid(format!("member {id} is the only voter: add another one first"))
}

/// Whether there are fewer than `voters_max` voters, with those that are still catching up.
pub fn has_vacancy(membership: &Membership, voters_max: usize) -> bool {
    let is_coming =
        |id: &NodeId| membership.get_node(id).is_some_and(|peer| !peer.is_replica && peer.replaces == 0);
    membership.voter_ids().count() + membership.non_write_voter_ids().filter(is_coming).count() < voters_max
}

/// Whether `quorate member add` has registered this member at `peer_addr`, and nobody has joined as it yet.
fn is_expected_at(peer: &Peer, peer_addr: &str) -> bool {
    peer.joined == Joined::Expected && Address::tidy(&peer.peer_addr) == peer_addr
}

/// Checks the syntax of a member's peer and client addresses. Only the client address may be empty.
pub fn check_syntax(peer_addr: &str, client_addr: &str) -> Result<(), Error> {
    let longest = peer_addr.len().max(client_addr.len());
    if longest > ADDRESS_BYTES_MAX {
        return Err(Error::too_large(Limit::MemberAddressBytes, ADDRESS_BYTES_MAX, longest));
    }
    if peer_addr.is_empty() {
        return Err(Error::Invalid("a member needs a peer address".to_owned()));
    }

    let has_port =
        |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match [peer_addr, client_addr].into_iter().find(|address| !address.is_empty() && !has_port(address)) {
        None => Ok(()),
        Some(address) => Err(Error::Invalid(format!("{address:?} is not an address of the form host:port"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: NodeId) -> Peer {
        Peer { peer_addr: format!("m{id}:7501"), client_addr: format!("m{id}:7401"), ..Peer::default() }
    }

    /// Voters 1 to 3 and learner 4.
    fn four_members() -> Membership {
        let peers: BTreeMap<_, _> = (1..=4).map(|id| (id, peer(id))).collect();
        Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership")
    }

    fn new_member(id: NodeId) -> NewMember {
        let Peer { peer_addr, client_addr, .. } = peer(id);
        NewMember { peer_addr, client_addr, ..NewMember::default() }
    }

    #[test]
    fn a_new_member_gets_an_id_that_was_never_used() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 7 };
        let plan = current.plan(&MemberChange::Add(new_member(9))).expect("a plan");
        assert_eq!((plan.id, plan.voters), (8, [1, 2, 3].into()));
        let taken = current.plan(&MemberChange::Add(new_member(2))).expect_err("its address is taken");
        assert!(taken.to_string().contains("--replace 2"), "{taken}");
        let replacing = NewMember { replaces: 2, ..new_member(2) };
        assert_eq!(current.plan(&MemberChange::Add(replacing)).map(|plan| plan.id), Ok(8));
    }

    #[test]
    fn a_replica_gets_its_role_from_its_address_and_the_number_of_voters() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let added = |address, voters_max| match current.admit(new_member(address), 77, LOG_FORMAT, voters_max)
        {
            Ok(Admit::Join(Plan { change: Some(ChangeMembers::AddNodes(added)), .. })) => {
                (added[&5].replaces, added[&5].is_replica)
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(added(9, 5), (0, false));
        assert_eq!(added(9, 4), (0, true), "the learner that is catching up takes the last vote");
        assert_eq!(added(2, 3), (2, false));
        let at_learner = current.admit(new_member(4), 77, LOG_FORMAT, 5);
        assert!(matches!(at_learner, Ok(Admit::RemoveFirst(Plan { id: 4, .. }))), "{at_learner:?}");
    }

    #[test]
    fn members_may_share_a_client_address() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let sharing = |id| NewMember { client_addr: peer(1).client_addr, ..new_member(id) };
        current.admit(sharing(2), 77, LOG_FORMAT, 5).expect("a replica heals");
        current.join(&sharing(5), 77, LOG_FORMAT).expect("a member joins");
        let NewMember { peer_addr, client_addr, .. } = sharing(2);
        current
            .plan(&MemberChange::Update { id: 2, peer_addr, client_addr })
            .expect("an operator assigns it");
    }

    #[test]
    fn a_replica_heals_an_address_that_two_lost_voters_have() {
        let peers = BTreeMap::from([(1, peer(1)), (2, peer(2)), (3, peer(3)), (4, peer(4)), (5, peer(1))]);
        let membership = Membership::new(vec![[1, 2, 3, 4, 5].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 5 };

        let step = current.admit(new_member(1), 77, LOG_FORMAT, 5);
        assert!(matches!(step, Ok(Admit::RemoveFirst(Plan { id: 5, .. }))), "{step:?}");
    }

    #[test]
    fn a_replica_is_not_advised_to_use_a_setting_that_conflicts_with_peers() {
        let third = Peer { client_addr: peer(2).peer_addr, ..peer(3) };
        let peers = BTreeMap::from([(1, peer(1)), (2, peer(2)), (3, third)]);
        let membership = Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 3 };
        let refused =
            current.admit(new_member(2), 77, LOG_FORMAT, 5).expect_err("two voters have its address");
        assert!(refused.to_string().ends_with("(quorate member remove 3)"), "{refused}");
        assert!(!Error::Removed(2).to_string().contains("--join"));
    }

    #[test]
    fn a_replacement_whose_answer_was_lost_can_ask_again() {
        let mut peers: BTreeMap<_, _> = (1..=3).map(|id| (id, peer(id))).collect();
        peers.insert(4, Peer { replaces: 2, joined: Joined::With(77), ..peer(2) });
        let membership = Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let again = current.admit(new_member(2), 77, LOG_FORMAT, 5);
        assert!(matches!(again, Ok(Admit::Join(Plan { id: 4, change: None, .. }))), "{again:?}");
    }

    #[test]
    fn a_repeated_join_gets_the_same_id() {
        let mut peers: BTreeMap<_, _> = (1..=4).map(|id| (id, peer(id))).collect();
        peers.insert(5, Peer { joined: Joined::With(77), ..peer(5) });
        peers.insert(6, Peer { joined: Joined::Expected, ..peer(6) });
        let membership = Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 6 };
        let again = current.join(&new_member(5), 77, LOG_FORMAT).expect("a plan");
        assert_eq!((again.id, again.change), (5, None));
        current.join(&new_member(5), 78, LOG_FORMAT).expect_err("another data directory at the same address");
        current.join(&new_member(2), 78, LOG_FORMAT).expect_err("a founding member that lost its data");
        let expected = current.join(&new_member(6), 78, LOG_FORMAT).expect("a plan");
        assert!(expected.id == 6 && expected.change.is_some(), "{expected:?}");
    }

    #[test]
    fn promoting_a_replacement_removes_the_old_voter() {
        let mut peers: BTreeMap<_, _> = (1..=4).map(|id| (id, peer(id))).collect();
        peers.insert(4, Peer { replaces: 2, ..peer(4) });
        let membership = Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let plan = current.plan(&MemberChange::Promote(4)).expect("a plan");
        assert_eq!((plan.voters, plan.keeps_demoted), ([1, 3, 4].into(), false));
    }

    #[test]
    fn only_a_voter_can_be_replaced_and_only_by_a_voter() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        for refused in [
            NewMember { replaces: 4, ..new_member(5) },
            NewMember { replaces: 3, is_replica: true, ..new_member(5) },
        ] {
            let plan = current.plan(&MemberChange::Add(refused));
            assert!(matches!(plan, Err(Error::Invalid(_))), "{plan:?}");
        }
    }

    #[test]
    fn two_members_can_swap_addresses() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let of_3 = peer(3);
        let announced = current.announce(2, [&of_3.peer_addr, &of_3.client_addr]).expect("a plan");
        assert!(announced.change.is_some());
        let Peer { peer_addr, client_addr, .. } = of_3;
        let update = MemberChange::Update { id: 2, peer_addr, client_addr };
        current.plan(&update).expect_err("an operator cannot assign an address that is in use");
    }

    #[test]
    fn an_older_version_cannot_join() {
        let peers: BTreeMap<_, _> = (1..=3).map(|id| (id, Peer { format: 2, ..peer(id) })).collect();
        let membership = Membership::new(vec![[1, 2, 3].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 3 };
        current.join(&new_member(4), 1, 2).expect("a plan");
        assert!(matches!(current.join(&new_member(4), 1, 1), Err(Error::Invalid(_))));
    }

    #[test]
    fn a_new_member_keeps_the_log_format_of_the_cluster() {
        let format = LOG_FORMAT - 1;
        let peers = BTreeMap::from([(1, Peer { format, ..peer(1) })]);
        let membership = Membership::new(vec![[1].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 1 };
        let member = new_member(2);
        for plan in [current.join(&member, 7, LOG_FORMAT), current.plan(&MemberChange::Add(member))] {
            let Some(ChangeMembers::AddNodes(added)) = plan.expect("a plan").change else {
                panic!("not added")
            };
            assert_eq!(added[&2].format, format);
        }
    }

    #[test]
    fn removing_the_last_member_with_an_older_format_is_no_upgrade() {
        let peers = BTreeMap::from([(1, Peer { format: 3, ..peer(1) }), (2, Peer { format: 2, ..peer(2) })]);
        let membership = Membership::new(vec![[1].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 2 };
        let lowered = ChangeMembers::SetNodes([(1, Peer { format: 2, ..peer(1) })].into());
        let expected = ChangeMembers::Batch(vec![lowered, ChangeMembers::RemoveNodes([2].into())]);
        assert_eq!(current.plan(&MemberChange::Remove(2)).expect("a plan").change, Some(expected));
    }

    #[test]
    fn a_learner_is_removed_in_one_step_and_the_last_voter_cannot_be_removed() {
        let membership = four_members();
        let current = Current { membership: &membership, log_id: None, highest_id: 4 };
        let learner = current.plan(&MemberChange::Remove(4)).expect("a plan");
        assert_eq!(learner.change, Some(ChangeMembers::RemoveNodes([4].into())));
        let voter = current.plan(&MemberChange::Remove(3)).expect("a plan");
        assert_eq!(voter.change, Some(ChangeMembers::ReplaceAllVoters([1, 2].into())));
        assert_eq!(current.plan(&MemberChange::Remove(9)), Err(Error::MemberNotFound(9)));

        let alone = Membership::new(vec![[1].into()], BTreeMap::from([(1, peer(1))])).expect("a membership");
        let current = Current { membership: &alone, log_id: None, highest_id: 1 };
        for change in [MemberChange::Remove(1), MemberChange::Demote(1)] {
            assert!(matches!(current.plan(&change), Err(Error::Invalid(_))), "{change:?}");
        }
    }

    #[test]
    fn no_change_accepts_an_overlong_address() {
        let peers = BTreeMap::from([(1, peer(1)), (2, Peer { joined: Joined::Expected, ..peer(2) })]);
        let membership = Membership::new(vec![[1].into()], peers).expect("a membership");
        let current = Current { membership: &membership, log_id: None, highest_id: 2 };
        let long = format!("{}:1", "m".repeat(ADDRESS_BYTES_MAX));
        let member = |id| NewMember { client_addr: long.clone(), ..new_member(id) };
        let update = MemberChange::Update { id: 1, peer_addr: long.clone(), client_addr: String::new() };
        for plan in [
            current.plan(&update),
            current.plan(&MemberChange::Add(member(3))),
            current.join(&member(2), 7, LOG_FORMAT),
        ] {
            assert!(matches!(plan, Err(Error::TooLarge { .. })), "{plan:?}");
        }
    }
}
