//! Decisions that are kept on disk, so that a restart cannot reverse them.

use std::collections::BTreeSet;

use quorate_types::{ClusterId, NodeId, Revision};
use serde::{Deserialize, Serialize};

use super::answer::Answer;

/// The clusters from whose data a cluster was recovered or restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ancestry {
    pub predecessors: BTreeSet<ClusterId>,
    /// The peer address at which the new cluster first ran. Empty until then, and for good if the cluster is a drill.
    pub address: String,
    /// The peer addresses in its settings at that time. While `address` is empty, it has those of the members in the backup.
    /// Release 0.1.4 has recorded none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub list: BTreeSet<String>,
}

impl Ancestry {
    /// Describes restored data that has not run yet. `members` has the peer addresses of the backup's members.
    pub fn restored(predecessors: BTreeSet<ClusterId>, members: BTreeSet<String>) -> Ancestry {
        Ancestry { predecessors, address: String::new(), list: members }
    }

    /// Decides whether the new cluster is a successor or a drill. `list` has `own`, and the peer addresses in its settings.
    ///
    /// A drill's list has none of the backup's members. The drill keeps their addresses, so that a first start which is
    /// interrupted and repeated comes to the same decision.
    pub fn note_first_start(&mut self, own: &str, list: BTreeSet<String>) {
        let is_drill = !self.list.is_empty() && self.list.is_disjoint(&list);
        if is_drill {
            self.address.clear();
            return;
        }

        self.address = own.to_owned();
        self.list = list;
    }

    /// Whether a cluster that has run is a drill, which succeeds no cluster.
    pub fn is_drill(&self) -> bool {
        self.address.is_empty()
    }

    /// Returns the clusters that a recovery from this cluster's data replaces too. The recovery of a drill is still a drill.
    pub fn inherited(self, has_run: bool) -> BTreeSet<ClusterId> {
        if has_run && self.is_drill() { BTreeSet::new() } else { self.predecessors }
    }
}

/// The table `memory` of `identity.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Ancestry>,
    /// The configured addresses at which the cluster has had a member since they entered the settings. Any other
    /// configured address is new, and confirms that a member has moved there.
    pub settled: BTreeSet<String>,
    /// The term and the index of the first entry that this member has seen in each recent term. A member that returns
    /// after a long time compares them with its own log, to find out whether the cluster has lost writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub milestones: Vec<(u64, u64)>,
    /// The members that are ahead: each has reported writes, up to this revision, which the cluster has lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) survivors: Vec<(NodeId, Revision)>,
    /// The members of the clusters for which this member stands aside. Empty while it serves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rivals: Vec<Rival>,
}

/// The last answer at an address, which came from a member of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rival {
    /// The address on the list.
    pub address: String,
    /// Which of the hosts behind that address has answered.
    pub host: String,
    pub cluster_id: ClusterId,
    pub is_serving: bool,
    pub revision: Revision,
    /// False in the entries of release 0.1.4, which also remembers losers and strangers.
    #[serde(default)]
    pub has_won: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Ancestry>,
}

/// A refusal that outlasts a restart. It has a file of its own, which an operator can delete to lift it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Refused {
    /// The data that was refused. The refusal does not apply to other data in the same directory.
    pub cluster_id: ClusterId,
    pub member_id: NodeId,
    pub cause: RefusedCause,
    /// The addresses at which the original or the running cluster has answered.
    pub found_at: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusedCause {
    /// The data was recovered or restored, and has found a cluster running.
    OldClusterRuns,
    /// Another process was running this member at another address.
    Copy,
    /// The data makes this member the only voter, but its cluster has gone on with another history.
    LostWrites,
}

impl Refused {
    /// The name of the file in the data directory.
    pub const FILE: &str = "refused";
}

impl Rival {
    pub fn winner(address: &str, host: &str, answer: &Answer) -> Rival {
        Rival {
            address: address.to_owned(),
            host: host.to_owned(),
            cluster_id: answer.cluster_id,
            is_serving: answer.is_serving,
            revision: answer.revision,
            has_won: true,
            origin: answer.origin.clone(),
        }
    }

    /// Returns as much of the answer as was kept.
    pub fn answer(&self) -> Answer {
        Answer {
            cluster_id: self.cluster_id,
            has_data: true,
            is_serving: self.is_serving,
            revision: self.revision,
            origin: self.origin.clone(),
            ..Answer::default()
        }
    }
}

impl Memory {
    pub fn new(origin: Option<Ancestry>, settled: BTreeSet<String>) -> Memory {
        Memory { origin, settled, ..Memory::default() }
    }

    /// Returns the clusters for which this member stands aside, even while they are silent.
    pub fn winners(&self) -> BTreeSet<ClusterId> {
        self.rivals.iter().filter(|rival| rival.has_won).map(|rival| rival.cluster_id).collect()
    }

    pub(crate) fn descends_from(&self, cluster_id: ClusterId) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.predecessors.contains(&cluster_id))
    }

    /// Whether the two would lead to the same verdicts. A rival's revision appears only in messages, and is not worth a
    /// write to the disk.
    pub fn is_like(&self, other: &Memory) -> bool {
        let essence = |memory: &Memory| {
            let bare = |rival: &Rival| Rival { revision: 0, ..rival.clone() };
            Memory { rivals: memory.rivals.iter().map(bare).collect(), ..memory.clone() }
        };
        essence(self) == essence(other)
    }
}
