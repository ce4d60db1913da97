//! Decides which cluster a member belongs to, and whether it may serve (docs/adr/0036-identity.md).
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! Raft is safe among the members of one cluster. It says nothing about two clusters, or about two processes that have
//! the data of one member. Either can give one lock to two holders, and ordinary mistakes of an operator cause both.
//!
//! A [`Record`] holds what a member knows: its settings, what its data directory says, and the last answer of each
//! address. [`Record::next_step`] turns that into a [`Step`], and [`Record::judge`] decides whether to follow a member
//! to a new address. Nothing here has a clock, a lock or a socket. `node/identity` makes the calls and takes the steps,
//! and the model in `tools/model` runs the same functions against an operator who makes mistakes.
//!
//! The decision record states what the rules promise, and their limits. Each rule has a script in `decision/tests/scripts`,
//! which is the easiest way to see what it does.
//!
//! # Words
//!
//! - The *list* is the setting `peers`. A cluster *claims* an address that its list or its voters have.
//! - A *rival* is another cluster that claims this member. A *stranger* is one that does not. Each is a *side* of the list.
//! - A *successor* was recovered or restored from another cluster, and first ran with one of its members on the list.
//!   Any other restored cluster is a *drill*.
//! - A member that *stands aside* keeps running, but refuses requests and takes no part in Raft.
//! - A *copy* is a second process with the data of one member, the *original*.
//! - A *fork* is a second history of one cluster. A member is *ahead* if it has writes that its cluster has lost.
//! - A *milestone* is an early entry of a term. It lets members compare logs that have been purged.
#![allow(missing_docs, reason = "most items are public only for the other crates of a member")]

mod conflict;
mod decision;
mod record;
mod refusal;
mod wait;

pub use self::{
    conflict::{Conflict, ConflictCause},
    decision::{
        Step,
        moves::{Move, MoveStep, Witness},
    },
    record::{
        Record,
        answer::{Answer, Call, Found, Leader, Target},
        directory::{Data, Directory, Settings},
        memory::{Ancestry, Memory, Refused, RefusedCause},
    },
    refusal::IdentityRefusal,
    wait::Wait,
};

/// Joins items with commas, for a message.
fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
