//! A conflict, as operators and programs see it.

use std::fmt;

use quorate_types::{ClusterId, NodeId, Revision};

use crate::{
    Settings,
    decision::sides::{Precedence, Side, winner},
    listed,
};

/// A disagreement about which data is the cluster's. Only an operator can end it, and no member deletes data because of
/// it. Its text names the clusters, and says how to keep either.
///
/// If several clusters claim one list of `peers`, the first of these rules that applies picks the one that serves:
///
/// 1. One was recovered or restored from the other, for this list. The newer one serves.
/// 2. One answers at a majority of the list.
/// 3. Only one is serving already.
///
/// If none applies, neither serves. A cluster that does not list this member causes a warning, and no conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    cause: ConflictCause,
    is_serving: bool,
    /// Each cluster, and whether its revision is known. A member that is recovering its data does not know it yet.
    clusters: Vec<(ClusterId, bool)>,
    text: String,
}

/// The kinds of [`Conflict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConflictCause {
    /// Another cluster answers at an address where this member expects its own.
    OtherCluster,
    /// One member has committed writes that a majority has lost, for example because their disks were restored from
    /// snapshots.
    LostWrites,
}

impl ConflictCause {
    /// Every cause.
    #[doc(hidden)]
    pub const ALL: &[ConflictCause] = &[ConflictCause::OtherCluster, ConflictCause::LostWrites];

    /// The name of the cause in `quorate status` and in the metrics, such as `other_cluster`.
    pub fn name(self) -> &'static str {
        match self {
            ConflictCause::OtherCluster => "other_cluster",
            ConflictCause::LostWrites => "lost_writes",
        }
    }
}

impl Conflict {
    /// The kind of conflict.
    pub fn cause(&self) -> ConflictCause {
        self.cause
    }

    /// Whether this member goes on serving. If not, it refuses all requests, and its program's locks have ended.
    pub fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Whether the two differ at most in their details, such as revisions.
    #[doc(hidden)]
    pub fn is_like(&self, other: &Conflict) -> bool {
        (self.cause, self.is_serving, &self.clusters) == (other.cause, other.is_serving, &other.clusters)
    }

    /// Describes the clusters on the list of a member of the cluster `own`.
    pub(crate) fn between(sides: &[Side], own: ClusterId, settings: &Settings) -> Conflict {
        let winner = winner(sides);
        let is_serving = winner.is_some_and(|(side, _)| side.cluster_id == own);
        let verdict = match winner {
            Some((side, precedence)) => {
                let why = match precedence {
                    Some(Precedence::Successor) => "it was recovered or restored from an older one",
                    Some(Precedence::Majority) => "it answers at a majority of the list",
                    Some(Precedence::Incumbent) | None => "it was serving first",
                };
                format!("Only cluster {} may serve, because {why}", side.cluster_id)
            }
            None => "None of them may serve".to_owned(),
        };

        let here = if is_serving { "serves" } else { "keeps its data, but does not serve" };
        let text = format!(
            "several clusters answer where there should be one: {}. {verdict}. This member of cluster {own} {here}. \
             {} (docs/runbook.md#several-clusters)",
            describe(sides),
            advice(sides, settings)
        );

        let clusters = sides.iter().map(|side| (side.cluster_id, side.revision > 0)).collect();
        Conflict { cause: ConflictCause::OtherCluster, is_serving, clusters, text }
    }

    /// Describes a loss to the member that has the lost writes.
    pub(crate) fn own_loss(revision: Revision) -> Conflict {
        let text = format!(
            "this member has committed writes, up to revision {revision}, that the rest of its cluster has lost, for \
             example because its disk or theirs was restored from a snapshot. Keep this data directory: it may hold the only \
             copy. {LOSS_ADVICE}"
        );
        Conflict { cause: ConflictCause::LostWrites, is_serving: false, clusters: Vec::new(), text }
    }

    /// Describes a loss to the other members.
    pub(crate) fn reported_loss(id: NodeId, revision: Revision) -> Conflict {
        let text = format!(
            "member {id} has stopped, because it has committed writes, up to revision {revision}, that the rest of this \
             cluster has lost. Keep its data directory: it may hold the only copy. {LOSS_ADVICE}"
        );
        Conflict { cause: ConflictCause::LostWrites, is_serving: true, clusters: Vec::new(), text }
    }

    /// Describes a leader with another history to a member that goes on without it.
    pub(crate) fn ignored_leader(id: NodeId, address: &str) -> Conflict {
        let text = format!(
            "member {id} leads at {address} without writes that this cluster has committed, for example because its \
             disk was restored from a snapshot. This member takes no entries from it. Stop it, run `quorate set-aside` \
             on it, and replace it (docs/runbook.md#lost-writes)"
        );
        Conflict { cause: ConflictCause::LostWrites, is_serving: true, clusters: Vec::new(), text }
    }
}

const LOSS_ADVICE: &str = "If the other members have the right data, run `quorate set-aside` on that directory, and \
                           replace its member. If that directory has it, stop all members, run `quorate recover` on \
                           it, and `quorate set-aside` on the others (docs/runbook.md#lost-writes)";

pub(crate) fn describe(sides: &[Side]) -> String {
    let describe = |side: &Side| {
        format!("cluster {} at {} (revision {})", side.cluster_id, listed(&side.addresses), side.revision)
    };
    sides.iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// How to keep one cluster, for replicas with `peers`.
pub(crate) const KEEP_ONE: &str = "Choose the cluster to keep. Stop the replicas of the others, run `quorate \
                                   set-aside` on each, and start them again, so that they join it. Their writes are \
                                   then only in the data that was set aside";

fn advice(sides: &[Side], settings: &Settings) -> String {
    let own = &settings.own;
    if !settings.is_replica() {
        "To keep the newer cluster, stop this member, run `quorate set-aside` here, and add it to that cluster with \
         `join`. To keep the older one, stop the newer one, and restart this member without its addresses in `members` \
         and `join`"
            .to_owned()
    } else if sides.iter().filter(|side| side.addresses.contains(own)).count() > 1 {
        format!("Several replicas share the name {own}: first give each its own name in `peers`. {KEEP_ONE}")
    } else {
        format!("{KEEP_ONE}. If an address does not belong on the list, remove it from `peers` instead")
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
