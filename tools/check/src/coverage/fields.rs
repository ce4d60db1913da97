//! Finds the reads and writes in which a missing optional field could hide a violation. Watches, leases, locks and
//! sessions report theirs while they are checked.

use std::collections::{HashMap, HashSet};

use quorate_types::Level;

use super::{Coverage, Guarantee};
use crate::{
    Findings,
    effect::{self, Effect, Observed},
    history::{Action, Expected, Found, Operation, Step},
    index::Index,
    wellformed::phantom,
};

/// Records the missing fields, once the tiers have run. O(n).
pub fn count(index: &Index<'_>, findings: &mut Findings) {
    let answered = Vec::from_iter(index.history.operations.iter().filter(|operation| operation.is_ok()));

    // A read that a quorum has confirmed needs no clock, so a faulty clock would not have excused it.
    let is_excused_on_trust = |read: &&&Operation| {
        matches!(read.level, Some(Level::Lease | Level::LeaseOrIndex))
            && read.seen.is_none_or(|seen| seen.mechanism.is_none())
            && findings.excuses.reads.contains(&read.index)
    };
    let excused = answered.iter().filter(is_excused_on_trust).count();

    let coverage = &mut findings.coverage;
    coverage.lacks(&[Guarantee::LeaseReads], excused, "read", "mechanism");
    count_weak_reads(&answered, coverage);
    count_conditions(&answered, coverage);
    count_versions(index, &answered, coverage);
    count_unexplained_values(index, &answered, coverage);
    if index.has_revisions {
        count_split_operations(index, &answered, coverage);
    }
}

fn all_writes_without_revision(answered: &[&Operation]) -> usize {
    answered.iter().filter(|write| is_write_without_revision(write)).count()
}

fn is_write_without_revision(operation: &Operation) -> bool {
    operation.revision() == 0 && effect::effect(operation) != Effect::None
}

/// Counts the writes without a revision that change one of the `keys`.
fn writes_without_revision(answered: &[&Operation], keys: &HashSet<&str>) -> usize {
    if keys.is_empty() {
        return 0;
    }
    let writes = answered.iter().filter(|write| is_write_without_revision(write));
    writes.filter(|write| write.written_keys().into_iter().any(|key| keys.contains(&**key))).count()
}

/// The weak levels are judged by revisions alone.
fn count_weak_reads(answered: &[&Operation], coverage: &mut Coverage) {
    for read in answered.iter().filter(|read| effect::is_read(read)) {
        let guarantee = match read.level {
            Some(Level::Bounded { .. }) => Guarantee::BoundedReads,
            Some(Level::Session { .. }) => Guarantee::SessionReads,
            Some(Level::Eventual) => Guarantee::EventualReads,
            _ => continue,
        };
        coverage.lacks(&[guarantee], usize::from(read.revision() == 0), "read", "revision");

        let lacks_node = read.seen.is_none_or(|seen| seen.node == 0);
        coverage.lacks(
            &[guarantee],
            usize::from(guarantee == Guarantee::EventualReads && lacks_node),
            "read",
            "node",
        );
    }

    // A read is stale only in comparison with the revision of a write.
    let writes = all_writes_without_revision(answered);
    if answered.iter().any(|read| matches!(read.level, Some(Level::Bounded { .. }))) {
        coverage.lacks(&[Guarantee::BoundedReads], writes, "write", "revision");
    }
    if answered.iter().any(|read| matches!(read.level, Some(Level::Session { .. }))) {
        coverage.lacks(&[Guarantee::SessionReads], writes, "write", "revision");
    }
}

/// A condition on a revision can be judged only by the revisions of its transaction and of the key's writes.
fn count_conditions(answered: &[&Operation], coverage: &mut Coverage) {
    let mut keys = HashSet::new();
    for txn in answered {
        let Action::Txn { when, .. } = &txn.action else { continue };
        let on_revisions =
            when.iter().filter(|condition| matches!(condition.expected, Expected::ModRevision(1..)));

        let is_unplaced = txn.revision() == 0 && on_revisions.clone().next().is_some();
        coverage.lacks(&[Guarantee::Conditions], usize::from(is_unplaced), "condition", "revision");
        keys.extend(on_revisions.map(|condition| &*condition.key));
    }

    coverage.lacks(&[Guarantee::Conditions], writes_without_revision(answered, &keys), "write", "revision");
}

/// A write that was applied twice leaves the same value, so only the numbers of the key show it. They accumulate, which
/// makes the last read of each key sufficient.
fn count_versions(index: &Index<'_>, answered: &[&Operation], coverage: &mut Coverage) {
    let mut last_reads: HashMap<&str, (&Operation, &Found)> = HashMap::new();
    for read in answered {
        effect::observed(read, |key, observed| {
            if let Observed::Found(found) = observed {
                last_reads.insert(&**key, (*read, found));
            }
        });
    }
    last_reads.retain(|key, _| index.owned[index.key(key) as usize]);

    // The version of a key that seems older than the history may count writes that were not recorded.
    let old = last_reads.values().filter(|(_, found)| index.is_older(found.create_revision)).count();
    coverage.lacks(&[Guarantee::AtMostOnce], old, "key of unknown origin, in a history", "complete");
    if old > 0 {
        coverage.lacks(&[Guarantee::AtMostOnce], all_writes_without_revision(answered), "write", "revision");
    }

    for (read, found) in last_reads.into_values() {
        for (field, number) in [
            ("revision", read.revision()),
            ("mod_revision", found.mod_revision),
            ("create_revision", found.create_revision),
            ("version", found.version),
        ] {
            coverage.lacks(
                &[Guarantee::AtMostOnce],
                usize::from(number == 0),
                "key that a read returned",
                field,
            );
        }
    }
}

/// A value without a recorded write passes if it may be older than the history, or come from another client.
fn count_unexplained_values(index: &Index<'_>, answered: &[&Operation], coverage: &mut Coverage) {
    if index.history.about.complete {
        return;
    }

    let predating = phantom::predating(index);
    let (mut unexplained, mut undated) = (0, 0);
    for read in answered {
        effect::observed(read, |key, observed| {
            let Observed::Found(found) = observed else { return };
            let key = index.key(key);
            let is_old = predating.contains(&(key, &*found.value));

            // Locks change keys that even a complete history does not name.
            unexplained += usize::from(is_old || !index.is_known(key) && !index.locks);
            undated += usize::from(is_old && found.mod_revision == 0);
        });
    }

    let guarantees = [Guarantee::Linearizability];
    coverage.lacks(&guarantees, unexplained, "value of unknown origin, in a history", "complete");
    coverage.lacks(&guarantees, undated, "value", "mod_revision");

    // The history seems to begin at its first revision, so a write without one makes the past look longer.
    if !predating.is_empty() {
        let writes = all_writes_without_revision(answered);
        coverage.lacks(&guarantees, writes, "write", "revision");
    }
}

/// If any answer has a revision, only the revisions show that an operation on several keys was atomic. Lists are the
/// exception, because their elements show the order.
fn count_split_operations(index: &Index<'_>, answered: &[&Operation], coverage: &mut Coverage) {
    let is_on_register = |step: &Step| matches!(step, Step::Read(..) | Step::Write(..));
    let mut prefixes = HashSet::new();
    let mut in_txns = HashSet::new();

    for operation in answered {
        let unplaced = usize::from(operation.revision() == 0);
        match &operation.action {
            Action::Range { prefix, .. } => {
                coverage.lacks(&[Guarantee::Linearizability], unplaced, "range", "revision");
                prefixes.insert(&**prefix);
            }
            Action::Txn { when, steps, .. }
                if when.len() + steps.len() > 1 && steps.iter().any(is_on_register) =>
            {
                coverage.lacks(&[Guarantee::Transactions], unplaced, "transaction", "revision");
                effect::keys(&operation.action, |key| {
                    in_txns.insert(&**key);
                });
            }
            _ => {}
        }
    }

    // A range also covers the keys that it did not find.
    let in_ranges = prefixes.into_iter().flat_map(|prefix| index.with_prefix(prefix));
    let in_ranges = in_ranges.map(|key| index.name(key)).collect();
    for (guarantee, keys) in [(Guarantee::Linearizability, in_ranges), (Guarantee::Transactions, in_txns)] {
        coverage.lacks(&[guarantee], writes_without_revision(answered, &keys), "write", "revision");
    }
}
