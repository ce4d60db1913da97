//! The clients of the workloads may read and write every key, so none of their requests is refused: not while
//! authentication is being enabled, not when a token expires, and not by a member that is behind.

use crate::workload::{History, Outcome};

pub fn check(history: &History) -> Vec<String> {
    let refusal = |outcome: &Outcome| match outcome {
        Outcome::Failed(error) => error.refusal().map(|_| error.to_string()),
        _ => None,
    };
    let refused = history.ops.iter().filter_map(|op| Some((op, refusal(&op.outcome)?)));
    refused
        .map(|(op, why)| format!("permissions: {} by c{} was refused: {why}", op.call, op.client))
        .collect()
}
