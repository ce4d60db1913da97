//! Refuses calls whose metadata is misspelled, or names another cluster.

use http::HeaderMap;
use quorate_common::pb::metadata::{CLUSTER_ID, PASSWORD};
use quorate_types::{ClusterId, Error, phrases};

use crate::etcd;

/// Fails if a name begins with `quorate-` or `quorate_`, and has no meaning in a call of `path`. A misspelled guard
/// would otherwise protect nothing.
pub fn check_names(path: &str, metadata: &HeaderMap) -> Result<(), Error> {
    let is_own = |name: &&str| name.strip_prefix("quorate").is_some_and(|rest| rest.starts_with(['-', '_']));
    for name in metadata.keys().map(|name| name.as_str()).filter(is_own) {
        let remedy = match etcd::serves(path) {
            true if etcd::METADATA.contains(&name) => continue,
            true => format!("expected one of {}", etcd::METADATA.join(", ")),
            false if (path, name) == ("/quorate.v1.Auth/Change", PASSWORD) => continue,
            false => {
                "Quorate's own API takes levels, sessions and guards as fields of the request".to_owned()
            }
        };
        return Err(phrases::unknown_metadata(name, &remedy));
    }
    Ok(())
}

/// Fails if a call is meant for another cluster than `own`. A proxy can send each call of a connection elsewhere.
pub fn check_cluster(own: ClusterId, metadata: &HeaderMap) -> Result<(), Error> {
    let Some(wanted) = metadata.get(CLUSTER_ID) else { return Ok(()) };
    match wanted.to_str().ok().and_then(|text| text.parse::<ClusterId>().ok()) {
        Some(wanted) if wanted == own => Ok(()),
        Some(wanted) => {
            Err(Error::WrongCluster(format!("this is cluster {own}, but the call is for cluster {wanted}")))
        }
        None => Err(Error::Invalid(format!("metadata {CLUSTER_ID} must be a decimal number"))),
    }
}
