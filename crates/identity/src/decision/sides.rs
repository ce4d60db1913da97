//! Weighs the clusters that answer on one list against each other.
//!
//! Clusters are compared in pairs, and a cluster serves only if it outranks every other. Two clusters that reach each
//! other compare the same answers, so they cannot both win, whatever else each of them has heard.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, Revision};

use crate::{Ancestry, Answer, Data, Record};

/// One cluster, as it appears on the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    pub cluster_id: ClusterId,
    pub addresses: BTreeSet<String>,
    pub revision: Revision,
    is_serving: bool,
    has_majority: bool,
    /// Whether the cluster expects one of its own members at this member's address.
    claims_this_member: bool,
    /// The peer addresses of the cluster's voters.
    voters: BTreeSet<String>,
    origin: Option<Box<Ancestry>>,
    /// The clusters for which one of its members stands aside, even while they are silent.
    stands_aside_for: BTreeSet<ClusterId>,
}

/// Why one cluster outranks another. The first reason that applies to either of them decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precedence {
    Successor,
    Majority,
    Incumbent,
}

impl Side {
    pub fn outranks(&self, other: &Side) -> Option<Precedence> {
        let tests = [
            (Precedence::Successor, self.succeeds(other), other.succeeds(self)),
            (Precedence::Majority, self.has_majority, other.has_majority),
            (Precedence::Incumbent, self.was_before(other), other.was_before(self)),
        ];
        let (precedence, applies_here, _) = tests.into_iter().find(|(_, here, there)| here != there)?;
        applies_here.then_some(precedence)
    }

    /// Whether this cluster was recovered or restored in order to replace `other`, and not as a drill.
    fn succeeds(&self, other: &Side) -> bool {
        let Some(origin) = &self.origin else { return false };
        if origin.is_drill() || !origin.predecessors.contains(&other.cluster_id) {
            return false;
        }

        // Without a list, the only sign is that it has taken the place of a voter.
        if origin.list.is_empty() {
            return other.voters.contains(&origin.address);
        }

        !origin.list.is_disjoint(&self.addresses) && !origin.list.is_disjoint(&other.addresses)
    }

    /// Whether this cluster was serving first. The other one remembers that while this one restarts.
    fn was_before(&self, other: &Side) -> bool {
        self.is_serving || other.stands_aside_for.contains(&self.cluster_id)
    }

    pub fn has_majority(&self) -> bool {
        self.has_majority
    }

    pub fn claims_this_member(&self) -> bool {
        self.claims_this_member
    }

    fn add(&mut self, address: &str, answer: &Answer) {
        self.cluster_id = answer.cluster_id;
        self.addresses.insert(address.to_owned());
        self.revision = self.revision.max(answer.revision);
        self.is_serving |= answer.is_serving;
        self.voters.extend(answer.voters.iter().cloned());
        self.stands_aside_for.extend(&answer.stands_aside_for);

        // A member that stored the ancestry while it ran release 0.1.4 lacks the list.
        if let Some(origin) = &answer.origin
            && self.origin.as_ref().is_none_or(|known| known.list.is_empty())
        {
            self.origin = Some(Box::new(origin.clone()));
        }
    }
}

/// Returns the cluster that outranks all others, and the strongest reason for that. A single cluster needs no reason.
pub fn winner(sides: &[Side]) -> Option<(&Side, Option<Precedence>)> {
    debug_assert!(
        sides.is_sorted_by(|a, b| a.cluster_id < b.cluster_id),
        "each cluster must appear once, in the order of the ids"
    );

    sides.iter().find_map(|side| {
        let others = sides.iter().filter(|other| other.cluster_id != side.cluster_id);
        let reasons: Option<Vec<_>> = others.map(|other| side.outranks(other)).collect();
        Some((side, reasons?.into_iter().min()))
    })
}

impl Record {
    /// Returns this member's cluster and its rivals. Any other cluster is a stranger, and earns only a warning.
    pub(crate) fn rivals_and_own(&self, data: &Data) -> Vec<Side> {
        let is_replica = self.settings.is_replica();
        let mut sides = if is_replica { self.sides_of_peers() } else { self.sides_of_voters() };
        let Some(own) = sides.iter().find(|side| side.cluster_id == data.cluster_id).cloned() else {
            return Vec::new();
        };

        // A replica with old data may start before the members that it should join have it in their lists.
        let owns_list = |side: &Side| is_replica && side.has_majority && !data.has_been_ready;
        sides.retain(|side| *side == own || self.is_rival(side, &own) || owns_list(side));
        sides
    }

    /// `members` and `join` become outdated, so with those settings only a successor is a rival.
    fn is_rival(&self, side: &Side, own: &Side) -> bool {
        let competes = side.claims_this_member
            || self.memory.descends_from(side.cluster_id)
            || own.stands_aside_for.contains(&side.cluster_id);
        side.succeeds(own) || (self.settings.is_replica() && competes)
    }

    /// Returns the rivals for which this member must stand aside even when they fall silent.
    pub(crate) fn winners_to_remember(&self) -> Vec<ClusterId> {
        let Some(data) = self.data() else { return Vec::new() };
        let sides = self.rivals_and_own(data);
        let Some(own) = sides.iter().find(|side| side.cluster_id == data.cluster_id) else {
            return Vec::new();
        };

        let lasts = |side: &&Side| match side.outranks(own) {
            Some(Precedence::Successor | Precedence::Majority) => true,
            // A wrong volume can be the first to boot, so this verdict normally ends with its cause. But a newcomer that
            // is a cluster by itself would take over at the winner's next restart.
            Some(Precedence::Incumbent) => data.is_sole_voter(self.settings.id) && !data.has_been_ready,
            None => false,
        };
        sides
            .iter()
            .filter(|side| self.is_rival(side, own))
            .filter(lasts)
            .map(|side| side.cluster_id)
            .collect()
    }

    pub(crate) fn sides_of_peers(&self) -> Vec<Side> {
        self.sides(&self.settings.peers.iter().collect())
    }

    /// Returns the clusters at the addresses of this cluster's voters, for a member without `peers`.
    pub(crate) fn sides_of_voters(&self) -> Vec<Side> {
        let mut sides = self.sides(&self.voter_addresses());

        // Without `peers`, a recovered member lists only itself, so its list does not show what it was made for.
        for origin in sides.iter_mut().filter_map(|side| side.origin.as_mut()) {
            origin.list.clear();
        }
        sides
    }

    /// Returns the clusters on `list`, this member's own included.
    ///
    /// The last answer of a winner counts although its address is silent now. That of this member's own cluster does
    /// not, because the other side may have heard a later one.
    fn sides(&self, list: &BTreeSet<&String>) -> Vec<Side> {
        let own_address = &self.settings.own;
        let mut sides = BTreeMap::<ClusterId, Side>::new();

        for (address, answer) in self.all_answers().filter(|(address, _)| list.contains(address)) {
            let shares_own_name = self.data().is_some() && self.is_foreign(address, answer);
            if answer.has_data && (address != own_address || shares_own_name) {
                let side = sides.entry(answer.cluster_id).or_default();
                side.add(address, answer);
                side.claims_this_member |= answer.claims(own_address);
            }
        }
        for rival in self.memory.rivals.iter().filter(|rival| list.contains(&rival.address)) {
            sides.entry(rival.cluster_id).or_default().add(&rival.address, &rival.answer());
        }
        if let Some(data) = self.data() {
            sides.entry(data.cluster_id).or_default().add(own_address, &self.own_answer(data));
        }

        // A name that several clusters share counts for none of them.
        let is_unshared =
            |address: &&String| sides.values().filter(|it| it.addresses.contains(*address)).count() == 1;
        let with_majority = |side: &Side| Side {
            has_majority: side.addresses.iter().filter(is_unshared).count() * 2 > list.len(),
            ..side.clone()
        };
        sides.values().map(with_majority).collect()
    }

    /// Returns the part of this member's own answer by which the others weigh its cluster.
    fn own_answer(&self, data: &Data) -> Answer {
        Answer {
            cluster_id: data.cluster_id,
            is_serving: self.is_serving(),
            stands_aside_for: self.memory.winners(),
            revision: data.revision,
            origin: self.memory.origin.clone(),
            voters: self.voter_addresses().into_iter().cloned().collect(),
            ..Answer::default()
        }
    }
}
