//! Recognizes the unsuccessful calls to locks and leases that say nothing against the store's availability.

use std::collections::HashMap;

use crate::history::{Action, History, Nanos, Operation, Outcome};

/// The reasons with which a working store refuses a call. `lost` is what a client under test reports.
const REFUSALS: [&str; 3] = ["lease_not_found", "lock_lost", "lost"];

/// Returns whether the store answered that a lock or a lease is gone.
pub fn is_refusal(operation: &Operation) -> bool {
    matches!(&operation.outcome, Outcome::Fail(reason) if REFUSALS.contains(&&**reason))
}

/// For each lock, the times from each grant to its release or expiry, in order.
pub struct Holds<'a>(HashMap<&'a str, Vec<(Nanos, Nanos)>>);

impl<'a> Holds<'a> {
    pub fn new(history: &'a History) -> Self {
        let mut holds: HashMap<&str, Vec<(Nanos, Nanos)>> = HashMap::new();
        // For each lock and token, the position of its hold. A lock without tokens has the token 0.
        let mut positions = HashMap::new();

        for operation in history.operations.iter().filter(|operation| operation.is_ok()) {
            match &operation.action {
                Action::Acquire { lock, token, sure_until } => {
                    let of_lock = holds.entry(&**lock).or_default();
                    positions.insert((&**lock, token.unwrap_or(0)), of_lock.len());
                    of_lock.push((operation.ret, sure_until.unwrap_or(operation.ret)));
                }
                Action::Renew { lock, token, .. } | Action::Release { lock, token } => {
                    let Some((at, of_lock)) = positions.get(&(&**lock, *token)).zip(holds.get_mut(&**lock))
                    else {
                        continue;
                    };
                    of_lock[*at].1 = match operation.action {
                        Action::Renew { sure_until: Some(until), .. } => until,
                        _ => operation.ret,
                    };
                }
                _ => {}
            }
        }

        for of_lock in holds.values_mut() {
            of_lock.sort_unstable();
        }
        Holds(holds)
    }

    /// Returns whether the operation is an acquisition that ended without the lock, which another client held meanwhile.
    pub fn kept_waiting(&self, operation: &Operation) -> bool {
        let Action::Acquire { lock, .. } = &operation.action else { return false };
        let Some(holds) = self.0.get(&**lock).filter(|_| !operation.is_ok()) else { return false };
        let begun = &holds[..holds.partition_point(|(from, _)| *from <= operation.ret)];
        begun.last().is_some_and(|(_, until)| operation.call <= *until)
    }
}
