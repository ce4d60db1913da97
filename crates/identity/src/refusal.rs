//! Why a member stops, or does not follow a move, in the words that the operator reads.

use std::{collections::BTreeSet, path::Path, slice};

use quorate_types::{ClusterId, Error, NodeId};

use crate::{
    Call, Conflict, Refused, RefusedCause, Settings, conflict::describe, decision::sides::Side, listed,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityRefusal {
    /// A founding member has data, and this one has none. `is_prepared` says whether this one would found a cluster.
    ClusterExists { member: NodeId, cluster_id: ClusterId, is_prepared: bool },
    /// The founding members are enrolled in these different clusters.
    MixedFounders(BTreeSet<ClusterId>),
    /// Another cluster expects one of its members at this member's address.
    LostData(Call),
    /// The data was restored, but the leader of another cluster calls.
    StillCalls(Call),
    /// The data was restored, but another cluster is in working order on the list.
    StillAnswers(Side),
    /// `members` or `join` describes another cluster than the data does.
    OtherSettings { cluster_id: ClusterId, members: Vec<NodeId>, why: String },
    /// Another cluster answers at the addresses of most voters.
    Replaced { cluster_id: ClusterId, by: ClusterId },
    /// The member `id` runs as another process, at this address.
    Copy { id: NodeId, address: String },
    /// This member has committed writes that its cluster has lost.
    LostWrites(Conflict),
    /// This member was removed from its cluster.
    Removed,
    /// An earlier run with this data was refused.
    Earlier(Refused),
    /// The member does not answer at the address that it has announced.
    UnreachableMove { id: NodeId, new: String },
    /// No member has the announced address in its `peers`.
    UnlistedMove { id: NodeId, new: String },
    /// A leader calls from an address that neither the membership nor `peers` has for it.
    UnlistedLeader { id: NodeId, new: String },
    /// The announcement may come from a copy.
    UnconfirmedMove { id: NodeId, old: String, new: String },
}

impl IdentityRefusal {
    /// The file in the data directory that keeps a member from starting again after [`IdentityRefusal::LostData`].
    pub const FORMER_CLUSTER: &str = "former-cluster";

    /// Says what is wrong and what to do, to a member with these settings and this data directory.
    pub fn explain(&self, settings: &Settings, dir: &Path) -> String {
        let me = settings.id;
        let marker = dir.join(IdentityRefusal::FORMER_CLUSTER);
        let dir = dir.display();

        // `peers` cannot be combined with `join` or `replace`.
        let rejoin = |id: &NodeId| match settings.is_replica() {
            true => "start it with that cluster's members in `peers`".to_owned(),
            false => format!("start it with --join and --replace {id}"),
        };
        match self {
            IdentityRefusal::ClusterExists { member, cluster_id, is_prepared: true } => format!(
                "data directory {dir} would found a new cluster, but member {member} has the data of cluster \
                 {cluster_id}. To replace that cluster, stop that member, and run `quorate set-aside` \
                 on it. Otherwise member \
                 {me} has lost its data and must not come back under its old id (docs/runbook.md, \"Wiped voter\")"
            ),
            IdentityRefusal::ClusterExists { member, cluster_id, is_prepared: false } => format!(
                "data directory {dir} is new, but member {member} says that cluster {cluster_id} already exists: \
                 member {me} has lost its data and must not come back under its old id (docs/runbook.md, \"Wiped \
                 voter\"), or these addresses belong to another cluster"
            ),
            IdentityRefusal::MixedFounders(clusters) => {
                format!("the founding members belong to clusters {clusters:?}")
            }
            IdentityRefusal::LostData(Call { cluster_id, caller, called, .. }) => format!(
                "data directory {dir} does not belong to cluster {cluster_id}, but member {caller} of that cluster \
                 called this address as its member {called}: member {called} has lost its data and must not come back \
                 under its old id. To replace it, run `quorate set-aside` here, and {} (docs/runbook.md, \"Wiped \
                 voter\"). If the data here is the right one, stop that cluster or remove member {called} from it, \
                 and delete {}",
                rejoin(called),
                marker.display()
            ),
            IdentityRefusal::StillCalls(Call { cluster_id, caller, called, .. }) => format!(
                "data directory {dir} would found a new cluster, but cluster {cluster_id} is still running: its \
                 leader, member {caller}, calls this address as its member {called}. To repair one member, run \
                 `quorate set-aside` here, and {} (docs/runbook.md, \"Wiped voter\"). To replace that cluster, stop its \
                 members first, and run `quorate set-aside` on each",
                rejoin(called)
            ),
            IdentityRefusal::StillAnswers(side) => format!(
                "data directory {dir} would found a new cluster, but another one is still running: {}. To join that \
                 cluster, run `quorate set-aside` here. To replace it, stop its replicas first, and run \
                 `quorate set-aside` on each (docs/replicas.md#a-majority-has-lost-its-disks)",
                describe(slice::from_ref(side))
            ),
            IdentityRefusal::OtherSettings { cluster_id, members, why } => format!(
                "data directory {dir} belongs to cluster {cluster_id}, with members {members:?}, but {why}. To join \
                 the other cluster, run `quorate set-aside` here. To keep this data, correct the setting \
                 (docs/runbook.md, \"Data of another cluster\")"
            ),
            IdentityRefusal::Replaced { cluster_id, by } => format!(
                "data directory {dir} belongs to cluster {cluster_id}, but most of its voters now belong to cluster \
                 {by}. To join that cluster, run `quorate set-aside` here (docs/runbook.md, \"Data of another \
                 cluster\")"
            ),
            IdentityRefusal::Copy { id, address } => IdentityRefusal::explain_copy(*id, address),
            IdentityRefusal::LostWrites(conflict) => format!("data directory {dir}: {conflict}"),
            IdentityRefusal::Removed => Error::Removed(me).to_string(),
            IdentityRefusal::Earlier(refused) => format!(
                "data directory {dir} was refused at an earlier start, because {}. Keep this data directory, or run \
                 `quorate set-aside` here, so that the machine can join as a new member",
                refused.reason()
            ),
            IdentityRefusal::UnreachableMove { id, new } => format!("member {id} is unreachable at {new}"),
            IdentityRefusal::UnlistedMove { id, new } => format!(
                "member {id} announces the address {new}, which no other member has in its `peers`. If it has moved \
                 there, restart another replica with that address in its list. If it is a copy, such as a staging \
                 clone, stop it (docs/runbook.md#changed-address)"
            ),
            IdentityRefusal::UnlistedLeader { id, new } => format!(
                "member {id} leads from the address {new}, which member {me} does not have in its `peers`. If it has \
                 moved there, restart member {me} with that address in its list. If it is a copy, such as a staging \
                 clone, stop it (docs/runbook.md#changed-address)"
            ),
            IdentityRefusal::UnconfirmedMove { id, old, new } => {
                let setting = if settings.is_replica() { "`peers`" } else { "`members` or `peer_dial`" };
                format!(
                    "member {id} may still run at {old}, or start there again, with a majority that member {me} \
                     cannot reach. If it has moved to {new}, start the other members, or give member {me} the new \
                     address instead of the old one in {setting}. If its volume is mounted on the wrong machine, put it \
                     back (docs/runbook.md#changed-address)"
                )
            }
        }
    }

    /// The message for a process that finds the member `id` running at `address`.
    pub fn explain_copy(id: NodeId, address: &str) -> String {
        format!(
            "member {id} is still running at {address}: never start a copy of its data directory or its machine. If both \
             have served, each may have writes that the other lacks (docs/runbook.md#copy-of-a-member)"
        )
    }
}

impl Refused {
    fn reason(&self) -> String {
        match self.cause {
            RefusedCause::OldClusterRuns => {
                "it was recovered or restored, and another cluster was still running".to_owned()
            }
            RefusedCause::Copy => {
                format!(
                    "it is a copy of member {}, which was running at {}",
                    self.member_id,
                    listed(&self.found_at)
                )
            }
            RefusedCause::LostWrites => "its cluster has gone on without some of its writes".to_owned(),
        }
    }

    /// Says how to lift the refusal of the data directory `dir`.
    pub fn remedy(dir: &Path) -> String {
        format!(
            "A restart does not lift this refusal. If the other side has stopped for good, and this data should serve, \
             delete {} (docs/runbook.md#refused-start)",
            dir.join(Refused::FILE).display()
        )
    }
}
