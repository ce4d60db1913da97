//! The key that holds the record of a lock's last run.

use bytes::Bytes;
use quorate_types::{CallOptions, Error, KeyRange, Level, Range, error::printable};

use super::record::LastRun;
use crate::{api::Api, recipes::lock::check_name};

/// What follows the lock's name in the key of the record. That key is not under `<name>/`, because etcd's clients wait
/// for every key there.
const KEY_SUFFIX: &[u8] = b".last-run";

/// Reads the last run under the lock `name`. Returns `None` if no job has run yet.
///
/// # Errors
/// `Invalid` for an empty name, or if the key holds other data; any error from a linearizable read.
pub async fn last_run<A: Api>(api: &A, name: &Bytes, options: CallOptions) -> Result<Option<LastRun>, Error> {
    check_name(name)?;

    let range = Range::new(KeyRange::key(key_of(name)));
    let mut answer = api.range_with(range, Level::Linearizable.into(), options).await?;
    let Some(kv) = answer.result.kvs.pop() else { return Ok(None) };

    let Some(run) = LastRun::decode(&kv.value) else {
        let key = printable(&kv.key);
        return Err(Error::Invalid(format!(
            "{key} is not the record of a run: delete it, or rename the lock"
        )));
    };
    Ok(Some(run))
}

/// Whether a pair is the record of a run, and not an application's data.
pub fn is_record(key: &[u8], value: &Bytes) -> bool {
    key.ends_with(KEY_SUFFIX) && LastRun::decode(value).is_some()
}

pub(super) fn key_of(name: &[u8]) -> Bytes {
    [name, KEY_SUFFIX].concat().into()
}
