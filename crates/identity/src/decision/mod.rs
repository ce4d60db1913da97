//! The next step of a member, as a pure function of its [`Record`].

mod copies;
mod entry;
mod histories;
mod member;
pub mod moves;
pub mod sides;

use quorate_types::ClusterId;

use crate::{Conflict, Directory, IdentityRefusal, Record, Wait};

/// What a member does next. The first four steps are for a member that has not run Raft yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Found a cluster. An earlier attempt, or a restore, may have chosen its id.
    Bootstrap(Option<ClusterId>),
    /// Ask the members at these addresses for an id. Their leader decides whether this replica replaces a member.
    Join(Vec<String>),
    /// Start Raft with the id that the cluster has assigned.
    Resume,
    /// Ask again in a moment.
    Wait(Wait),
    /// Serve. A conflict that does not keep this member from serving is still reported.
    Serve(Option<Conflict>),
    /// Refuse all requests and take no part in Raft, but go on asking and answering.
    StandAside(Conflict),
    /// Stop the member, or do not start it.
    Stop(IdentityRefusal),
}

impl Record {
    /// Decides what to do next. Ask the [targets](Record::targets) first.
    pub fn next_step(&self) -> Step {
        match &self.directory {
            Directory::Member(data) => self.step_with_data(data),
            Directory::Restored(cluster_id) if self.asks_peers() => {
                self.step_of_restored_replica(*cluster_id)
            }
            Directory::Restored(cluster_id) => self.step_of_founding_member(Some(*cluster_id)),
            Directory::Vacant { enrolled_in, left } if self.asks_peers() => {
                self.step_of_vacant_replica(*enrolled_in, *left)
            }
            Directory::Vacant { enrolled_in, .. } => self.step_of_founding_member(*enrolled_in),
        }
    }
}

#[cfg(test)]
mod tests;
