//! Why a member without data waits, in the words of its log.

use std::fmt;

use quorate_types::ClusterId;

use crate::{
    Refused,
    conflict::{KEEP_ONE, describe},
    decision::sides::Side,
    listed,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Some replicas do not answer, for these causes. They may have data.
    Silent(Vec<String>),
    /// The listed replicas would not found the same cluster.
    OtherList(Vec<String>),
    /// The replica with this address, which is the first one, founds the cluster.
    NotFirst(String),
    /// Another process answers at this replica's own name.
    SharedName(String),
    /// This replica was removed from that cluster.
    HasLeft(ClusterId),
    /// The replica at this address was removed from that cluster.
    OtherHasLeft(String, ClusterId),
    /// None of the members at these addresses has this replica in its list.
    Unlisted(Vec<String>),
    /// Several clusters answer, and none of them serves.
    SeveralClusters(Vec<Side>),
    /// This replica's data was restored, and has found a cluster running that may still be at these addresses.
    OldCluster(Vec<String>),
    /// The cluster has no leader, and the voters at these addresses are missing.
    NoLeader(Vec<String>),
    /// Some founding members do not answer, for these causes. If all do, the founder has not acted yet.
    Founders(Vec<String>),
}

impl Wait {
    /// Whether the wait cannot end until an operator acts.
    pub fn needs_operator(&self) -> bool {
        matches!(
            self,
            Wait::SharedName(_)
                | Wait::HasLeft(_)
                | Wait::OtherHasLeft(..)
                | Wait::SeveralClusters(_)
                | Wait::OldCluster(_)
        )
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Silent(causes) => {
                write!(f, "a new cluster needs an answer from every replica: {}", causes.join("; "))
            }
            Wait::OtherList(replicas) => write!(
                f,
                "a new cluster needs the same `peers` and `voters_max` on all replicas: {} differs",
                listed(replicas)
            ),
            Wait::NotFirst(first) => write!(f, "{first} has not bootstrapped the cluster yet: see its log"),
            Wait::SharedName(own) => write!(
                f,
                "another process answers at {own}, this replica's own address: give each replica a name of its own in \
                 `advertise_peer`, and list all of them in `peers`"
            ),
            Wait::HasLeft(cluster_id) => write!(
                f,
                "this replica was removed from cluster {cluster_id}, and no member answers on its list. To join again, \
                 start the members, and list them in `peers`. To bootstrap a new cluster, run `quorate set-aside` here"
            ),
            Wait::OtherHasLeft(address, cluster_id) => write!(
                f,
                "{address} was removed from cluster {cluster_id}, which may still run elsewhere. To join it, list its \
                 members in `peers`. To bootstrap a new cluster, run `quorate set-aside` on {address}"
            ),
            Wait::Unlisted(members) => write!(
                f,
                "no member has this replica in its `peers` yet: restart {} with the new list",
                members.join(" or ")
            ),
            Wait::SeveralClusters(sides) => write!(
                f,
                "several clusters answer where there should be one: {}. {KEEP_ONE} \
                 (docs/runbook.md#several-clusters)",
                describe(sides)
            ),
            Wait::OldCluster(addresses) => write!(
                f,
                "this replica's data was recovered or restored, but there is a cluster that an earlier start found running, \
                 and that may still be at {}. To join that cluster, run `quorate set-aside` here. To replace it, run \
                 `quorate set-aside` on those replicas, and start them. If they are gone for good, delete the file `{}` \
                 in the data directory, and restart (docs/runbook.md#refused-start)",
                listed(addresses),
                Refused::FILE
            ),
            Wait::NoLeader(absent) if absent.is_empty() => {
                f.write_str("the cluster has no leader, although all its voters answer: see their logs")
            }
            Wait::NoLeader(absent) => write!(
                f,
                "the cluster has no leader, and these voters are silent or have no data: {}. Start those that still \
                 have their data. Only if a majority has lost its disks, run `quorate recover` \
                 (docs/replicas.md#a-majority-has-lost-its-disks)",
                listed(absent)
            ),
            Wait::Founders(causes) if causes.is_empty() => {
                f.write_str("the member with the lowest id has not founded the cluster yet: see its log")
            }
            Wait::Founders(causes) => f.write_str(&causes.join("; ")),
        }
    }
}
