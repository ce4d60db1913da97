//! `locks`: the holders and waiters of all locks and elections.

use std::{collections::BTreeSet, ffi::OsString, os::unix::ffi::OsStringExt, process::ExitCode};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::recipes::lock::inspect;
use quorate_types::{Consistency, Error, KeyRange, LockEntry, LockKey, LockState, Scan};
use serde::Serialize;

use crate::{
    Context, Failure, OutputForm, hint, note,
    output::{self, AnswerObject, BytesField, LockEntryObject},
};

/// How many queues are read at once.
const READS_MAX: usize = 16;

#[derive(Serialize)]
struct ListObject {
    locks: Vec<LockObject>,
}

#[derive(Serialize)]
struct LockObject {
    #[serde(flatten)]
    name: BytesField,
    entries: Vec<LockEntryObject>,
    more: bool,
}

pub async fn list(context: &mut Context<'_>, prefix: OsString) -> Result<ExitCode, Failure> {
    let scan = Scan { keys: KeyRange::prefix(prefix.clone().into_vec()), revision: 0, keys_only: true };
    let mut keys = context.client.scan(scan, Consistency::default(), context.options()).await?;
    let mut names = BTreeSet::new();
    while let Some(chunk) = keys.chunks.try_next().await? {
        names.extend(
            chunk.iter().filter_map(LockKey::of_entry).map(|key| key.name).filter(|name| !name.is_empty()),
        );
    }
    let read = async |name: Bytes| {
        Ok::<_, Error>((name.clone(), inspect(&context.client, &name, context.options()).await?))
    };
    let mut locks: Vec<_> = stream::iter(names).map(&read).buffered(READS_MAX).try_collect().await?;
    locks.retain(|(_, queue)| !queue.entries.is_empty());

    if context.global.output == OutputForm::Json {
        let locks = locks.into_iter().map(object).collect();
        output::json(context.out, &AnswerObject::new(keys.header, ListObject { locks }))?;
    } else if locks.is_empty() {
        hint(if prefix.is_empty() {
            "no lock is held".to_owned()
        } else {
            format!("no lock's name starts with {prefix:?}")
        });
    } else {
        let rows = locks.iter().flat_map(|(name, queue)| queue.entries.iter().map(|entry| row(name, entry)));
        context.print_rows(&["NAME", "STATE", "WHO", "MODE", "TOKEN", "LEASE"], rows)?;
        for (name, _) in locks.iter().filter(|(_, queue)| queue.more) {
            note(format_args!("{} has more waiters", output::bytes(name)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn object((name, LockState { entries, more, .. }): (Bytes, LockState)) -> LockObject {
    LockObject {
        name: BytesField("name", name),
        entries: entries.into_iter().map(Into::into).collect(),
        more,
    }
}

fn row(name: &[u8], entry: &LockEntry) -> Vec<String> {
    let [state, token, mode, lease, value, _key] = super::row(entry);
    vec![output::bytes(name), state, value, mode, token, lease]
}
