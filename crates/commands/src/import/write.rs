//! Writes changes to Quorate, together with the position that they lead to.

use quorate_client::pb::v1::ImportRequest;
use quorate_types::{KeyValue, Revision};

use super::{
    Import, Stop,
    position::{self, Position},
    source::Change,
};

/// The maximum number of operations per transaction, excluding the position update. By default, members
/// accept up to 128.
pub const OPS_MAX: usize = 100;

/// The maximum size of the keys and values in a transaction. A single pair can exceed it.
pub const TXN_BYTES_MAX: usize = 512 << 10;

impl Import<'_> {
    /// Writes changes in as many transactions as they need. Only the last one advances the position.
    pub(super) async fn write(&mut self, next: Position, changes: Vec<Change>) -> Result<(), Stop> {
        let (revision, mut rest) = (next.revision, &changes[..]);
        while let Some(at) = split_point(rest) {
            // The bounds on what may have been imported must already cover these changes.
            let Position { revision: old, copied_until, is_copied, .. } = self.position.clone();
            let unmoved = Position { revision: old, copied_until, is_copied, ..next.clone() };
            self.send(unmoved, revision, rest[..at].to_vec()).await?;
            rest = &rest[at..];
        }
        self.send(next, revision, rest.to_vec()).await
    }

    /// Writes one transaction.
    pub(super) async fn send(
        &mut self,
        next: Position,
        source_revision: Revision,
        changes: Vec<Change>,
    ) -> Result<(), Stop> {
        let count = changes.len();
        let mut import = ImportRequest { source_revision, ..ImportRequest::default() };
        for change in changes {
            match change {
                Change::Delete(key) => import.deletions.push(key),
                Change::Put(pair) => {
                    self.locks.admit(&pair, |holder| self.origin.is_imported(&self.position, holder)).await?;
                    self.leases.copy(pair.lease).await?;
                    import.pairs.push(pair.into());
                }
            }
        }
        // A pair without revisions is written like an ordinary put.
        let (key, value) = (position::key(next.cluster).into(), next.encode());
        import
            .pairs
            .push(KeyValue { key, value, create_revision: 0, mod_revision: 0, version: 0, lease: 0 }.into());
        let deleted = import.deletions.clone();
        self.target.import(import).await?;
        deleted.iter().for_each(|key| self.locks.forget(key));
        self.position = next;
        self.report.written += count as u64;
        Ok(())
    }
}

/// Returns the index at which `changes` must be split to fit into a transaction, or `None` if they all fit. A
/// transaction always takes at least one change.
fn split_point(changes: &[Change]) -> Option<usize> {
    let mut bytes = 0;
    changes.iter().enumerate().position(|(index, change)| {
        bytes += change.bytes();
        index == OPS_MAX || (index > 0 && bytes > TXN_BYTES_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_split_by_operations_and_by_bytes() {
        let split =
            |count: usize, bytes: usize| split_point(&vec![Change::Delete(vec![0; bytes].into()); count]);
        assert_eq!((split(OPS_MAX, 1), split(OPS_MAX + 1, 1)), (None, Some(OPS_MAX)));
        assert_eq!(split(3, TXN_BYTES_MAX / 2), Some(2));
        assert_eq!((split(1, TXN_BYTES_MAX + 1), split(2, TXN_BYTES_MAX + 1)), (None, Some(1)));
    }
}
