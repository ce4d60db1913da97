//! An import's checkpoint, stored as a key in the target and written atomically with the data that it covers.

use bytes::Bytes;
use quorate_client::{Client, api::KvApi};
use quorate_types::{CallOptions, ClusterId, Error, KeyRange, Level, Range};
use serde::{Deserialize, Serialize};

/// Returns the position's key. It includes the etcd cluster id, so several clusters can be imported.
pub fn key(cluster: ClusterId) -> String {
    format!("quorate/import/{cluster:016x}")
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// The etcd cluster.
    #[serde(skip)]
    pub cluster: ClusterId,
    /// The etcd revision being copied, or the last one whose changes were written. 0 before the
    /// import starts.
    pub revision: u64,
    /// The last key that was copied.
    pub copied_until: Vec<u8>,
    /// Whether all keys have been copied.
    pub is_copied: bool,
    /// Whether the keys were copied with their revisions and versions, which older versions dropped.
    #[serde(default)]
    pub keeps_revisions: bool,
}

impl Position {
    /// Reads the position saved by an earlier run. If that run dropped the revisions of the keys, they are
    /// copied again.
    pub async fn load(target: &Client, cluster: ClusterId) -> Result<Position, Error> {
        let range = Range::new(KeyRange::key(key(cluster)));
        let answer = target.range_with(range, Level::Linearizable.into(), CallOptions::default()).await?;
        let start = Position { cluster, keeps_revisions: true, ..Position::default() };
        let Some(found) = answer.result.kvs.first() else { return Ok(start) };
        let position = serde_json::from_slice::<Position>(&found.value);
        let position =
            position.map_err(|why| Error::Invalid(format!("{} is damaged: {why}", key(cluster))))?;
        Ok(match position.keeps_revisions {
            true => Position { cluster, ..position },
            false => Position { revision: position.revision, ..start },
        })
    }

    pub fn has_copied(&self, key: &[u8]) -> bool {
        self.is_copied || key <= &self.copied_until[..]
    }

    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("serializing a position cannot fail").into()
    }
}
