//! What a member hears from other processes.

use std::collections::BTreeSet;

use quorate_types::{ClusterId, NodeId, Revision};

use super::memory::Ancestry;

/// An address to ask.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The address of a member of this cluster. The call names the cluster and that member, so that a process which has
    /// lost the member's data learns of it.
    Member(NodeId, String),
    /// The address of a member, for a call that names nobody. The membership of a starting member may be years old, so its
    /// call must not make a newcomer at that address believe that it has lost its data.
    InPlaceOf(NodeId, String),
    /// An address in the settings, at which only the member with this id may answer.
    Expected(NodeId, String),
    /// An address in the settings, at which any process may answer.
    Listed(String),
    /// This replica's own address. Each host that its name stands for is asked.
    OwnName(String),
}

impl Target {
    pub fn address(&self) -> &String {
        let (Target::Member(_, address)
        | Target::InPlaceOf(_, address)
        | Target::Expected(_, address)
        | Target::Listed(address)
        | Target::OwnName(address)) = self;
        address
    }
}

/// What a process says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// A random number that tells the process from all others.
    pub process: u64,
    pub member_id: NodeId,
    /// The cluster that has given the process its member id, or 0.
    pub cluster_id: ClusterId,
    /// Whether the process has run Raft in its cluster.
    pub has_data: bool,
    /// Whether the process would found a cluster with its `peers`.
    pub is_vacant: bool,
    /// The cluster from which the process was removed, if it has not joined one since.
    pub left: Option<ClusterId>,
    /// The process's setting `peers`.
    pub peers: Vec<String>,
    /// How many of its `peers` the process would make voters of a new cluster.
    pub founders: u32,
    pub is_serving: bool,
    /// The clusters for which the process stands aside, even while they are silent.
    pub stands_aside_for: BTreeSet<ClusterId>,
    /// Whether the process has started at another address than its data had for it.
    pub has_moved: bool,
    /// Whether the process has refused a call of the asking member, because it knows that member as removed.
    pub reports_removal: bool,
    /// Set if the process is the leader of its cluster.
    pub leader: Option<Leader>,
    pub revision: Revision,
    pub origin: Option<Ancestry>,
    /// The peer addresses of the voters in the process's cluster.
    pub voters: Vec<String>,
}

/// What a leader says about its term, and how its log compares with that of the member that has asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    pub term: u64,
    /// The ids and the addresses of the voters that follow it now, including its own.
    pub followers: Vec<(NodeId, String)>,
    /// Whether its log lacks an entry that the asking member has committed.
    pub lacks_commits: bool,
}

impl Answer {
    /// Whether the process expects a member of its own cluster at `address`.
    pub(crate) fn claims(&self, address: &String) -> bool {
        self.peers.contains(address) || self.voters.contains(address)
    }

    /// Returns the cluster whose data the process has.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.has_data.then_some(self.cluster_id)
    }
}

/// The process that a member finds at another member's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub address: String,
    pub process: u64,
}

/// A call from a cluster that this member does not belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    pub cluster_id: ClusterId,
    pub caller: NodeId,
    /// The member that the caller expects here.
    pub called: NodeId,
    pub is_from_leader: bool,
}
