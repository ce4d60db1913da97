//! Actors that watch the keys written by other parts of the workload.
//!
//! - `followers`: watches that last for the whole run, and must reach its last write.
//! - `visitors`: short watches from old, compacted and future revisions, and a watch that is read slowly.
//! - `compactor`: keeps discarding old revisions, so that watches meet compactions.
//! - `recorded`: one watch, across all its streams.

mod compactor;
mod followers;
mod recorded;
mod visitors;

pub use self::{
    compactor::compact_regularly,
    followers::{End, Followers},
};
use super::{ActorList, Connection, Part};

/// The parts whose keys are worth watching, beginning with those that also delete keys.
const WATCHED: [Part; 7] =
    [Part::Register, Part::Lease, Part::Txn, Part::Append, Part::Cas, Part::Set, Part::Counter];

/// How many of the active parts get a watch that resumes, and how many get short watches.
const RESUMED_PARTS: usize = 4;
const VISITED_PARTS: usize = 2;

/// How many members get a watch that never leaves them.
const STEADY_MEMBERS: usize = 3;

pub fn add_actors(actors: &mut ActorList) {
    let parts: Vec<Part> = WATCHED.into_iter().filter(|part| actors.parts.contains(part)).collect();
    let Some(&first) = parts.first() else { return };

    for &part in parts.iter().take(RESUMED_PARTS) {
        actors.add_follower(Connection::Any, move |actor, end| followers::resume_often(actor, part, end));
    }
    for member in 0..actors.endpoints.len().min(STEADY_MEMBERS) {
        actors.add_follower(Connection::Pinned(member), move |actor, end| followers::stay(actor, first, end));
    }

    for &part in parts.iter().take(VISITED_PARTS) {
        actors.add(move |actor| visitors::visit(actor, part));
    }
    actors.add_with(Connection::Congested, move |actor| visitors::read_slowly(actor, first));
}
