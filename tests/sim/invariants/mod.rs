//! The invariants that are checked at the end of a simulation, against a replica that has applied
//! the committed log. `world::ledger` checks invariants at every commit and election, and
//! `world::member` checks per-member invariants.

mod checker;
mod exactly_once;
mod fencing;
mod leases;
mod reads;
mod refusals;
mod replay;
mod watches;

use crate::workload::Clients;

/// Checks all invariants, and records violations in the trace. If clocks exceeded the allowed
/// drift, the guarantees that depend on them are not checked: leases, mutual exclusion, lease reads
/// and staleness bounds.
pub fn check(clients: &Clients) {
    let entries = clients.world.ledger.entries();
    let replayed = match replay::replay(&entries) {
        Ok(replayed) => replayed,
        Err(why) => {
            return clients.world.trace.violation(format!("the committed log cannot be replayed: {why}"));
        }
    };
    let history = clients.history();
    let (clocks, bandwidth) = (clients.plan.clocks, clients.world.layout.bandwidth);
    let violations = [
        exactly_once::check(&history, &replayed),
        reads::check(&history, &replayed, clocks),
        reads::check_new_members(&history, &clients.world),
        fencing::check(&history, &replayed, clocks),
        if clocks { leases::check(&history, &replayed, &entries, bandwidth) } else { Vec::new() },
        refusals::check(&history),
        watches::check(&history, &replayed),
        checker::check(&history, clocks),
    ];
    for violation in violations.into_iter().flatten() {
        clients.world.trace.violation(violation);
    }
}
