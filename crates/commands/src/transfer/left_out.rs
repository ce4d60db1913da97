//! The pairs that `export` and `load` leave out.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_client::recipes::once;
use quorate_types::LockKey;

use crate::note;

/// Counts the pairs that are not copied, by their kind. They describe what processes are doing now: a copy of a lock's
/// entry would block the lock forever, and a copy of a run's record would repeat or skip a job.
#[derive(Default)]
pub struct LeftOut(BTreeMap<&'static str, usize>);

impl LeftOut {
    pub const LOCKS: &str = "entries of locks";

    /// Names the kind of a pair, unless it is data.
    pub fn kind_of(key: &Bytes, value: &Bytes, expires: bool) -> Option<&'static str> {
        if LockKey::decode(key).is_some() {
            Some(LeftOut::LOCKS)
        } else if once::is_record(key, value) {
            Some("records of --once-per")
        } else {
            expires.then_some("keys that expire")
        }
    }

    /// Returns whether a pair is data, and counts it otherwise.
    pub fn admits(&mut self, key: &Bytes, value: &Bytes, expires: bool) -> bool {
        let Some(kind) = LeftOut::kind_of(key, value, expires) else { return true };
        self.add(kind);
        false
    }

    pub fn add(&mut self, kind: &'static str) {
        *self.0.entry(kind).or_default() += 1;
    }

    pub fn total(&self) -> usize {
        self.0.values().sum()
    }

    pub fn report(&self, copied: usize) {
        let kinds: Vec<_> = self.0.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        if !kinds.is_empty() {
            let total = self.total();
            note(format_args!("left out {total} of {} keys ({})", total + copied, kinds.join(", ")));
        }
    }
}
