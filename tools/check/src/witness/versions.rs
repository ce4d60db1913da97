//! Finds keys that were changed more often than they were written.
//!
//! The replay counts a key's changes only from the first read of its version. It would miss a write that was applied
//! twice before that, such as the only write of a key.

use super::TIER;
use crate::{
    history::{Action, Found},
    index::Index,
    verdict::{Findings, Violation},
};

/// Reports each such key once. O(n).
pub fn check(index: &Index<'_>, findings: &mut Findings) {
    let mut writes: Vec<Vec<u64>> = vec![Vec::new(); index.len()];
    for write in &index.history.operations {
        for key in write.written_keys() {
            writes[index.key(key) as usize].push(write.index);
        }
    }

    for read in &index.history.operations {
        let mut check = |key: &str, found: &Found| {
            let writes = &mut writes[index.key(key) as usize];
            let Some(last) = writes.last() else { return };
            let count = writes.len() as u64;
            let version = found.version;

            // The version of an older key also counts writes from before the history.
            if found.create_revision > index.past && version > count {
                let why =
                    format!("{key:?} has version {version}, although at most {count} write(s) changed it");
                let operations = vec![*last, read.index];
                findings.violated(Violation {
                    tier: TIER,
                    anomaly: "applied-twice",
                    level: None,
                    why,
                    operations,
                });

                // Without its writes, the key is not reported again.
                writes.clear();
            }
        };

        match &read.action {
            Action::Read { key, found: Some(Some(found)) } => check(key, found),
            Action::Range { found: Some(pairs), .. } => {
                pairs.iter().for_each(|(key, found)| check(key, found))
            }
            _ => {}
        }
    }
}
