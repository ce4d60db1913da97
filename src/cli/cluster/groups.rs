//! Which members reach each other.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::NodeId;
use serde::{Deserialize, Serialize};

/// For each isolated member, the group with which it was cut off. All other members form one more group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Groups(BTreeMap<NodeId, BTreeSet<NodeId>>);

impl Groups {
    /// Cuts these members off together. They leave the groups that they were in.
    pub fn isolate(&mut self, group: &BTreeSet<NodeId>) {
        self.0.extend(group.iter().map(|id| (*id, group.clone())));
    }

    pub fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_isolated(&self, id: NodeId) -> bool {
        self.0.contains_key(&id)
    }

    pub fn are_linked(&self, a: NodeId, b: NodeId) -> bool {
        self.0.get(&a) == self.0.get(&b)
    }

    /// Describes an isolated member, such as "isolated with member 2".
    pub fn describe(&self, id: NodeId) -> Option<String> {
        let others = self.0.get(&id)?.iter().filter(|other| **other != id && self.are_linked(id, **other));
        let others: Vec<_> = others.map(NodeId::to_string).collect();
        Some(match &others[..] {
            [] => "isolated".to_owned(),
            [other] => format!("isolated with member {other}"),
            [first @ .., last] => format!("isolated with members {} and {last}", first.join(", ")),
        })
    }
}
