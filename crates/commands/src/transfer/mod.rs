//! `export` and `load`: keys and values as lines of JSON.
//!
//! An export has a first and a last line of its own, which show whether the file is complete. `file` reads a file for
//! `load`, `formats` parses it, and `mistakes` names what it is otherwise.

mod file;
mod formats;
mod load;
mod mistakes;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, ffi::OsString, os::unix::ffi::OsStringExt, process::ExitCode};

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::recipes::once;
use quorate_types::{Consistency, KeyRange, LockKey, Scan};
use serde::Serialize;
use serde_json::json;

pub(super) use self::load::load;
use crate::{
    Context, Failure, note,
    output::{self, BytesField},
    success_if,
};

/// Counts the pairs that are not copied, by their kind. They describe what processes are doing now: a copy of a lock's
/// entry would block the lock forever, and a copy of a run's record would repeat or skip a job.
#[derive(Default)]
struct LeftOut(BTreeMap<&'static str, usize>);

impl LeftOut {
    const LOCKS: &str = "entries of locks";

    /// Returns whether a pair is data, and counts it otherwise.
    fn admits(&mut self, key: &Bytes, value: &Bytes, expires: bool) -> bool {
        let kind = match expires {
            _ if LockKey::decode(key).is_some() => LeftOut::LOCKS,
            _ if once::is_record(key, value) => "records of --once-per",
            true => "keys that expire",
            false => return true,
        };
        self.add(kind);
        false
    }

    fn add(&mut self, kind: &'static str) {
        *self.0.entry(kind).or_default() += 1;
    }

    fn total(&self) -> usize {
        self.0.values().sum()
    }

    fn report(&self, copied: usize) {
        let kinds: Vec<_> = self.0.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        if !kinds.is_empty() {
            let total = self.total();
            note(format_args!("left out {total} of {} keys ({})", total + copied, kinds.join(", ")));
        }
    }
}

#[derive(Serialize)]
struct PairLine {
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    value: BytesField,
}

pub(super) async fn export(context: &mut Context<'_>, prefix: OsString) -> Result<ExitCode, Failure> {
    let scan = Scan { keys: KeyRange::prefix(prefix.into_vec()), revision: 0, keys_only: false };
    let mut answer = context.client.scan(scan, Consistency::default(), context.options()).await?;
    output::json(context.out, &json!({ "quorate_export": "begin" }))?;
    let (mut left_out, mut exported) = (LeftOut::default(), 0);
    while let Some(chunk) = answer.chunks.try_next().await? {
        for kv in chunk.into_iter().filter(|kv| left_out.admits(&kv.key, &kv.value, kv.lease != 0)) {
            output::json(
                context.out,
                &PairLine { key: BytesField("key", kv.key), value: BytesField("value", kv.value) },
            )?;
            exported += 1;
        }
    }
    output::json(context.out, &json!({ "quorate_export": "end" }))?;
    if exported + left_out.total() == 0 {
        note("no key has this prefix");
    }
    left_out.report(exported);
    Ok(success_if(exported > 0))
}
