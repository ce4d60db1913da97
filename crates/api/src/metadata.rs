//! Refuses metadata that looks like Quorate's own, but that the call's API does not read. A misspelled guard would
//! otherwise protect nothing.

use http::HeaderMap;
use quorate_client::pb::metadata::PASSWORD;
use quorate_types::Error;

use super::etcd;

/// Fails if a name begins with `quorate-` or `quorate_`, and has no meaning in a call of `path`.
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
        return Err(Error::Invalid(format!("unknown metadata {name}: {remedy}")));
    }
    Ok(())
}
