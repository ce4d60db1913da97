//! What a member knows without asking anybody: its settings, and the contents of its data directory.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::{ClusterId, LogId, NodeId, Revision};

/// The settings that say who a member is, and where the others are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub id: NodeId,
    /// The peer address that this member advertises.
    pub own: String,
    /// The random number of this process.
    pub process: u64,
    /// The sorted addresses of all replicas. Empty unless this member is a replica with the setting `peers`.
    pub peers: Vec<String>,
    /// How many of the `peers` would found a cluster as voters.
    pub founders: u32,
    /// The founding members. A replica has none until it knows its place.
    pub members: BTreeMap<NodeId, String>,
    pub join: Vec<String>,
}

impl Settings {
    pub(crate) fn is_replica(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Returns every peer address in the settings.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.peers.iter().chain(self.members.values()).chain(&self.join)
    }

    pub(crate) fn lists(&self, address: &str) -> bool {
        self.addresses().any(|listed| listed == address)
    }
}

/// What the data directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Directory {
    /// Raft has never run here.
    Vacant {
        /// The cluster that has given this member an id.
        enrolled_in: Option<ClusterId>,
        /// The cluster from which this replica was last removed.
        left: Option<ClusterId>,
    },
    /// `quorate restore` or `quorate recover` has prepared the data for a new cluster with this id.
    Restored(ClusterId),
    /// The member runs Raft, or is about to.
    Member(Data),
}

/// What a member's data says about its cluster, and how far the member has come since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Data {
    pub cluster_id: ClusterId,
    pub revision: Revision,
    /// The last entry that this member has applied.
    pub applied: Option<LogId>,
    /// The peer addresses of the current members. Empty if this member has received no entries yet.
    pub members: BTreeMap<NodeId, String>,
    /// The voters. There are two sets while they change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The ids of the founding members, or none if they are not known.
    pub founders: BTreeSet<NodeId>,
    /// The highest id that the cluster has ever assigned.
    pub highest_id: NodeId,
    /// Whether this member founded its cluster alone and without data. It may have lost the data of another cluster.
    pub founded_alone: bool,
    /// The configured addresses that have ever belonged to this cluster.
    pub known_addresses: BTreeSet<String>,
    /// Whether the member has yet to pass the first decision since its start.
    pub is_starting: bool,
    /// Whether this process has started at another address than its data had for it.
    pub has_moved: bool,
    /// Whether the member has been ready since its start.
    pub has_been_ready: bool,
    /// Whether the member is in contact with a leader, or as the leader with a quorum.
    pub has_leader: bool,
}

impl Data {
    /// Whether the voters for which `counts` is true are a quorum.
    pub(crate) fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.voters.iter().all(|voters| voters.iter().filter(|id| counts(**id)).count() * 2 > voters.len())
    }

    pub(crate) fn is_sole_voter(&self, id: NodeId) -> bool {
        matches!(&self.voters[..], [voters] if voters.iter().eq([&id]))
    }

    /// Whether the id has belonged to a member that was removed. Ids are never assigned twice.
    pub(crate) fn has_removed(&self, id: NodeId) -> bool {
        id <= self.highest_id && !self.members.contains_key(&id)
    }
}
