//! What the clients' requests show about another store, whose members the run cannot ask.
//!
//! - `failover`: how the store reacts to a partition.
//! - `recovery`: the wait between two faults.

mod failover;
mod recovery;

use std::time::Duration;

use quorate_check::history::{Action, Operation, Step};

pub use self::{
    failover::{Reaction, reaction, writers_since},
    recovery::Recovery,
};

/// The requests of this period show how the store is doing.
const RECENT: Duration = Duration::from_secs(1);

/// Returns whether the store has acknowledged a change of a key. Reads show less, because a store without a leader may
/// still answer them.
fn is_acknowledged_write(operation: &Operation) -> bool {
    let writes = match &operation.action {
        Action::Write { .. } | Action::Cas { swapped: Some(true), .. } => true,
        Action::Txn { steps, .. } => steps.iter().any(|step| matches!(step, Step::Append(..))),
        _ => false,
    };
    writes && operation.is_ok()
}
