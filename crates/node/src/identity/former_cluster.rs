//! The file that keeps a member from starting again, once the calls of its former cluster have shown that it has lost
//! its data. That cluster may be down at the next start.

use std::{fs, io};

use quorate_identity::{Call, IdentityRefusal};
use quorate_store::atomic_file;
use quorate_telemetry::warn;
use quorate_types::{ClusterId, Error, NodeId};
use serde::{Deserialize, Serialize};

use crate::data_dir::identity_file::IdentityFile;

#[derive(Serialize, Deserialize)]
struct FormerCluster {
    /// The cluster that the data directory belonged to at the time of the call, or 0 for none. The record
    /// ceases to apply when the directory joins a cluster or is restored.
    own_cluster_id: ClusterId,
    cluster_id: ClusterId,
    caller: NodeId,
    called: NodeId,
}

/// Returns the call that an earlier run has recorded, if it still applies.
pub fn recorded(identity: &IdentityFile) -> Result<Option<Call>, Error> {
    let path = identity.dir().join(IdentityRefusal::FORMER_CLUSTER);
    let unreadable = |why: String| Error::Invalid(format!("cannot read {}: {why}", path.display()));
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| unreadable(error.to_string()))?,
    };
    let FormerCluster { own_cluster_id, cluster_id, caller, called } =
        toml::from_str(&text).map_err(|error| unreadable(error.message().into()))?;
    Ok((own_cluster_id == identity.cluster().0).then_some(Call {
        cluster_id,
        caller,
        called,
        is_from_leader: false,
    }))
}

pub fn record(identity: &IdentityFile, Call { cluster_id, caller, called, .. }: Call) {
    let former = FormerCluster { own_cluster_id: identity.cluster().0, cluster_id, caller, called };
    let (path, text) = (identity.dir().join(IdentityRefusal::FORMER_CLUSTER), toml::to_string(&former));
    if let Err(error) =
        text.map_err(io::Error::other).and_then(|text| atomic_file::write(&path, text.as_bytes()))
    {
        warn!(%error, "cannot record that this member has lost its data");
    }
}
