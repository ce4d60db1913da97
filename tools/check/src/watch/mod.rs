//! T4, watches: events are delivered exactly once and in revision order, and each revision is
//! delivered in full.
//!
//! The guarantees are those that etcd's robustness tests check for its watches (`tests/robustness`
//! in its repository): filterable, ordered, unique, atomic, reliable, resumable, bookmarkable,
//! previous value, and is-create. In addition, a watch is cancelled due to compaction only if it needs a
//! compacted event, and delivers nothing after it was cancelled.
//!
//! Each watch is checked as a whole, across all its resumptions. It is compared with the known
//! changes: those that any watch delivered, and those in acknowledged writes. A missing event goes
//! undetected if neither source contains it.
//!
//! A watch may lag by any amount, so silence is a violation only once the recorder says that it has waited long
//! enough ([`DeliveryKind::DRAINED`](crate::history::DeliveryKind::DRAINED)).

mod checker;
mod known;

use std::collections::{BTreeMap, BTreeSet};

use self::{checker::WatchChecker, known::KnownChanges};
use super::{
    Findings,
    coverage::Guarantee,
    history::{Action, Delivery, DeliveryKind, History},
    promises::{Broken, Promises},
};

const GUARANTEES: [Guarantee; 6] = [
    Guarantee::WatchEvents,
    Guarantee::WatchLiveness,
    Guarantee::WatchCatchUp,
    Guarantee::WatchFuture,
    Guarantee::WatchCompaction,
    Guarantee::WatchProgress,
];

pub fn check(history: &History, findings: &mut Findings) {
    let mut watches: BTreeMap<u64, Vec<&Delivery>> = BTreeMap::new();
    for delivery in &history.deliveries {
        watches.entry(delivery.watch).or_default().push(delivery);
    }
    if watches.is_empty() {
        return;
    }

    findings.coverage.list(&GUARANTEES);

    let mut promises = Promises { findings, faults: &history.faults, subject: "watches" };
    let known = KnownChanges::new(history, &mut promises);
    for (watch, deliveries) in watches {
        WatchChecker::new(watch, &known, &mut promises).check(&deliveries);
    }
    count_missing_fields(history, &mut promises);
}

/// Records the writes whose events cannot be expected, and the cancellations whose reasons cannot be judged.
fn count_missing_fields(history: &History, promises: &mut Promises) {
    let prefixes: BTreeSet<&str> = history.deliveries.iter().map(|delivery| &*delivery.prefix).collect();
    let is_watched = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));

    for write in history.operations.iter().filter(|write| write.is_ok()) {
        let lacks_revision = write.revision() == 0;
        let lacks_existed = matches!(write.action, Action::Delete { existed: None, .. });
        if (lacks_revision || lacks_existed) && write.written_keys().into_iter().any(|key| is_watched(key)) {
            promises.lacks(&GUARANTEES, usize::from(lacks_revision), "write", "revision");
            promises.lacks(&GUARANTEES, usize::from(lacks_existed), "deletion", "existed");
        }
    }

    for delivery in &history.deliveries {
        let DeliveryKind::Cancelled { why, compacted: None } = &delivery.kind else { continue };
        let may_be_compaction = why.is_empty() || why.to_lowercase().contains("compact");
        promises.lacks(&[Guarantee::WatchLiveness], usize::from(why.is_empty()), "cancellation", "why");
        promises.lacks(
            &[Guarantee::WatchCompaction],
            usize::from(may_be_compaction),
            "cancellation",
            "compacted",
        );
    }
}

/// Creates a violation of a guarantee that does not rely on clocks.
fn broken(anomaly: &'static str, why: String, operations: Vec<u64>) -> Broken {
    Broken { anomaly, why, operations, clock: None }
}

#[cfg(test)]
mod tests;
