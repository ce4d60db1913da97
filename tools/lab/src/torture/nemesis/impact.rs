//! Counts the requests that the faults have disturbed.

use std::{collections::BTreeMap, time::Duration};

use quorate_check::{
    History,
    history::{Action, Fault, Operation, nanos},
};
use quorate_types::Level;

/// A request that takes this long has met a fault, even if the client's retries hide that.
pub const SLOW: Duration = Duration::from_millis(500);

/// Returns, for each kind of fault, how many requests on keys failed or were slow while such a fault was active. A
/// request that met several faults counts for the one that began last, and for a fault of the store before one of a
/// client.
pub fn disturbed_requests(history: &History) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    for operation in history.operations.iter().filter(|operation| is_disturbed(operation)) {
        let overlaps =
            |fault: &&Fault| fault.from <= operation.ret && fault.to.is_none_or(|to| to >= operation.call);
        let rank = |fault: &&Fault| (!fault.name().starts_with("client-"), fault.from);

        if let Some(fault) = history.faults.iter().filter(overlaps).max_by_key(rank) {
            *counts.entry(fault.name()).or_default() += 1;
        }
    }
    counts
}

fn is_disturbed(operation: &Operation) -> bool {
    use Action::{Cas, Delete, Range, Read, Txn, Write};

    // Other requests wait or fail in a healthy cluster too.
    let is_plain = operation.level != Some(Level::LeaderLocal)
        && matches!(
            operation.action,
            Read { .. } | Range { .. } | Write { .. } | Delete { .. } | Cas { .. } | Txn { .. }
        );
    is_plain && (!operation.is_ok() || operation.ret - operation.call >= nanos(SLOW))
}

#[cfg(test)]
mod tests {
    use quorate_check::format::{self, Format};

    use super::*;

    #[test]
    fn a_request_counts_once_and_only_if_it_suffered_during_a_fault() {
        let rows = r#"{"quorate_history":1}
{"index":0,"process":0,"call":1,"ret":2,"f":"write","key":"a","value":"early","outcome":"info"}
{"index":1,"process":1,"call":11,"ret":12,"f":"write","key":"a","value":"unharmed","outcome":"ok"}
{"index":2,"process":2,"call":11,"ret":12,"f":"write","key":"a","value":"failed","outcome":"fail"}
{"index":3,"process":3,"call":11,"ret":25,"f":"write","key":"a","value":"unknown","outcome":"info"}
{"index":4,"process":4,"call":25,"ret":900000000,"f":"write","key":"a","value":"slow","outcome":"ok"}
{"fault":{"kind":"pause","what":"n1 paused","nodes":[1],"from":10,"to":30,"landed":true}}
{"fault":{"kind":"kill","what":"power-cut: n2","nodes":[2],"from":20,"to":30,"landed":true}}
"#;
        let history = format::read(rows.as_bytes(), Format::Jsonl).unwrap();
        assert_eq!(disturbed_requests(&history), [("pause", 1), ("power-cut", 2)].into());
    }
}
