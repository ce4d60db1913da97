//! Locks: tokens increase with every grant, two clients never believe that they hold the lock at the
//! same time, and a counter loses no update if every write carries a fencing token (Burrows, "The
//! Chubby lock service", section 2.4, on sequencers).

use quorate_store::state::Operation;

use super::replay::Replayed;
use crate::workload::{COUNTER, History, parse_count};

/// Returns the violations of the lock invariants. If `clocks` is false, clocks may have exceeded the
/// allowed drift. Mutual exclusion is not checked in that case, because a holder relies on its clock to
/// tell whether it still holds the lock.
pub fn check(history: &History, replayed: &Replayed, clocks: bool) -> Vec<String> {
    let mut violations = counter(replayed);
    let mut tokens: Vec<_> = history.tokens.iter().collect();
    tokens.sort_by_key(|token| token.granted);
    for pair in tokens.windows(2) {
        let (earlier, later) = (pair[0], pair[1]);
        if earlier.name != later.name {
            continue;
        }
        if later.token <= earlier.token {
            violations.push(format!(
                "fencing: c{} got token {} for {} at {:?}, after c{} got {} at {:?}",
                later.client,
                later.token,
                later.name,
                later.granted,
                earlier.client,
                earlier.token,
                earlier.granted
            ));
        }
        if let Some(until) = earlier.held_until.filter(|until| clocks && *until > later.granted) {
            violations.push(format!(
                "mutual exclusion: c{} believed it held {} until {until:?}, but c{} got it at {:?}",
                earlier.client, later.name, later.client, later.granted
            ));
        }
    }
    violations
}

/// Checks that each write to the counter increases it by exactly one.
fn counter(replayed: &Replayed) -> Vec<String> {
    let mut violations = Vec::new();
    let mut last = 0;
    for (index, replay) in &replayed.commands {
        let Operation::Put(put) = &replay.command.op else { continue };
        if put.key != COUNTER || !replay.took_effect() {
            continue;
        }
        let (text, count) = (String::from_utf8_lossy(&put.value), parse_count(&put.value));
        if count != last + 1 {
            violations.push(format!("guards: the counter went from {last} to {text:?} at index {index}"));
        }
        last = count;
    }
    violations
}
