//! Imports pairs from another store.
//!
//! Clients use a pair's revisions and version as data: locks are ordered by create revision, and updates
//! compare the mod revision. So an imported pair keeps all three. The store's own revision jumps far above the
//! source's, and everything below is compacted. New fencing tokens are therefore larger than those of the source,
//! and a watch that resumes at one of its revisions gets an error instead of missing events.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_types::{Delete, Error, KeyRange, KeyValue, Limit, Limits, Put, Revision, error::printable};

use super::{Abort, Execution, validate};
use crate::state::{
    Outcome,
    format::block::{Record, RecordId, RecordMeta},
};

/// How far the revision jumps above the source's. It jumps again if the source gets that far.
const JUMP: Revision = 1_000_000_000;

/// The largest revision of a source. It leaves room for revisions that JSON parsers represent exactly.
const SOURCE_REVISION_MAX: Revision = 1 << 52;

/// The largest version of an imported pair. It leaves room in the 48 bits that the index has for a version.
const VERSION_MAX: u64 = 1 << 47;

/// Changes from another store, applied in one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The revision that the source has reached.
    pub source_revision: Revision,
    /// A pair whose `mod_revision` is 0 is written like an ordinary put.
    pub pairs: Vec<KeyValue>,
    pub deletions: Vec<Bytes>,
}

impl Import {
    pub(crate) fn validate(&self, limits: &Limits) -> Result<(), Error> {
        let Import { source_revision, pairs, deletions } = self;
        if *source_revision > SOURCE_REVISION_MAX {
            return Err(Error::Invalid(format!(
                "source_revision is {source_revision}: it must be at most {SOURCE_REVISION_MAX}"
            )));
        }
        validate::within(Limit::TxnOps, limits.txn_ops_max, pairs.len() + deletions.len())?;
        let mut seen = BTreeSet::new();
        for key in pairs.iter().map(|pair| &pair.key).chain(deletions) {
            validate::validate_key(key, limits)?;
            if !seen.insert(key) {
                return Err(Error::Invalid(format!("key {} is imported twice", printable(key))));
            }
        }
        pairs.iter().try_for_each(|pair| self.validate_pair(pair, limits))
    }

    fn validate_pair(&self, pair: &KeyValue, limits: &Limits) -> Result<(), Error> {
        validate::within(Limit::ValueBytes, limits.value_bytes_max, pair.value.len())?;
        if pair.mod_revision == 0 || self.keeps_revisions_of(pair) {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "key {} has create revision {}, mod revision {} and version {}: each must be at least 1, the \
             revisions must be in that order and at most source_revision ({}), and the version at most \
             {VERSION_MAX}",
            printable(&pair.key),
            pair.create_revision,
            pair.mod_revision,
            pair.version,
            self.source_revision,
        )))
    }

    fn keeps_revisions_of(&self, pair: &KeyValue) -> bool {
        [1, pair.create_revision, pair.mod_revision, self.source_revision].is_sorted()
            && (1..=VERSION_MAX).contains(&pair.version)
    }
}

impl Execution<'_> {
    pub(crate) fn import(&mut self, import: &Import) -> Result<Outcome, Abort> {
        self.jump_above(import.source_revision.min(SOURCE_REVISION_MAX));
        for pair in &import.pairs {
            let KeyValue { key, value, create_revision: create, mod_revision: modified, version, lease } =
                pair.clone();
            if !import.keeps_revisions_of(pair) || import.source_revision > SOURCE_REVISION_MAX {
                self.put(&Put { key, value, lease, prev_kv: false })?;
                continue;
            }
            self.check_lease(lease)?;
            let RecordId { main, sub } = self.next_id();
            let meta = RecordMeta { main, sub, create, modified, version, lease, tombstone: false };
            self.write(Record { meta, key, value });
        }
        for key in &import.deletions {
            self.delete(&Delete { keys: KeyRange::key(key.clone()), prev_kv: false })?;
        }
        Ok(Outcome::Marker)
    }

    /// Makes sure that no watch can start at a revision that a client of the source would resume at.
    fn jump_above(&mut self, source_revision: Revision) {
        let head = &mut self.batch.head;
        if head.compact_revision <= source_revision + 1 {
            head.revision = head.revision.max(source_revision + JUMP);
            head.compact_revision = source_revision + JUMP;
        }
    }
}

#[cfg(test)]
mod tests;
