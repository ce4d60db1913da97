//! Refuses a revision that a client has from another cluster. A rebuilt cluster counts from 1 again, so a watch would
//! miss its changes, and a list would mix the keys of both.

use bytes::Bytes;
use quorate_node::Node;
use quorate_types::{ClusterId, Header, KeyRange, Level, Range, Revision};

use super::{reply::HttpError, rpc::Rpc};

/// A position in a cluster's history, as a client has sent it.
pub struct Cursor {
    /// The cluster that issued the cursor. Without it, a foreign cursor is recognized only while it is ahead.
    pub cluster: Option<ClusterId>,
    pub revision: Revision,
}

impl Cursor {
    /// Fails if this cluster cannot have issued the cursor. The client must be allowed to read `key`, which may be a
    /// prefix.
    pub async fn check(&self, rpc: &Rpc, node: &Node, key: &Bytes) -> Result<(), HttpError> {
        if self.contradiction(&node.header("")).is_none() {
            return Ok(());
        }
        // This member may merely lag behind the one that issued the cursor.
        let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key.clone() };
        let range = Range { count_only: true, ..Range::new(KeyRange::key(key)) };
        let current = rpc.range(range, Level::Linearizable).await?.header;
        self.contradiction(&current).map_or(Ok(()), |why| Err(HttpError::ForeignCursor(why)))
    }

    fn contradiction(&self, Header { cluster_id, revision, .. }: &Header) -> Option<String> {
        match self.cluster {
            Some(wanted) if wanted != *cluster_id => {
                Some(format!("the revision is from cluster {wanted}, but this is cluster {cluster_id}"))
            }
            _ => (self.revision > *revision)
                .then(|| format!("revision {} is ahead of this cluster's {revision}", self.revision)),
        }
    }
}
