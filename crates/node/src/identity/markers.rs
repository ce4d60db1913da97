//! The files that keep a refused member from starting again, because the other side may be silent at the next start. An
//! operator can delete them.

use std::{fs, io};

use quorate_identity::{Call, IdentityRefusal, Refused};
use quorate_store::atomic_file::{self, ignore_not_found};
use quorate_telemetry::warn;
use quorate_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{data_dir::identity_file::IdentityFile, start_error::StartError};

/// A call from the cluster that this member has belonged to before it lost its data.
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
pub fn former_cluster(identity: &IdentityFile) -> Result<Option<Call>, StartError> {
    let Some(former) = read(identity, IdentityRefusal::FORMER_CLUSTER)? else { return Ok(None) };
    let FormerCluster { own_cluster_id, cluster_id, caller, called } = former;

    let call = Call { cluster_id, caller, called, is_from_leader: false };
    Ok((own_cluster_id == identity.cluster().0).then_some(call))
}

pub fn record_former_cluster(identity: &IdentityFile, Call { cluster_id, caller, called, .. }: Call) {
    let former = FormerCluster { own_cluster_id: identity.cluster().0, cluster_id, caller, called };
    if let Err(error) = write(identity, IdentityRefusal::FORMER_CLUSTER, &former) {
        warn!(%error, "cannot record that this member has lost its data");
    }
}

/// Returns the refusal that an earlier run has recorded, if it is about the data that the directory has now.
pub fn refused(identity: &IdentityFile) -> Result<Option<Refused>, StartError> {
    let Some(own) = identity.identity() else { return Ok(None) };

    let refused: Option<Refused> = read(identity, Refused::FILE)?;
    Ok(refused.filter(|refused| refused.cluster_id == own.cluster_id && refused.member_id == own.node_id))
}

/// Writes the file, or removes it if there is no refusal.
pub fn record_refused(identity: &IdentityFile, refused: Option<&Refused>) {
    let recorded = match refused {
        Some(refused) => write(identity, Refused::FILE, refused),
        None => ignore_not_found(fs::remove_file(identity.dir().join(Refused::FILE))),
    };
    if let Err(error) = recorded {
        warn!(%error, "cannot record whether this member's data is refused");
    }
}

fn read<T: DeserializeOwned>(identity: &IdentityFile, name: &str) -> Result<Option<T>, StartError> {
    let path = identity.dir().join(name);
    let unreadable = |error| identity.dir().cannot("read", &path, error);

    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.map_err(unreadable)?,
    };
    toml::from_str(&text).map(Some).map_err(|error| unreadable(io::Error::other(error.message())))
}

fn write(identity: &IdentityFile, name: &str, contents: &impl Serialize) -> io::Result<()> {
    let text = toml::to_string(contents).map_err(io::Error::other)?;
    atomic_file::write(&identity.dir().join(name), text.as_bytes())
}
