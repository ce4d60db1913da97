//! What a member knows without asking anybody: its settings, and the contents of its data directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Not,
};

use quorate_types::{ClusterId, LogId, NodeId, Revision};
use serde::{Deserialize, Serialize};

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
    /// Whether the member has been ready since its start.
    pub has_been_ready: bool,
    /// Whether the member is in contact with a leader, or as the leader with a quorum.
    pub has_leader: bool,
}

/// The clusters from whose data a cluster was recovered or restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    pub predecessors: BTreeSet<ClusterId>,
    /// The peer address at which the new cluster first ran.
    pub address: String,
}

/// The part of the record that is kept on disk, so that a restart changes no verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The configured addresses at which the cluster has had a member since they entered the settings. Any other
    /// configured address is new, and confirms that a member has moved there.
    pub settled: BTreeSet<String>,
    /// The term and the index of the first entry that this member has seen in each recent term. A member that returns after a long time compares
    /// them with its own log, to find out whether the cluster has lost writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub milestones: Vec<(u64, u64)>,
    /// Whether this member was serving while another cluster answered.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_prevailed: bool,
    /// Whether this member has committed writes that its cluster has lost.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_lost_writes: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rivals: Vec<Rival>,
}

/// The last answer at an address, if it came from a member of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rival {
    /// The address on the list.
    pub address: String,
    /// Which of the hosts behind that address has answered.
    pub host: String,
    pub cluster_id: ClusterId,
    pub is_serving: bool,
    pub revision: Revision,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Whether this process has heard the answer, and not an earlier one.
    #[serde(skip)]
    pub is_first_hand: bool,
}

impl Memory {
    pub fn new(origin: Option<Origin>, settled: BTreeSet<String>) -> Memory {
        Memory { origin, settled, ..Memory::default() }
    }

    pub fn has_lost_writes(&self) -> bool {
        self.has_lost_writes
    }

    /// Whether the two would lead to the same verdicts. A rival's revision appears only in messages, and is not worth a
    /// write to the disk.
    pub fn is_like(&self, other: &Memory) -> bool {
        let essence = |memory: &Memory| {
            let bare = |rival: &Rival| Rival { revision: 0, is_first_hand: false, ..rival.clone() };
            Memory { rivals: memory.rivals.iter().map(bare).collect(), ..memory.clone() }
        };
        essence(self) == essence(other)
    }
}
