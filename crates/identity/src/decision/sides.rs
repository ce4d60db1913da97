//! Weighs the clusters that answer on one list against each other.
//!
//! Clusters are compared in pairs, and a cluster serves only if it outranks every other. Two clusters that reach each
//! other compare the same answers, so they cannot both win, whatever else each of them has heard.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, Revision};

use crate::{Answer, Origin, Record, record::directory::Rival};

/// One cluster, as it appears on the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    pub cluster_id: ClusterId,
    pub addresses: BTreeSet<String>,
    pub revision: Revision,
    is_serving: bool,
    has_majority: bool,
    /// The clusters that it has replaced at an address of this list.
    predecessors: BTreeSet<ClusterId>,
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
            (Precedence::Incumbent, self.is_serving, other.is_serving),
        ];
        let (precedence, applies_here, _) = tests.into_iter().find(|(_, here, there)| here != there)?;
        applies_here.then_some(precedence)
    }

    pub fn succeeds(&self, other: &Side) -> bool {
        self.predecessors.contains(&other.cluster_id)
    }

    pub fn has_majority(&self) -> bool {
        self.has_majority
    }
}

/// Returns the cluster that outranks all others, and the strongest reason for that. A single cluster needs no reason.
pub fn winner(sides: &[Side]) -> Option<(&Side, Option<Precedence>)> {
    sides.iter().find_map(|side| {
        let others = sides.iter().filter(|other| other.cluster_id != side.cluster_id);
        let reasons: Option<Vec<_>> = others.map(|other| side.outranks(other)).collect();
        Some((side, reasons?.into_iter().min()))
    })
}

/// What one process adds to the side of its cluster.
struct Sighting<'a> {
    address: &'a String,
    cluster_id: ClusterId,
    is_serving: bool,
    revision: Revision,
    origin: Option<&'a Origin>,
}

impl<'a> Sighting<'a> {
    fn of_answer((address, answer): (&'a String, &'a Answer)) -> Sighting<'a> {
        let Answer { cluster_id, is_serving, revision, .. } = *answer;
        Sighting { address, cluster_id, is_serving, revision, origin: answer.origin.as_ref() }
    }

    fn of_rival(rival: &'a Rival) -> Sighting<'a> {
        let Rival { cluster_id, is_serving, revision, .. } = *rival;
        Sighting { address: &rival.address, cluster_id, is_serving, revision, origin: rival.origin.as_ref() }
    }
}

impl Record {
    /// Returns the clusters on `list`, this member's own included.
    ///
    /// The last answer of another cluster counts although its address is silent now. That of this member's own cluster
    /// does not, because the other side may have heard a later one.
    pub(crate) fn sides(&self, list: &BTreeSet<&String>) -> Vec<Side> {
        let answered =
            self.answers_of_others().filter(|(_, answer)| answer.has_data).map(Sighting::of_answer);
        let mut sightings: Vec<_> =
            answered.chain(self.memory.rivals.iter().map(Sighting::of_rival)).collect();
        sightings.retain(|sighting| list.contains(sighting.address));
        sightings.extend(self.data().map(|data| Sighting {
            address: &self.settings.own,
            cluster_id: data.cluster_id,
            is_serving: self.is_serving(),
            revision: data.revision,
            origin: self.memory.origin.as_ref(),
        }));

        let mut sides = BTreeMap::<ClusterId, Side>::new();
        for Sighting { address, cluster_id, is_serving, revision, origin } in &sightings {
            let side = sides.entry(*cluster_id).or_default();
            side.cluster_id = *cluster_id;
            side.addresses.insert((*address).clone());
            side.is_serving |= is_serving;
            side.revision = side.revision.max(*revision);
            // A rehearsal of a recovery on other machines replaces nothing here.
            if let Some(origin) = origin.filter(|origin| list.contains(&origin.address)) {
                side.predecessors.extend(&origin.predecessors);
            }
        }
        for side in sides.values_mut() {
            // A name that several clusters share counts for none of them.
            let is_shared = |address: &String| {
                sightings.iter().any(|other| other.address == address && other.cluster_id != side.cluster_id)
            };
            side.has_majority = side.addresses.iter().filter(|it| !is_shared(it)).count() * 2 > list.len();
        }
        sides.into_values().collect()
    }

    pub(crate) fn sides_of_peers(&self) -> Vec<Side> {
        self.sides(&self.settings.peers.iter().collect())
    }
}
