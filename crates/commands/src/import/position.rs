//! An import's checkpoint, stored as a key in the target and written atomically with the data that it covers.

use bytes::Bytes;
use quorate_client::Client;
use quorate_types::{ClusterId, Error, Revision};
use serde::{Deserialize, Serialize};

use super::{source::Change, start::DISTANCE_MIN};

/// The prefix of the keys in which imports keep their records.
pub const PREFIX: &str = "quorate/import/";

/// Returns the position's key, which is also the prefix of the import's other records. It includes the etcd cluster
/// id, so several clusters can be imported.
pub fn key(cluster: ClusterId) -> String {
    format!("{PREFIX}{cluster:016x}")
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// The etcd cluster.
    #[serde(skip)]
    pub cluster: ClusterId,
    /// The etcd revision that the copied keys are at. 0 before the import starts.
    pub revision: Revision,
    /// The last key that was copied.
    pub copied_until: Vec<u8>,
    /// Whether all keys have been copied.
    pub is_copied: bool,
    /// Whether the keys were copied with their revisions and versions, which older versions dropped.
    #[serde(default)]
    pub keeps_revisions: bool,
    /// Whether the import has recorded from its start which keys and leases it wrote. Older versions did not.
    #[serde(default)]
    pub has_records: bool,
    /// The etcd revision at which the import began.
    #[serde(default)]
    pub first: Revision,
    /// An upper bound on the mod revisions of the imported keys.
    #[serde(default)]
    pub newest: Revision,
    /// The highest `copied_until` so far, which starting over does not reset.
    #[serde(default)]
    pub surveyed_until: Vec<u8>,
    /// Whether a copy has ever been completed.
    #[serde(default)]
    pub is_surveyed: bool,
}

impl Position {
    pub fn new(cluster: ClusterId) -> Position {
        Position { cluster, keeps_revisions: true, has_records: true, ..Position::default() }
    }

    /// Reads the position saved by an earlier run. If that run dropped the revisions of the keys, they are
    /// copied again.
    pub async fn load(target: &Client, cluster: ClusterId) -> Result<Option<Position>, Error> {
        let answer = target.get(key(cluster)).await?;
        let Some(found) = answer.value() else { return Ok(None) };
        let position: Position = serde_json::from_slice(found).map_err(|why| {
            Error::Invalid(format!(
                "{0} is damaged ({why}): start over with `quorate del --prefix {0}`",
                key(cluster)
            ))
        })?;
        Ok(Some(match position.keeps_revisions {
            true => Position { cluster, ..position },
            false => Position { has_records: false, ..Position::new(cluster).at(position.revision) },
        }))
    }

    /// Returns this position at another revision.
    pub fn at(&self, revision: Revision) -> Position {
        let first = if self.first == 0 { revision } else { self.first };
        Position { revision, first, newest: self.newest.max(revision), ..self.clone() }
    }

    /// Whether a client of Quorate may have written a key at this revision since the import began. etcd reaches
    /// such revisions too if it is restored with `--bump-revision`.
    pub fn may_be_written_here(&self, mod_revision: Revision) -> bool {
        mod_revision >= self.first + DISTANCE_MIN
    }

    /// Returns this position with the keys up to `until` copied, or with all of them.
    pub fn copied(&self, until: Option<Bytes>) -> Position {
        let next = self.at(self.revision);
        match until.map(Vec::from) {
            Some(key) => {
                Position { surveyed_until: key.clone().max(next.surveyed_until), copied_until: key, ..next }
            }
            None => Position { is_copied: true, is_surveyed: true, ..next },
        }
    }

    pub fn has_copied(&self, key: &[u8]) -> bool {
        self.is_copied || key <= &self.copied_until[..]
    }

    pub fn has_surveyed(&self, key: &[u8]) -> bool {
        self.is_surveyed || key <= &self.surveyed_until[..]
    }

    /// Whether a change must be written. A key that is yet to be copied gets its change from its page.
    pub fn needs(&self, change: &Change) -> bool {
        match change {
            Change::Put(pair) => self.has_copied(&pair.key),
            // Without records, the copy cannot tell that the key was imported.
            Change::Delete(key) => self.has_copied(key) || !self.has_records,
        }
    }

    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("serializing a position cannot fail").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_etcds_revision_does_not_claim_the_keys_written_here() {
        let bumped = Position::new(1).at(70).at(1_000_000_090);
        assert!(!bumped.may_be_written_here(80));
        assert!(bumped.may_be_written_here(1_000_000_080));
    }
}
