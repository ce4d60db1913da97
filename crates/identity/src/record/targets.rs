//! Which addresses a member asks.

use std::collections::BTreeMap;

use quorate_types::NodeId;

use super::{
    Record,
    answer::Target,
    directory::{Data, Directory},
};

/// An entry of `members` or `join` that names another member.
pub(crate) struct Entry<'a> {
    pub setting: &'static str,
    /// The member's id, which only `members` gives.
    pub id: Option<NodeId>,
    pub address: &'a String,
}

impl Record {
    /// Returns the addresses whose answers the next decision needs, each once.
    pub fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        if self.asks_peers() {
            for address in &self.settings.peers {
                let target = if *address == self.settings.own { Target::OwnName } else { Target::Listed };
                targets.push(target(address.clone()));
            }
        }

        if let Some(data) = self.data() {
            targets.extend(self.member_targets(data));
        } else if !self.asks_peers() {
            targets.extend(self.entries().map(Entry::target));
        }

        // Of several targets with one address, the last one is the most specific.
        let by_address: BTreeMap<_, _> = targets.into_iter().map(|it| (it.address().clone(), it)).collect();
        by_address.into_values().collect()
    }

    /// Whether `peers` is the list to ask. While a replica founds a cluster with others, their ids are the list.
    pub(crate) fn asks_peers(&self) -> bool {
        let is_founding =
            matches!(self.directory, Directory::Vacant { .. }) && !self.settings.members.is_empty();
        self.settings.is_replica() && !is_founding
    }

    fn member_targets(&self, data: &Data) -> Vec<Target> {
        let settings = &self.settings;
        let mut targets = Vec::new();
        if data.is_starting {
            targets.extend(self.unexplained_entries(data).map(Entry::target));
        }

        // Such a leader may have joined after this member's data ends. Its answer says which of the two must exit.
        for (address, (id, _)) in &self.contradictions {
            targets.push(Target::InPlaceOf(*id, address.clone()));
        }

        for (id, address) in &data.members {
            let is_voter = data.voters.iter().any(|voters| voters.contains(id));
            let is_own = *address == settings.own;
            if *id == settings.id {
                // The original of a copy answers at the address in the data.
                if data.is_starting && !(is_own && settings.is_replica()) {
                    targets.push(Target::Listed(address.clone()));
                }
            } else if !is_own && (is_voter || !data.has_leader || settings.peers.contains(address)) {
                // A read replica matters only without a leader, which would call it.
                let target = if data.is_starting { Target::InPlaceOf } else { Target::Member };
                targets.push(target(*id, address.clone()));
            }
        }
        targets
    }

    /// Returns the entries of `members` and `join` that name other members.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let settings = &self.settings;
        let members = settings.members.iter().filter(|(id, _)| **id != settings.id);
        let members = members.map(|(id, address)| Entry { setting: "members", id: Some(*id), address });
        let join = settings.join.iter().filter(|address| **address != settings.own);
        members.chain(join.map(|address| Entry { setting: "join", id: None, address }))
    }

    /// Returns the entries whose id or address the cluster has never had. The others are merely outdated, which is
    /// normal, because `members` and `join` have no effect once a member has data.
    pub(crate) fn unexplained_entries<'a>(&'a self, data: &'a Data) -> impl Iterator<Item = Entry<'a>> {
        // A member that has received no entries knows nothing that the settings could contradict.
        let applies = !self.settings.is_replica() && data.members.contains_key(&self.settings.id);
        self.entries().filter(move |entry| {
            let is_known = data.known_addresses.contains(entry.address)
                || data.members.values().any(|address| address == entry.address);
            applies && !(is_known && entry.id.is_none_or(|id| data.has_had(id)))
        })
    }

    /// Returns the configured addresses that this cluster has never had, and at which none of its members answers.
    pub fn doubtful_addresses(&self) -> Vec<(&'static str, String)> {
        let entries = self.data().into_iter().flat_map(|data| self.unexplained_entries(data));
        let doubtful = entries.filter(|entry| !self.has_member_at(entry.address));
        doubtful.map(|entry| (entry.setting, entry.address.clone())).collect()
    }
}

impl Entry<'_> {
    fn target(self) -> Target {
        let address = self.address.clone();
        match self.id {
            Some(id) => Target::Expected(id, address),
            None => Target::Listed(address),
        }
    }
}

impl Data {
    /// Whether an id may have belonged to a member. The ids of joining members follow those of the founders.
    pub(crate) fn has_had(&self, id: NodeId) -> bool {
        let may_have_joined = self.founders.last().is_none_or(|last| id > *last) && id <= self.highest_id;
        may_have_joined || self.founders.contains(&id)
    }
}
