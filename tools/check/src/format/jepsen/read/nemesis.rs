//! Converts nemesis operations to faults, based on their names.

use crate::{
    format::{edn::Edn, jepsen::value::text_of},
    history::{Action, Fault, FaultKind, History, Nanos, Operation},
};

#[derive(Default)]
pub(super) struct Nemesis {
    faults: Vec<Fault>,
    /// Set if the previous row invoked an operation that ends a fault of this kind. The next row may be that
    /// operation's completion.
    ending: Option<FaultKind>,
}

impl Nemesis {
    /// Adds a nemesis operation. Each appears twice in a history: when it starts and when it
    /// completes.
    pub fn add(&mut self, f: &str, value: &Edn, at: Nanos) {
        // After a kill, `:start` restarts the processes. Otherwise it starts a partition, as in
        // Jepsen's classic nemesis.
        let restarts = f == "start" && self.faults.last().is_some_and(|fault| fault.kind == FaultKind::Kill);
        let kind = if restarts { FaultKind::Kill } else { kind(f) };
        let completes = self.ending.take() == Some(kind);

        if restarts || ENDS.iter().any(|word| f.starts_with(word)) {
            // This runs for both the start and the completion of the operation, so the fault ends at
            // the time of completion. A repeated operation does not extend the fault.
            if let Some(fault) = self.faults.iter_mut().rfind(|fault| fault.kind == kind)
                && (completes || fault.to.is_none())
            {
                self.ending = (!completes).then_some(kind);
                fault.to = Some(at);
            }
        } else if !self.faults.iter().any(|fault| fault.kind == kind && fault.to.is_none()) {
            let what = if *value == Edn::Nil { f.to_owned() } else { format!("{f} {}", text_of(value)) };
            let breaks = (kind == FaultKind::Clock).then(|| "clocks run at nearly the same rate".to_owned());
            self.faults.push(Fault { kind, what, nodes: vec![], from: at, to: None, landed: false, breaks });
        }
    }

    pub fn end(self) -> Vec<Fault> {
        self.faults
    }
}

/// Marks the faults during which a call timed out, or a plain read or write failed. A nemesis row alone shows only that
/// a fault was attempted.
pub(super) fn mark_landed(history: &mut History) {
    let is_disturbed = |operation: &&Operation| {
        let is_plain =
            matches!(operation.action, Action::Read { .. } | Action::Range { .. } | Action::Write { .. });
        operation.is_unknown() || is_plain && !operation.is_ok()
    };
    let mut ends: Vec<_> =
        history.operations.iter().filter(is_disturbed).map(|one| (one.call, one.ret)).collect();

    // The calls are in order. Each entry gets the latest end so far.
    for at in 1..ends.len() {
        ends[at].1 = ends[at].1.max(ends[at - 1].1);
    }

    for fault in &mut history.faults {
        let called = ends.partition_point(|(call, _)| fault.to.is_none_or(|to| *call <= to));
        fault.landed = ends[..called].last().is_some_and(|(_, end)| *end >= fault.from);
    }
}

/// Name prefixes of the operations that end a fault.
const ENDS: [&str; 4] = ["stop", "heal", "resume", "reset"];

/// Returns the kind of fault for the name of an operation.
fn kind(f: &str) -> FaultKind {
    let kinds = [
        ("kill", FaultKind::Kill),
        ("pause", FaultKind::Pause),
        ("resume", FaultKind::Pause),
        ("clock", FaultKind::Clock),
        ("skew", FaultKind::Clock),
        ("compact", FaultKind::Compact),
        ("corrupt", FaultKind::Corrupt),
        ("bitflip", FaultKind::Corrupt),
        ("truncate", FaultKind::Corrupt),
    ];
    kinds.iter().find(|(part, _)| f.contains(part)).map_or(FaultKind::Partition, |(_, kind)| *kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_stop_does_not_extend_a_fault() {
        let mut nemesis = Nemesis::default();
        for (f, at) in [("start", 10), ("stop", 20), ("stop", 30), ("start", 40), ("heal", 50)] {
            nemesis.add(f, &Edn::Nil, at);
            nemesis.add(f, &Edn::Nil, at + 1);
        }
        let spans: Vec<_> = nemesis.end().iter().map(|fault| (fault.from, fault.to)).collect();
        assert_eq!(spans, [(10, Some(21)), (40, Some(51))]);
    }
}
