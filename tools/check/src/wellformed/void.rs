//! Finds histories that prove nothing, such as one from a cluster that never answered.

use crate::history::{Action, Delivery, DeliveryKind, History, Operation, Step};

/// Returns why the history is void, meaning that none of its answers could contradict another.
/// Returns `None` otherwise.
pub fn reason(history: &History) -> Option<&'static str> {
    // A watch's events can contradict each other even without any operation.
    let has_events = |delivery: &Delivery| matches!(delivery.kind, DeliveryKind::Events(_));
    if history.deliveries.iter().any(has_events) {
        return None;
    }

    let operations = || history.operations.iter();
    if history.operations.is_empty() {
        return Some("the history contains no operations");
    }
    if !operations().any(Operation::is_ok) {
        return Some("no operation succeeded");
    }

    // A bare acknowledgement fits any order, but one with a revision can contradict another.
    let is_answered = |operation: &Operation| {
        operation.is_ok() && (operation.revision() > 0 || has_result(&operation.action))
    };
    let is_blind = !operations().any(is_answered);
    is_blind.then_some("no read succeeded, so nothing shows whether the store kept the writes")
}

/// Returns whether the answer carries more than an acknowledgement.
fn has_result(action: &Action) -> bool {
    match action {
        Action::Write { .. } | Action::Delete { existed: None, .. } | Action::Attach { .. } => false,
        Action::Txn { when, steps, .. } => {
            !when.is_empty() || steps.iter().any(|step| matches!(step, Step::Read(..) | Step::List(..)))
        }
        _ => true,
    }
}
