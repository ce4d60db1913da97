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
//! # Rules
//!
//! 1. **Only an answer is evidence.** A refused connection is silence, because a firewall can refuse. A call that
//!    arrives counts only if the caller has dialled the address that this member advertises.
//! 2. **The list says where members may be.** With `peers`, a member is admitted at an address, or followed to it, only
//!    if another member lists that address.
//! 3. **The list is checked for as long as a replica runs.**
//! 4. **If two clusters answer on one list, at most one serves.** [`Conflict`] has the order of precedence.
//! 5. **A conflict destroys nothing.** No step deletes data, and no message advises that.
//! 6. **A cluster is founded only by intent.** A directory that has belonged to a cluster never founds another. Nor does
//!    a replica at whose own name another process answers.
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
        answer::{Answer, Call, Found, Target},
        directory::{Data, Directory, Memory, Origin, Settings},
    },
    refusal::IdentityRefusal,
    wait::Wait,
};

/// Joins items with commas, for a message.
fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
